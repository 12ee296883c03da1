//! The keys that encrypt the gossip between a cluster's nodes. Stored with the CA; nodes get them
//! from their owner after enrolment, and can change them through the gossip.

use muster_store::{Documents, Write};
use muster_types::Redacted;

use crate::PkiError;
use crate::secrets::{SecretForm, SecretShape};

const NAME: &str = "gossip.keys";
const SHAPE: SecretShape = SecretShape { bytes: 32, form: SecretForm::Base64 };

/// The keys in base64, the encrypting one first; creates a key if there is none.
pub(crate) fn open_or_create(documents: &Documents) -> Result<Vec<Redacted<String>>, PkiError> {
    documents.update(NAME, |found| {
        let Some(found) = found else {
            let keys = vec![generate()?];
            return Ok((vec![Write::json(NAME, &keys)?], keys));
        };
        let damaged =
            |detail: &str| PkiError::SecretsFile { path: documents.full_name(NAME), detail: detail.to_owned() };
        let keys: Vec<_> = documents.parse(&found).map_err(|_| damaged("it is not a list of keys"))?;
        if keys.is_empty() { Err(damaged("it contains no key")) } else { Ok((Vec::new(), keys)) }
    })
}

pub(crate) fn generate() -> Result<Redacted<String>, PkiError> {
    SHAPE.generate()
}

pub(crate) fn store(documents: &Documents, keys: &[Redacted<String>]) -> Result<(), PkiError> {
    Ok(documents.put_json(NAME, &keys)?)
}
