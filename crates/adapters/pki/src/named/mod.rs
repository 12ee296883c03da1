//! Named CAs, which issue certificates for hosts and people. They belong to no cluster, and no agent trusts them.
//!
//! A CA is one document with its keys and revocations, and one for each certificate. Every change is one commit that depends on
//! the first document, so commands may run at the same time, and may be killed.

mod ca;
mod chain;
mod constraints;
mod error;
mod export;
mod import;
mod key;
mod legacy_key;
mod pkcs12;
mod pss;
mod public_key;
mod record;
mod recovery;
mod signature;
mod ssh;
mod verify;

use jiff::{SignedDuration, Timestamp};
use muster_api::certificates::KeyType;
use muster_store::{Documents, StoredDocument, Write};

pub use ca::{Issued, NamedCa, trust_digest};
pub use chain::ChainProblem;
pub use error::CaError;
pub use export::ExportedFile;
pub use import::{ExistingCa, Imported};
pub use key::CaKey;
pub use pkcs12::{Pkcs12Cipher, pkcs12};
pub use public_key::{PrivateKey, PublicKey};
pub use record::{HOST_LIFETIME_MAX, Holder, Kind, NAMES_MAX, Reason, Record, Request, Revocation, host_name};
pub use ssh::{joined_revocation_lists, ssh_fingerprint};
pub use verify::Verdict;

use crate::Validity;
use crate::certificate::CA_DAYS;
use crate::subject::Subject;
use ca::{CA, Completeness, ISSUED, Stored};

/// The prefix of the documents of all named CAs.
pub const AUTHORITIES: &str = "authorities";
/// Leaves room in the common name for ` CA` and the number of a rotation.
const NAME_BYTES_MAX: usize = 48;

/// All named CAs of a state.
#[derive(Debug, Clone)]
pub struct Authorities {
    documents: Documents,
}

/// The settings of a new CA.
#[derive(Debug, Clone)]
pub struct NewCa {
    /// By default its name.
    pub organization: Option<String>,
    pub key: KeyType,
    pub lifetime: SignedDuration,
}

impl Default for NewCa {
    fn default() -> Self {
        Self { organization: None, key: KeyType::P256, lifetime: SignedDuration::from_hours(24 * CA_DAYS) }
    }
}

/// What a backup has done to a CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restored {
    Created,
    /// The CA existed, and has got the keys, certificates and revocations that it lacked.
    Merged,
    /// Another CA has its name.
    Skipped,
}

impl Authorities {
    /// `documents`: all of the state.
    pub fn new(documents: &Documents) -> Self {
        Self { documents: documents.at(AUTHORITIES) }
    }

    pub fn names(&self) -> Result<Vec<String>, CaError> {
        let names = self.documents.names()?;
        Ok(names
            .iter()
            .filter_map(|name| name.split_once('/').filter(|it| it.1 == CA))
            .map(|it| it.0.to_owned())
            .collect())
    }

    pub fn all(&self) -> Result<Vec<NamedCa>, CaError> {
        self.names()?.iter().map(|name| self.open(name)).collect()
    }

    pub fn open(&self, name: &str) -> Result<NamedCa, CaError> {
        let documents = self.of(name)?;
        match documents.get(CA)? {
            Some(found) => NamedCa::read(name, &documents, Some(&found)),
            None => Err(CaError::Unknown { name: name.to_owned(), known: self.names()? }),
        }
    }

    pub fn create(&self, name: &str, new: &NewCa) -> Result<NamedCa, CaError> {
        check_name(name)?;
        if new.lifetime < SignedDuration::from_hours(1) {
            return Err(CaError::invalid("the lifetime of a CA is at least an hour", "write it as in 3650d"));
        }
        let organization = record::common_name(new.organization.as_deref().unwrap_or(name))?;
        let subject = Subject::organization(&organization).named(&format!("{name} CA"));
        let key = CaKey::generate(subject, new.key, Validity::lasting(Timestamp::now(), new.lifetime))?;
        self.add(name, &key, &[])
    }

    pub fn import(&self, name: &str, imported: &Imported) -> Result<NamedCa, CaError> {
        // Each would sign a revocation list without the entries of the other.
        if let Some(same) = self.all()?.iter().find(|ca| ca.keys().iter().any(|key| key.id == imported.key.id)) {
            return Err(CaError::invalid(format!("the CA `{}` has this key already", same.name()), "use that CA"));
        }
        self.add(name, &imported.key, &imported.records)
    }

    fn add(&self, name: &str, key: &CaKey, records: &[Record]) -> Result<NamedCa, CaError> {
        self.of(name)?.update(CA, |found| {
            if found.is_some() {
                return Err(CaError::Exists { name: name.to_owned() });
            }
            let mut writes = vec![Write::json(CA, &Stored::new(key.clone()))?];
            for record in records {
                writes.push(Write::json(format!("{ISSUED}/{}", record.serial), record)?);
            }
            Ok((writes, ()))
        })?;
        self.open(name)
    }

    /// Gives the revocation lists of a CA to the intermediate CAs below it, and returns their names.
    pub fn pass_lists_down(&self, ca: &NamedCa) -> Result<Vec<String>, CaError> {
        let lists = ca.trust().revocations;
        let mut names = Vec::new();
        for mut other in self.all()? {
            if other.trusted().any(|below| ca.trusted().any(|key| below.is_below(key))) {
                other.learn_lists(&lists, Timestamp::now())?;
                names.push(other.name().to_owned());
            }
        }
        Ok(names)
    }

    /// Deletes a CA with its keys.
    pub fn remove(&self, name: &str) -> Result<(), CaError> {
        Ok(self.of(name)?.clear()?)
    }

    /// Adds the documents of a CA from a backup, with names relative to the CA. Takes nothing away: above all, no revocation.
    pub fn restore(&self, name: &str, backup: &[(&str, &[u8])]) -> Result<Restored, CaError> {
        let documents = self.of(name)?;
        let main = backup.iter().find(|(name, _)| *name == CA);
        let main =
            main.map(|(_, content)| StoredDocument { name: CA.to_owned(), revision: 0, content: content.to_vec() });
        let saved = NamedCa::read(name, &documents, main.as_ref())?;
        documents.update(CA, |found| {
            let (stored, result) = match found {
                None => (Some(saved.stored.clone()), Restored::Created),
                found => {
                    (NamedCa::read(name, &documents, found.as_ref())?.stored.merged(&saved.stored)?, Restored::Merged)
                }
            };
            let Some(mut stored) = stored else { return Ok((Vec::new(), Restored::Skipped)) };
            stored.completeness = Completeness::Restored;
            let records = backup.iter().filter(|(name, _)| *name != CA);
            let mut writes: Vec<Write> = records.map(|(name, content)| Write::put(*name, *content)).collect();
            writes.push(Write::json(CA, &stored)?);
            Ok((writes, result))
        })
    }

    fn of(&self, name: &str) -> Result<Documents, CaError> {
        check_name(name).map(|()| self.documents.at(name))
    }
}

pub fn check_name(name: &str) -> Result<(), CaError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    if is_plain && name.len() <= NAME_BYTES_MAX && name.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Ok(());
    }
    let hint = format!("use up to {NAME_BYTES_MAX} letters, digits, dots and dashes");
    Err(CaError::invalid(format!("`{}` cannot be the name of a CA", name.escape_debug()), hint))
}
