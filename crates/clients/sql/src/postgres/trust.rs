//! Accepts the certificates that `PostgreSQL`'s manual produces: of version 1, and with the host only as their common name.

use std::sync::Arc;

use muster_http_api::{HttpError, Trust, tls_policy};
use muster_tls::{CertificatePolicy, Presented, PublicKey};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate, X509Version};

const CHAIN_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct PostgresPolicy {
    usual: Arc<dyn CertificatePolicy>,
    /// Only those of the user's files: public CAs issue no such certificates.
    roots: Vec<CertificateDer<'static>>,
    checks_name: bool,
}

impl PostgresPolicy {
    pub(super) fn new(trust: &Trust) -> Result<Self, HttpError> {
        let files = match trust {
            Trust::Files(files) | Trust::Issuers(files) => &files[..],
            _ => &[],
        };
        Ok(Self {
            usual: tls_policy(trust)?,
            roots: files.iter().flat_map(CertificateDer::pem_file_iter).flatten().flatten().collect(),
            checks_name: !matches!(trust, Trust::Issuers(_)),
        })
    }

    fn leads_to_root(&self, own: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        let mut last = own;
        for depth in 0..CHAIN_MAX {
            let below = parse(last)?;
            if !below.validity().is_valid() {
                return Err(CertificateError::Expired.into());
            }
            if below.extended_key_usage().map_or(true, |usage| usage.is_some_and(|it| !it.value.server_auth)) {
                return Err(CertificateError::InvalidPurpose.into());
            }
            if below.iter_extensions().any(|it| it.critical && it.parsed_extension().unsupported()) {
                return Err(CertificateError::UnhandledCriticalExtension.into());
            }
            if self.roots.contains(last) {
                return Ok(());
            }

            let has_issued = |der: &&CertificateDer<'_>| {
                parse(der).is_ok_and(|ca| {
                    (may_issue(&ca, depth) || ca.version == X509Version::V1 && self.roots.contains(der))
                        && below.issuer() == ca.subject()
                        && below.verify_signature(Some(ca.public_key())).is_ok()
                })
            };
            last = self.roots.iter().chain(intermediates).find(has_issued).ok_or(CertificateError::UnknownIssuer)?;
        }
        Err(CertificateError::UnknownIssuer.into())
    }
}

fn parse<'d>(der: &'d CertificateDer<'_>) -> Result<X509Certificate<'d>, Error> {
    Ok(X509Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?.1)
}

/// A CA with name constraints is left to the usual policy.
fn may_issue(ca: &X509Certificate<'_>, cas_below: usize) -> bool {
    let Ok(Some(basic)) = ca.basic_constraints() else { return false };
    basic.value.ca
        && basic.value.path_len_constraint.is_none_or(|limit| cas_below <= limit as usize)
        && ca.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
        && matches!(ca.name_constraints(), Ok(None))
}

/// The common name counts only without an alternative name of the host's type.
fn has_names_like(certificate: &X509Certificate<'_>, host: &ServerName<'_>) -> bool {
    let Ok(names) = certificate.subject_alternative_name() else { return true };
    names.iter().flat_map(|names| &names.value.general_names).any(|name| {
        matches!(
            (name, host),
            (GeneralName::DNSName(_), ServerName::DnsName(_)) | (GeneralName::IPAddress(_), ServerName::IpAddress(_))
        )
    })
}

fn has_common_name(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok()).unwrap_or_default();
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, own))) => domain.eq_ignore_ascii_case(own),
        _ => name.eq_ignore_ascii_case(host),
    }
}

impl CertificatePolicy for PostgresPolicy {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error> {
        let usual = self.usual.accept(presented);
        let own = parse(presented.certificate)?;
        if usual.is_ok() || has_names_like(&own, presented.server) {
            return usual;
        }
        self.leads_to_root(presented.certificate, presented.others)?;
        if self.checks_name && !has_common_name(&own, &presented.server.to_str()) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(())
    }

    fn public_key(&self, certificate: &CertificateDer<'_>) -> Result<Option<PublicKey>, Error> {
        let own = parse(certificate)?;
        let public = own.public_key();
        Ok(Some(PublicKey { info: public.raw.to_vec(), key: public.subject_public_key.data.to_vec() }))
    }
}
