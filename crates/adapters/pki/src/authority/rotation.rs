//! Records the stages in which a CA gets a new key. Each is one commit; see `docs/decisions/0116-key-rotation.md`.
//!
//! An `Authority` keeps the stage at which it was opened.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use jiff::Timestamp;
use muster_store::{Documents, Write};
use muster_types::{ClientToken, NodeName, Redacted};
use rcgen::KeyPair;
use serde::{Deserialize, Serialize};

use super::{Authority, CA_CERTIFICATE, CA_KEY, self_signed};
use crate::{PkiError, certificate, keyring};

const NAME: &str = "rotation.json";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Stored {
    open: Option<Rotation>,
    /// The oldest first. Machines that have missed a rotation, and old snapshots, accept only these.
    former: Vec<KeyWithCertificate>,
    /// The nodes that have missed a rotation, with their machines.
    missed_by: BTreeMap<NodeName, ClientToken>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct KeyWithCertificate {
    key: Redacted<String>,
    certificate: String,
}

/// A rotation that has begun, and is not finished.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rotation {
    pub stage: RotationStage,
    pub is_after_theft: bool,
    pub gossip_key: Redacted<String>,
    new: KeyWithCertificate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RotationStage {
    /// The old key signs, while nodes learn to trust the new one.
    Prepared,
    /// The new key signs, while nodes replace their certificates and drop the old one.
    Switched,
}

impl Stored {
    pub(super) fn read(documents: &Documents) -> Result<Self, PkiError> {
        Ok(documents.json(NAME)?.unwrap_or_default())
    }

    pub(super) fn trusted_with(&self, own: &str) -> String {
        let other = self.open.as_ref().and_then(|rotation| match rotation.stage {
            RotationStage::Prepared => Some(&rotation.new),
            RotationStage::Switched => self.former.last(),
        });
        [own].into_iter().chain(other.map(|other| other.certificate.as_str())).collect()
    }
}

impl Authority {
    pub fn rotation(&self) -> Option<&Rotation> {
        self.rotation.open.as_ref()
    }

    /// The numbers of the keys that nodes accept, unless they have missed a rotation. The first key has the number 0.
    pub fn accepted_keys(documents: &Documents) -> Result<RangeInclusive<usize>, PkiError> {
        let stored = Stored::read(documents)?;
        let signing = stored.former.len();
        Ok(match stored.open.map(|rotation| rotation.stage) {
            None => signing..=signing,
            Some(RotationStage::Prepared) => signing..=signing + 1,
            Some(RotationStage::Switched) => signing.saturating_sub(1)..=signing,
        })
    }

    /// The certificate with which the cluster was created. The tags of its machines are derived from it.
    pub fn first_pem(&self) -> &str {
        self.rotation.former.first().map_or(&self.ca_pem, |first| &first.certificate)
    }

    /// Its certificate, and those of all former keys.
    pub fn all_pem(&self) -> String {
        self.rotation.former.iter().map(|former| former.certificate.as_str()).chain([self.ca_pem()]).collect()
    }

    pub fn has_missed_rotation(&self, node: &NodeName, machine: &ClientToken) -> bool {
        self.rotation.missed_by.get(node) == Some(machine)
    }

    /// This CA and its former keys, the newest first. Each accepts nodes with a certificate of any of them.
    pub fn with_each_key(&self) -> Result<Vec<Self>, PkiError> {
        let current = self.stored_key()?;
        let open = |found: &KeyWithCertificate| {
            let damaged = |error: rcgen::Error| PkiError::KeyFile {
                path: self.documents.full_name(NAME),
                detail: error.to_string(),
            };
            let pair = KeyPair::from_pem(found.key.expose()).map_err(damaged)?;
            let mut authority = Self::assemble(&self.documents, &self.cluster, found.certificate.clone(), pair)?;
            authority.renew_if_due(Timestamp::now())?;
            Ok(Self { trusted_pem: self.all_pem(), ..authority })
        };
        [&current].into_iter().chain(self.rotation.former.iter().rev()).map(open).collect()
    }

    /// Creates the new keys, unless a rotation is open.
    pub fn begin_rotation(&self, is_after_theft: bool) -> Result<(), PkiError> {
        let pair = certificate::new_key()?;
        // Verifiers find CAs by name, so each key has its own.
        let certificate = self_signed(&self.cluster, &format!("muster CA {}", self.rotation.former.len() + 2), &pair)?;
        let new = KeyWithCertificate { key: Redacted::new(pair.serialize_pem()), certificate };
        let rotation =
            Rotation { stage: RotationStage::Prepared, is_after_theft, gossip_key: keyring::generate()?, new };
        Ok(self.documents.update_json(NAME, |stored: &mut Stored| {
            stored.open.get_or_insert_with(|| rotation.clone()).is_after_theft |= is_after_theft;
        })?)
    }

    /// Makes the new key the one that signs. Can be repeated.
    pub fn switch_keys(&self) -> Result<(), PkiError> {
        self.documents.update(NAME, |found| {
            let mut stored: Stored = found.map(|found| self.documents.parse(&found)).transpose()?.unwrap_or_default();
            let Some(rotation) = stored.open.as_mut().filter(|it| it.stage == RotationStage::Prepared) else {
                return Ok((Vec::new(), ()));
            };
            rotation.stage = RotationStage::Switched;
            let KeyWithCertificate { key, certificate } = rotation.new.clone();
            stored.former.push(self.stored_key()?);
            let writes = vec![
                Write::put(CA_KEY, key.expose().clone()),
                Write::put(CA_CERTIFICATE, certificate),
                Write::json(NAME, &stored)?,
            ];
            Ok((writes, ()))
        })
    }

    /// Ends the trust in the old key.
    pub fn finish_rotation(&self, missed_by: &BTreeMap<NodeName, ClientToken>) -> Result<(), PkiError> {
        Ok(self.documents.update_json(NAME, |stored: &mut Stored| {
            stored.open = None;
            stored.missed_by.clone_from(missed_by);
        })?)
    }

    pub fn record_enrolment(&self, node: &NodeName) -> Result<(), PkiError> {
        Ok(self.documents.update_json(NAME, |stored: &mut Stored| drop(stored.missed_by.remove(node)))?)
    }

    fn stored_key(&self) -> Result<KeyWithCertificate, PkiError> {
        let missing = || PkiError::KeyMissing { path: self.documents.full_name(CA_CERTIFICATE) };
        let (key, certificate) =
            self.documents.text(CA_KEY)?.zip(self.documents.text(CA_CERTIFICATE)?).ok_or_else(missing)?;
        Ok(KeyWithCertificate { key: Redacted::new(key), certificate })
    }
}
