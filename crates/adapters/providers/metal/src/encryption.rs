//! Encrypts an order for the key of one boot (X25519), and the state of a diskless node for its machine (AES-256-GCM).

use std::io;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::hmac;
use sha2::{Digest as _, Sha256};

const PUBLIC_KEY_BYTES: usize = 32;

pub(crate) type Key = [u8; 32];

/// Exists only in the memory of the first stage.
pub(crate) struct BootKey {
    private: PrivateKey,
    /// In hexadecimal.
    pub(crate) public: String,
}

impl BootKey {
    pub(crate) fn new() -> io::Result<Self> {
        let private = PrivateKey::generate(&X25519).map_err(failed)?;
        Ok(Self { public: hex::encode(private.compute_public_key().map_err(failed)?), private })
    }

    /// `None` unless the text was encrypted for this key.
    pub(crate) fn decrypt(&self, text: &str) -> Option<Vec<u8>> {
        let bytes = hex::decode(text.trim()).ok()?;
        let (sender, encrypted) = bytes.split_at_checked(PUBLIC_KEY_BYTES)?;
        decrypt(&self.shared(sender, &self.public).ok()?, encrypted)
    }

    fn shared(&self, other: &[u8], receiver: &str) -> io::Result<Key> {
        let other = UnparsedPublicKey::new(&X25519, other);
        agree(&self.private, other, failed(()), |secret| Ok(derive(secret, receiver)))
    }
}

/// Short enough for one line of a console.
pub(crate) fn fingerprint(public: &str) -> String {
    hex::encode(&Sha256::digest(public)[..16])
}

pub(crate) fn encrypt_for(public: &str, content: &[u8]) -> io::Result<String> {
    let own = BootKey::new()?;
    let key = own.shared(&hex::decode(public).map_err(failed)?, public)?;
    Ok(own.public + &hex::encode(encrypt(&key, content)?))
}

/// A key for one purpose.
pub(crate) fn derive(secret: &[u8], purpose: &str) -> Key {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes());
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub(crate) fn encrypt(key: &Key, content: &[u8]) -> io::Result<Vec<u8>> {
    let (key, mut bytes) = (RandomizedNonceKey::new(&AES_256_GCM, key).map_err(failed)?, content.to_vec());
    let nonce = key.seal_in_place_append_tag(Aad::empty(), &mut bytes).map_err(failed)?;
    Ok([nonce.as_ref().as_slice(), &bytes].concat())
}

pub(crate) fn decrypt(key: &Key, encrypted: &[u8]) -> Option<Vec<u8>> {
    let (nonce, rest) = encrypted.split_first_chunk::<NONCE_LEN>()?;
    let (key, mut bytes) = (RandomizedNonceKey::new(&AES_256_GCM, key).ok()?, rest.to_vec());
    key.open_in_place(Nonce::from(nonce), Aad::empty(), &mut bytes).ok().map(|content| content.to_vec())
}

fn failed<E>(_: E) -> io::Error {
    io::Error::other("the key cannot be used")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_boot_with_the_key_can_read_an_order() {
        let (key, other) = (BootKey::new().unwrap(), BootKey::new().unwrap());
        let order = encrypt_for(&key.public, b"order").unwrap();
        assert_eq!(key.decrypt(&order).unwrap(), b"order");
        assert!(!order.contains(&hex::encode("order")));
        assert_eq!(other.decrypt(&order), None);
        for length in [0, 2, 64, 88, order.len() - 2] {
            assert_eq!(key.decrypt(&order[..length]), None);
        }
        assert!(encrypt_for("00", b"order").is_err() && encrypt_for(&"00".repeat(32), b"order").is_err());
    }

    #[test]
    fn the_state_of_another_node_on_the_same_machine_is_not_readable() {
        let state = encrypt(&derive(b"machine", "first"), b"state").unwrap();
        assert_eq!(decrypt(&derive(b"machine", "first"), &state).unwrap(), b"state");
        assert_eq!(decrypt(&derive(b"machine", "second"), &state), None);
    }
}
