//! Decides what a certificate on a node needs. Pure.

use muster_api::certificates::{CertificateDefinition, CertificateUse, InstalledCertificate, Trust};
use muster_pki::named::{CaError, NamedCa, Record, trust_digest};
use muster_types::Timestamp;

/// How a certificate on a node differs from what it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    Missing,
    /// Its entry in the file has changed.
    Redefined {
        needs_certificate: bool,
    },
    /// It has to be replaced, for this reason.
    Renewal(&'static str),
    /// The CA has another key or revocation list.
    Trust,
    /// The node reports this problem.
    Repair(String),
}

impl Need {
    /// `record`: what the CA knows of the installed certificate.
    pub(crate) fn of(
        wanted: &CertificateDefinition,
        installed: Option<&InstalledCertificate>,
        (ca, record): (&NamedCa, Option<&Record>),
        now: Timestamp,
    ) -> Result<Option<Self>, CaError> {
        let Some(installed) = installed else { return Ok(Some(Self::Missing)) };
        let signer = ca.signer(now);
        let renewal = match record {
            _ if wanted.usage == CertificateUse::Trust => None,
            None => Some("its key has changed, or its CA has no record of it"),
            Some(record) if ca.revocation(record).is_some() => Some("it is revoked"),
            Some(record) if record.key_id != signer.id => Some("its CA has a new key"),
            Some(record) if record.not_after <= now => Some("it has expired"),
            // A new one would not last longer than its CA.
            Some(record) if record.renew_at() <= now && record.not_after < signer.not_after => {
                Some("it is due for renewal")
            }
            Some(_) => None,
        };
        let old = &installed.definition;
        Ok(if old != wanted {
            let signed =
                |it: &CertificateDefinition| (it.ca.clone(), it.usage, it.names.clone(), it.key, it.lifetime_s);
            Some(Self::Redefined { needs_certificate: renewal.is_some() || signed(old) != signed(wanted) })
        } else if let Some(reason) = renewal {
            Some(Self::Renewal(reason))
        } else if installed.trust_sha256 != trust_digest(&trust(ca, wanted)?) {
            Some(Self::Trust)
        } else {
            installed.problem.clone().map(Self::Repair)
        })
    }

    pub(super) fn needs_certificate(&self) -> bool {
        matches!(self, Self::Missing | Self::Renewal(_) | Self::Redefined { needs_certificate: true })
    }

    pub fn describe(&self) -> &str {
        match self {
            Self::Missing => "it is not installed",
            Self::Redefined { .. } => "its settings have changed",
            Self::Renewal(reason) => reason,
            Self::Trust => "the node lacks the current keys or revocations of its CA",
            Self::Repair(problem) => problem,
        }
    }
}

pub(super) fn trust(ca: &NamedCa, definition: &CertificateDefinition) -> Result<Trust, CaError> {
    if definition.usage == CertificateUse::Ssh { ca.ssh_trust() } else { Ok(ca.trust()) }
}
