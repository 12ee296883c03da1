//! Decrypts keys with the header `Proc-Type: 4,ENCRYPTED` (RFC 1421), which OpenSSL wrote by default before version 3.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use md5::{Digest as _, Md5};

pub(super) const HEADER: &str = "Proc-Type: 4,ENCRYPTED";
const SALT_BYTES: usize = 8;

/// Returns the key in DER; `None` for a wrong password or an unknown cipher.
pub(super) fn decrypt(pem: &str, password: &str) -> Option<Vec<u8>> {
    let mut words = pem.split_once("DEK-Info:")?.1.split("-----").next()?.split_whitespace();
    let (cipher, vector) = words.next()?.split_once(',')?;
    let vector = hex::decode(vector).ok()?;
    let data = STANDARD.decode(words.collect::<String>()).ok()?;

    let seed = [password.as_bytes(), vector.get(..SALT_BYTES)?].concat();
    let first = Md5::digest(&seed);
    let key = [first, Md5::digest([&first[..], &seed].concat())].concat();
    match cipher {
        "AES-128-CBC" => with_cipher::<aes::Aes128>(&key[..16], &vector, data),
        "AES-192-CBC" => with_cipher::<aes::Aes192>(&key[..24], &vector, data),
        "AES-256-CBC" => with_cipher::<aes::Aes256>(&key, &vector, data),
        "DES-EDE3-CBC" => with_cipher::<des::TdesEde3>(&key[..24], &vector, data),
        _ => None,
    }
}

fn with_cipher<C: BlockCipherDecrypt + KeyInit>(key: &[u8], vector: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, vector).ok()?;
    Some(cipher.decrypt_padded::<Pkcs7>(&mut data).ok()?.to_vec())
}
