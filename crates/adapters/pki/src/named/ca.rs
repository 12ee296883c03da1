//! A named CA: issues, revokes, and changes its key.

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use muster_api::certificates::{KeyType, Trust};
use muster_store::{Documents, StoredDocument, Write};
use serde::{Deserialize, Serialize};

use super::public_key::Format;
use super::record::COMMON_NAME_MAX;
use super::{CaError, CaKey, Kind, PublicKey, Reason, Record, Request, Revocation, import, ssh, verify};
use crate::certificate::{CA_DAYS, serial_text};
use crate::issuer::{Profile, Template, new_serial};
use crate::{Validity, der};

pub(super) const CA: &str = "ca";
pub(super) const ISSUED: &str = "issued";
const VERSION: u32 = 1;

/// A CA as it was when it was opened. Changes apply to the stored one, and update this.
#[derive(Debug, Clone)]
pub struct NamedCa {
    name: String,
    documents: Documents,
    pub(super) stored: Stored,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Stored {
    version: u32,
    /// The oldest first. The last one is never retired.
    pub(super) keys: Vec<CaKey>,
    #[serde(default)]
    pub(super) completeness: Completeness,
}

/// Whether this copy of a CA has all of its keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Completeness {
    #[default]
    Complete,
    /// It is from a backup, so nodes may know of later keys.
    Restored,
    /// A node trusts a key that it lacks. Its own keys may have been retired.
    Superseded,
}

/// A new certificate.
#[derive(Debug, Clone)]
pub struct Issued {
    pub record: Record,
    /// PEM with any intermediate CAs, or a line of OpenSSH.
    pub text: String,
}

impl Stored {
    pub(super) fn new(key: CaKey) -> Self {
        Self { version: VERSION, keys: vec![key], completeness: Completeness::Complete }
    }

    /// `None` if the other is not the same CA.
    pub(super) fn merged(mut self, other: &Self) -> Result<Option<Self>, CaError> {
        if self.keys[0].id != other.keys[0].id {
            return Ok(None);
        }
        for theirs in &other.keys {
            let Some(own) = self.keys.iter_mut().find(|key| key.id == theirs.id) else {
                self.keys.push(theirs.clone());
                continue;
            };
            let before = own.revoked.len();
            own.revoked = theirs.revoked.clone().into_iter().chain(std::mem::take(&mut own.revoked)).collect();
            own.revoked_names =
                theirs.revoked_names.clone().into_iter().chain(std::mem::take(&mut own.revoked_names)).collect();
            own.is_retired |= theirs.is_retired;
            own.list_number = own.list_number.max(theirs.list_number);
            if own.revoked.len() > before {
                own.sign_list(Timestamp::now())?;
            }
        }
        Ok(Some(self))
    }
}

impl NamedCa {
    pub(super) fn read(name: &str, documents: &Documents, found: Option<&StoredDocument>) -> Result<Self, CaError> {
        let found = found.ok_or_else(|| CaError::Unknown { name: name.to_owned(), known: Vec::new() })?;
        let stored: Stored = documents.parse(found)?;
        if stored.version != VERSION || stored.keys.iter().all(|key| key.is_retired) {
            return Err(CaError::Damaged { detail: "it has an unknown format" });
        }
        Ok(Self { name: name.to_owned(), documents: documents.clone(), stored })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The oldest first, including retired ones.
    pub fn keys(&self) -> &[CaKey] {
        &self.stored.keys
    }

    /// One key, or two during a rotation.
    pub fn trusted(&self) -> impl DoubleEndedIterator<Item = &CaKey> {
        self.stored.keys.iter().filter(|key| !key.is_retired)
    }

    /// The key that will sign longest.
    pub fn newest(&self) -> &CaKey {
        self.trusted().next_back().expect("a CA has a key that is not retired")
    }

    pub fn signer(&self, now: Timestamp) -> &CaKey {
        self.trusted().rfind(|key| key.signs_from <= now).or_else(|| self.trusted().next()).unwrap_or(self.newest())
    }

    /// The certificates to trust and their revocation lists, PEM.
    pub fn trust(&self) -> Trust {
        Trust {
            authorities: self.trusted().flat_map(CaKey::certificates).collect(),
            revocations: self
                .trusted()
                .flat_map(|key| [&key.list].into_iter().chain(&key.lists_above))
                .map(String::as_str)
                .collect(),
        }
    }

    pub fn ssh_trust(&self) -> Result<Trust, CaError> {
        Ok(Trust { authorities: ssh::public_keys(self)?, revocations: STANDARD.encode(ssh::revocation_list(self)?) })
    }

    /// The oldest first.
    pub fn records(&self) -> Result<Vec<Record>, CaError> {
        let issued = self.documents.at(ISSUED);
        let mut records = issued.list()?.iter().map(|found| issued.parse(found)).collect::<Result<Vec<Record>, _>>()?;
        records.sort_by_key(|record| record.issued_at);
        Ok(records)
    }

    pub fn record(&self, serial: &str) -> Result<Option<Record>, CaError> {
        Ok(self.documents.at(ISSUED).json(serial)?)
    }

    pub fn revocation(&self, record: &Record) -> Option<Revocation> {
        self.key_of(record)?.revoked.get(&record.serial).copied()
    }

    pub fn key_of(&self, record: &Record) -> Option<&CaKey> {
        self.stored.keys.iter().find(|key| key.id == record.key_id)
    }

    /// Whether it is neither expired nor revoked, and its key of the CA is trusted.
    pub fn is_valid(&self, record: &Record, now: Timestamp) -> bool {
        let is_trusted = self.key_of(record).is_some_and(|key| !key.is_retired);
        is_trusted && record.not_after > now && self.revocation(record).is_none()
    }

    /// The certificate is recorded before anybody has it, so each one can be revoked.
    pub fn issue(&mut self, request: &Request, key: &PublicKey, now: Timestamp) -> Result<Issued, CaError> {
        self.change(|ca| {
            let issued = ca.sign(request, key, now)?;
            Ok((vec![Write::json(format!("{ISSUED}/{}", issued.record.serial), &issued.record)?], issued))
        })
    }

    fn sign(&self, request: &Request, key: &PublicKey, now: Timestamp) -> Result<Issued, CaError> {
        self.require_newest()?;
        let signer = self.signer(now);
        if signer.not_after <= now {
            return Err(CaError::Expired { name: self.name.clone() });
        }
        // Certificates have whole seconds.
        let second = Timestamp::from_second(now.as_second()).unwrap_or(now);
        let validity = Validity::lasting(second, request.lifetime).until(signer.not_after);
        let (kind, serial, certificate, chain) = match &key.0 {
            Format::X509(key) => {
                let (kind, profile) = if request.is_host {
                    (Kind::Host, Profile::Host(&request.names))
                } else {
                    (Kind::User, Profile::User(&request.names))
                };
                let issuer = signer.issuer()?;
                let is_short = request.name.chars().count() <= COMMON_NAME_MAX;
                let name = if is_short { &request.name } else { request.name.split('.').next().unwrap_or_default() };
                let template = Template::new(profile, issuer.subject().namespace().named(name), validity)?;
                if template.subject.hashes()[0] == issuer.subject().hashes()[0] {
                    return Err(CaError::invalid(format!("`{name}` is the name of the CA itself"), "choose another"));
                }
                let serial = serial_text(template.serial.as_deref().unwrap_or_default());
                let certificate = issuer.sign(&template, key)?;
                if let Some(flaw) =
                    verify::flaw(&certificate, &signer.certificates().collect::<Vec<_>>(), request.is_host)
                {
                    let message = format!("clients would refuse the certificate of `{name}`: {flaw}");
                    return Err(CaError::invalid(message, "choose other names, or another CA"));
                }
                (kind, serial, certificate, signer.intermediates())
            }
            Format::Ssh(_) if signer.has_revoked_name(&request.name) => {
                let message = format!("all certificates with the name `{}` are revoked", request.name);
                return Err(CaError::invalid(message, "choose another name, or run `muster access allow`"));
            }
            Format::Ssh(key) => {
                let (kind, serial) = (if request.is_host { Kind::SshHost } else { Kind::SshUser }, new_serial()?);
                (kind, serial_text(&serial), ssh::certificate(signer, request, key, (serial, validity))?, String::new())
            }
        };
        let text = format!("{certificate}{chain}");
        let record = Record {
            serial,
            kind,
            name: request.name.clone(),
            names: request.names.clone(),
            key_id: signer.id.clone(),
            issued_at: now,
            not_after: validity.not_after,
            certificate: Some(certificate),
            holder: request.holder.clone(),
        };
        Ok(Issued { record, text })
    }

    /// The record of the first X.509 certificate in a file. Adds it if it is missing, as after an import or a restore.
    pub fn record_from_file(&mut self, file: &[u8]) -> Result<Record, CaError> {
        let first = der::from_file(file, &["CERTIFICATE"]).into_iter().next();
        let first = first.filter(|first| !self.owns(first)).unwrap_or_default();
        let of_key = |key: &CaKey| key.parsed(|ca| import::record(&first, ca, &key.id)).ok().flatten();
        let Some(record) = self.keys().iter().find_map(of_key) else {
            let message = format!("it contains no X.509 certificate that the CA `{}` has issued", self.name);
            return Err(CaError::invalid(message, "give the file of the certificate, its name or its serial number"));
        };
        if let Some(known) = self.record(&record.serial)? {
            return Ok(if known.key_id == record.key_id { known } else { record });
        }
        self.change(|_| Ok((vec![Write::json(format!("{ISSUED}/{}", record.serial), &record)?], ())))?;
        Ok(record)
    }

    /// Those that are revoked already keep their time and reason.
    pub fn revoke(&mut self, records: &[Record], reason: Reason, now: Timestamp) -> Result<(), CaError> {
        self.change(|ca| {
            let mut is_changed = false;
            for key in &mut ca.stored.keys {
                let before = key.revoked.len();
                for record in records.iter().filter(|record| record.key_id == key.id) {
                    let (not_after, is_ssh) = (Some(record.not_after), record.kind.is_ssh());
                    // Lists are backdated, and no entry may be newer than its list.
                    let at = Validity::days(now, 0).not_before;
                    key.revoked.entry(record.serial.clone()).or_insert(Revocation { at, reason, not_after, is_ssh });
                }
                if key.revoked.len() > before {
                    key.sign_list(now)?;
                    is_changed = true;
                }
            }
            Ok((if is_changed { vec![Write::json(CA, &ca.stored)?] } else { Vec::new() }, ()))
        })
    }

    /// Adds a key that is trusted at once, and signs after the overlap. During a rotation, only shortens the overlap. Returns
    /// whether a key was added.
    pub fn rotate(&mut self, key: Option<KeyType>, overlap: SignedDuration, now: Timestamp) -> Result<bool, CaError> {
        self.change(|ca| {
            ca.require_newest()?;
            let old = ca.newest().clone();
            let signs_from = now.saturating_add(overlap).unwrap_or(now).min(old.not_after);
            let is_rotating = ca.trusted().any(|key| key.id != old.id && key.not_after > now);
            if !is_rotating {
                ca.add_key(key, now)?;
            }
            if let Some(new) = ca.stored.keys.last_mut() {
                new.signs_from = if is_rotating { new.signs_from.min(signs_from) } else { signs_from };
            }
            Ok((vec![Write::json(CA, &ca.stored)?], !is_rotating))
        })
    }

    /// Adds a key that signs at once, also during a rotation. The caller retires all others when the nodes trust it.
    pub fn replace_keys(&mut self, key: Option<KeyType>, now: Timestamp) -> Result<(), CaError> {
        self.change(|ca| {
            // Nodes must not trust them again, even for a moment.
            let were_superseded = std::mem::take(&mut ca.stored.completeness) == Completeness::Superseded;
            ca.add_key(key, now)?;
            ca.stored.keys.iter_mut().rev().skip(1).for_each(|key| key.is_retired |= were_superseded);
            Ok((vec![Write::json(CA, &ca.stored)?], ()))
        })
    }

    fn add_key(&mut self, key: Option<KeyType>, now: Timestamp) -> Result<(), CaError> {
        let old = self.newest();
        // Verifiers find CAs by name, so each key has its own.
        let subject = old.subject()?.namespace().named(&format!("{} CA {}", self.name, self.stored.keys.len() + 1));
        let new = CaKey::generate(subject, key.unwrap_or(old.key_type()?), Validity::days(now, CA_DAYS))?;
        self.stored.keys.iter_mut().for_each(|key| key.is_retired |= key.not_after <= now);
        self.stored.keys.push(new);
        Ok(())
    }

    /// Whether it may have issued certificates that this copy does not know.
    pub fn is_restored(&self) -> bool {
        self.stored.completeness != Completeness::Complete
    }

    /// In base64.
    pub fn retired_ssh_keys(&self) -> Result<Vec<String>, CaError> {
        self.stored
            .keys
            .iter()
            .filter(|key| key.is_retired)
            .map(|key| Ok(STANDARD.encode(ssh::public_key(key)?)))
            .collect()
    }

    /// Fails if the CA has got a key since the backup from which this copy was restored.
    pub fn require_newest(&self) -> Result<(), CaError> {
        let is_superseded = self.stored.completeness == Completeness::Superseded;
        if is_superseded { Err(CaError::Superseded { name: self.name.clone() }) } else { Ok(()) }
    }

    /// Gives an imported CA a renewed certificate, its chain, or newer revocation lists.
    pub fn update_import(&mut self, chain: Option<&[u8]>, lists: Option<&[u8]>, now: Timestamp) -> Result<(), CaError> {
        self.change(|ca| {
            let key = ca.stored.keys.iter_mut().find(|key| key.is_imported && !key.is_retired);
            let key = key.ok_or_else(|| CaError::Exists { name: ca.name.clone() })?;
            if let Some(file) = chain {
                key.update_chain(file, now);
                let given = der::from_file(file, &["CERTIFICATE"]);
                if !given.iter().any(|given| key.certificates().any(|own| own == der::to_pem("CERTIFICATE", given))) {
                    let hint = "give one for its key and subject, or for a CA above it, that is valid now and does not end sooner";
                    return Err(CaError::invalid("the certificate does not belong to this CA, or does not renew it", hint));
                }
            }
            lists.into_iter().try_for_each(|file| import::add_lists(file, key))?;
            key.sign_list(now)?;
            Ok((vec![Write::json(CA, &ca.stored)?], ()))
        })
    }

    /// Stops trusting all keys before this one. They stay in the store.
    pub fn retire_before(&mut self, key_id: &str) -> Result<(), CaError> {
        self.change(|ca| {
            let position = ca.stored.keys.iter().position(|key| key.id == key_id).unwrap_or(0);
            ca.stored.keys[..position].iter_mut().for_each(|key| key.is_retired = true);
            Ok((vec![Write::json(CA, &ca.stored)?], ()))
        })
    }

    pub(super) fn change<R>(
        &mut self,
        decide: impl Fn(&mut Self) -> Result<(Vec<Write>, R), CaError>,
    ) -> Result<R, CaError> {
        let (changed, result) = self.documents.update(CA, |found| {
            let mut ca = Self::read(&self.name, &self.documents, found.as_ref())?;
            decide(&mut ca).map(|(writes, result)| (writes, (ca, result)))
        })?;
        *self = changed;
        Ok(result)
    }
}

/// By which the owner sees whether a node has the current CAs and revocations.
pub fn trust_digest(trust: &Trust) -> String {
    hex::encode(digest::digest(&digest::SHA256, format!("{}\0{}", trust.authorities, trust.revocations).as_bytes()))
}
