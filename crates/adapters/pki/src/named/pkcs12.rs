//! Packs a key with its certificates as PKCS#12, for browsers, phones and Java.

use aws_lc_rs::digest;
use muster_types::Redacted;
use p12_keystore::{Certificate, EncryptionAlgorithm, KeyStore, KeyStoreEntry, MacAlgorithm, PrivateKeyChain};

use super::{CaError, Issued, NamedCa, PrivateKey};
use crate::der;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pkcs12Cipher {
    Aes,
    /// With SHA-1. Older systems of Apple, Android and Windows report a wrong password for anything else.
    TripleDes,
}

pub fn pkcs12(
    ca: &NamedCa,
    (issued, key): (&Issued, &PrivateKey),
    password: &Redacted<String>,
    cipher: Pkcs12Cipher,
) -> Result<Vec<u8>, CaError> {
    let above = ca.key_of(&issued.record).into_iter().flat_map(super::CaKey::certificates);
    let chain = issued.record.certificate.as_deref().into_iter().chain(above).collect::<String>();
    let chain = der::from_pem(&chain, "CERTIFICATE");
    let certificates = chain.iter().map(|der| Certificate::from_der(der)).collect::<Result<Vec<_>, _>>()?;
    let id = digest::digest(&digest::SHA256, issued.text.as_bytes()).as_ref()[..20].to_vec();
    let key = p12_keystore::PrivateKey::from_der(key.0.serialized_der())?;
    let mut store = KeyStore::new();
    store.add_entry(&issued.record.name, KeyStoreEntry::PrivateKeyChain(PrivateKeyChain::new(id, key, certificates)));
    let (encryption, mac) = match cipher {
        Pkcs12Cipher::Aes => (EncryptionAlgorithm::PbeWithHmacSha256AndAes256, MacAlgorithm::HmacSha256),
        Pkcs12Cipher::TripleDes => (EncryptionAlgorithm::PbeWithShaAnd3KeyTripleDesCbc, MacAlgorithm::HmacSha1),
    };
    Ok(store.writer(password.expose()).encryption_algorithm(encryption).mac_algorithm(mac).write()?)
}
