//! The documents that describe named CAs and their certificates.

use muster_api::Condition;
use muster_app::error::Failure;
use muster_cluster::resources::certificates::conditions::of_ca;
use muster_pki::named::{Kind, NamedCa, Reason, Record};
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

#[derive(Debug, Serialize, JsonSchema)]
pub struct CaSummary {
    pub name: String,
    pub condition: Condition,
    /// One, or two during a rotation; the oldest first.
    pub keys: Vec<CaKeySummary>,
    /// The numbers of its certificates. Those that are valid include those that are due.
    pub valid: usize,
    pub due: usize,
    pub revoked: usize,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct CaKeySummary {
    pub subject: String,
    /// The name of its files in a folder of OpenSSL.
    pub hash: String,
    /// SHA-256 of its certificate.
    pub fingerprint: String,
    /// Whether new certificates are signed with it.
    pub signs: bool,
    pub signs_from: Timestamp,
    pub not_after: Timestamp,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct CertificateSummary {
    /// Hexadecimal.
    pub serial: String,
    pub kind: Kind,
    pub name: String,
    /// Host names and addresses, e-mail addresses, or accounts.
    pub names: Vec<String>,
    pub state: CertificateState,
    pub issued_at: Timestamp,
    pub not_after: Timestamp,
    pub revoked_for: Option<Reason>,
    /// `CLUSTER:NODE`, if a group declares it.
    pub node: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CertificateState {
    Valid,
    /// Two thirds of its lifetime have passed, and there is no newer one.
    Due,
    Expired,
    Revoked,
    /// The key that has signed it is no longer trusted.
    Retired,
}

impl CertificateState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Due => "due",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Retired => "retired",
        }
    }
}

/// A CA with all its certificates, the oldest first.
pub fn describe(ca: &NamedCa) -> Result<(CaSummary, Vec<(Record, CertificateSummary)>), Failure> {
    let (now, mut seen, mut all) = (Timestamp::now(), std::collections::BTreeSet::new(), Vec::new());
    for record in ca.records()?.into_iter().rev() {
        let mut summary = certificate(ca, &record);
        let is_newest =
            ca.is_valid(&record, now) && seen.insert((record.kind.as_str(), record.name.clone(), summary.node.clone()));
        // People get a new certificate for SSH whenever they need one.
        if is_newest && record.renew_at() <= now && record.kind != Kind::SshUser {
            summary.state = CertificateState::Due;
        }
        all.push((record, summary));
    }
    all.reverse();
    let count = |state| all.iter().filter(|(_, summary)| summary.state == state).count();
    let mut keys = Vec::new();
    for key in ca.trusted() {
        keys.push(CaKeySummary {
            subject: key.subject_line()?,
            hash: key.subject_hash()?,
            fingerprint: key.fingerprint(),
            signs: key.id == ca.signer(now).id,
            signs_from: key.signs_from,
            not_after: key.not_after,
        });
    }
    let (due, revoked) = (count(CertificateState::Due), count(CertificateState::Revoked));
    let valid = count(CertificateState::Valid) + due;
    Ok((CaSummary { name: ca.name().to_owned(), condition: of_ca(ca, now), keys, valid, due, revoked }, all))
}

pub fn certificate(ca: &NamedCa, record: &Record) -> CertificateSummary {
    let (now, revocation) = (Timestamp::now(), ca.revocation(record));
    let state = match revocation {
        Some(_) => CertificateState::Revoked,
        None if record.not_after <= now => CertificateState::Expired,
        None if ca.is_valid(record, now) => CertificateState::Valid,
        None => CertificateState::Retired,
    };
    CertificateSummary {
        serial: record.serial.clone(),
        kind: record.kind,
        name: record.name.clone(),
        names: record.names.clone(),
        state,
        issued_at: record.issued_at,
        not_after: record.not_after,
        revoked_for: revocation.map(|revocation| revocation.reason),
        node: record.holder.as_ref().map(|holder| format!("{}:{}", holder.cluster, holder.node)),
    }
}

/// The certificates with this name, or else the one with this serial number.
pub fn find(ca: &NamedCa, wanted: &str) -> Result<Vec<Record>, Failure> {
    let (named, mut others): (Vec<Record>, _) = ca.records()?.into_iter().partition(|record| record.has_name(wanted));
    others.retain(|record| record.has_serial(wanted));
    let found = if named.is_empty() { others } else { named };
    if found.is_empty() {
        let message = format!("the CA `{}` has no certificate with the name or serial number `{wanted}`", ca.name());
        let hint = format!("`muster ca show {}` lists them; to revoke one that is missing, give its file", ca.name());
        return Err(Failure::usage(message, hint));
    }
    Ok(found)
}
