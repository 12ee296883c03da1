//! Encrypts values with a key that the user keeps in a file.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;

use crate::Error;

const KEY_BYTES_MIN: usize = 32;
const KEY_BYTES_MAX: u64 = 4096;
/// Each value has a key of its own, derived from this many random bytes: with random nonces, one key may encrypt only 2^32 values.
const SALT_BYTES: usize = 24;

/// Encrypts with AES-256-GCM.
#[derive(Clone)]
pub struct Key(hmac::Key);

impl Key {
    /// White space around the content does not count.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let shown = path.display();
        let create = format!("create a new key with `(umask 077; openssl rand -hex 32 > {shown})`");
        let unreadable = |error: std::io::Error| {
            Error::unusable(
                format!("cannot read the key: {error}"),
                format!("copy the existing key there, or {create}"),
            )
        };
        let file = fs_err::File::open(path).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.permissions().mode() & 0o004 != 0 {
            return Err(Error::unusable(
                format!("all users can read the key {shown}"),
                format!("run `chmod 600 {shown}`"),
            ));
        }
        let content = muster_stdx::read_at_most(file, KEY_BYTES_MAX).map_err(unreadable)?.unwrap_or_default();
        let content = muster_types::text::without_mark(&content).trim_ascii();
        if content.len() < KEY_BYTES_MIN {
            let message =
                format!("{shown} is not a key: it must have {KEY_BYTES_MIN} to {KEY_BYTES_MAX} random characters");
            return Err(Error::unusable(message, create));
        }
        Ok(Self::new(content))
    }

    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// The result can only be decrypted with the same `purpose`.
    pub fn encrypt(&self, purpose: &[u8], mut content: Vec<u8>) -> Vec<u8> {
        let salt: [u8; SALT_BYTES] = rand::random();
        let (key, nonce) = self.derive(&salt);
        key.seal_in_place_append_tag(nonce, Aad::from(purpose), &mut content).expect("values are smaller than 64 GiB");
        content.extend_from_slice(&salt);
        content
    }

    /// `None` if the key or the purpose differs, or if the value was changed.
    pub fn decrypt(&self, purpose: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let (content, salt) = encrypted.split_last_chunk::<SALT_BYTES>()?;
        let (key, nonce) = self.derive(salt);
        let mut content = content.to_vec();
        let length = key.open_in_place(nonce, Aad::from(purpose), &mut content).ok()?.len();
        content.truncate(length);
        Some(content)
    }

    fn derive(&self, salt: &[u8; SALT_BYTES]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.0, salt).as_ref()).expect("SHA-256 has 32 bytes");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_and_purpose_decrypt_an_unchanged_value() {
        let key = Key::new(b"one");
        let encrypted = key.encrypt(b"a", b"text".to_vec());
        assert_ne!(encrypted, key.encrypt(b"a", b"text".to_vec()));
        assert_eq!(key.decrypt(b"a", &encrypted).unwrap(), b"text");
        assert_eq!(key.decrypt(b"b", &encrypted), None);
        assert_eq!(Key::new(b"two").decrypt(b"a", &encrypted), None);
        for index in 0..encrypted.len() {
            let mut changed = encrypted.clone();
            changed[index] ^= 1;
            assert_eq!((key.decrypt(b"a", &changed), key.decrypt(b"a", &encrypted[..index])), (None, None));
        }
    }

    #[test]
    fn line_ends_do_not_change_a_key_and_weak_files_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let read = |text: &str, mode| {
            let path = folder.path().join("key");
            fs_err::write(&path, text).unwrap();
            fs_err::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            Key::read(&path).map_err(|error| error.to_string())
        };
        let digits = "0123456789abcdef".repeat(4);
        let encrypted = read(&digits, 0o600).unwrap().encrypt(b"", vec![1]);
        assert_eq!(read(&format!("\u{feff}{digits}\r\n"), 0o640).unwrap().decrypt(b"", &encrypted), Some(vec![1]));
        assert!(read("short\n", 0o600).err().unwrap().contains("is not a key"));
        assert!(read(&digits, 0o644).err().unwrap().contains("all users can read"));
    }
}
