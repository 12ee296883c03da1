//! Keeps the certificates and revocation lists of the CAs above an imported one, and checks them as clients do.

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::key::parsed;
use super::signature::{is_issued_by, is_signed_with};
use super::{CaError, CaKey};
use crate::subject::Subject;
use crate::{certificate_validity, der};

pub(super) const LIST: &str = "X509 CRL";

/// A reason for which clients refuse all certificates of a CA, or will.
#[derive(Debug)]
pub struct ChainProblem {
    pub cause: String,
    /// The option of `muster ca import` that takes the missing file.
    pub option: &'static str,
    /// Only clients that read revocation lists are affected.
    pub is_about_lists: bool,
}

impl CaKey {
    /// Takes the chain from a file, and a newer certificate for this key if the file has one.
    pub(super) fn update_chain(&mut self, file: &[u8]) -> Result<(), CaError> {
        let own = self.parsed(|own| (own.public_key().raw.to_vec(), own.subject().as_raw().to_vec()))?;
        let mut above = Vec::new();
        for bytes in der::from_file(file, &["CERTIFICATE"]) {
            let Ok((_, found)) = parse_x509_certificate(&bytes) else { continue };
            let pem = der::to_pem("CERTIFICATE", &bytes);
            if (found.public_key().raw, found.subject().as_raw()) != (&own.0, &own.1) {
                above.push(pem);
            } else if let Some((_, end)) = certificate_validity(&bytes).filter(|_| found.is_ca()) {
                (self.certificate, self.not_after) = (pem, end);
            }
        }

        // Nodes trust all of the chain, so it must not get certificates of unrelated CAs.
        above.append(&mut self.chain);
        loop {
            let last = self.chain.last().unwrap_or(&self.certificate);
            let issuer = above.iter().position(|ca| has_issued(ca, last)).filter(|_| !has_issued(last, last));
            let Some(issuer) = issuer else { return Ok(()) };
            self.chain.push(above.remove(issuer));
        }
    }

    /// Keeps the newest list of each CA above. Returns whether this is one of theirs.
    pub(super) fn add_list_from_above(&mut self, list: &[u8]) -> bool {
        let Some(ca) = self.chain.iter().find(|ca| has_signed(ca, list)) else { return false };
        let pem = der::to_pem(LIST, list);
        let date = |pem: &str| with_list(pem, |list| list.last_update().timestamp());
        let known = self.list_of(ca).cloned();
        if known.as_ref().is_none_or(|known| date(known) <= date(&pem)) {
            self.lists_above.retain(|other| Some(other) != known.as_ref());
            self.lists_above.push(pem);
        }
        true
    }

    /// The revocation list of a CA of the chain.
    pub(super) fn list_of(&self, ca: &str) -> Option<&String> {
        self.lists_above.iter().find(|list| has_signed(ca, &der::from_pem(list, LIST).concat()))
    }

    pub fn is_intermediate(&self) -> bool {
        parsed(&self.certificate, |own| own.subject().as_raw() != own.issuer().as_raw()) == Some(true)
    }

    /// The worst problem at this time.
    pub fn chain_problem(&self, time: Timestamp) -> Option<ChainProblem> {
        let of_certificate = |cause| Some(ChainProblem { cause, option: "--cert", is_about_lists: false });
        let (mut below, mut of_lists) = (&self.certificate, None);
        for depth in 1..=self.chain.len() + 1 {
            let (issuer, serial, is_root) = parsed(below, |it| {
                let issuer = Subject(it.issuer().as_raw().to_vec()).one_line();
                (issuer, it.raw_serial().to_vec(), it.subject().as_raw() == it.issuer().as_raw())
            })?;
            if is_root {
                break;
            }
            let Some(ca) = self.chain.iter().find(|ca| has_issued(ca, below)) else {
                return of_certificate(format!("the certificate of {issuer} is missing from the chain"));
            };
            let (end, depth_max) = parsed(ca, |ca| {
                let limit = ca.basic_constraints().ok().flatten().and_then(|it| it.value.path_len_constraint);
                (ca.validity().not_after.timestamp(), limit)
            })?;
            if end <= time.as_second() {
                return of_certificate(format!("the certificate of {issuer} ends on {}", day(end)));
            }
            if depth_max.is_some_and(|limit| (limit as usize) < depth) {
                return of_certificate(format!("{issuer} does not allow so many CAs below it"));
            }

            let read = |list: &CertificateRevocationList<'_>| {
                let is_revoked = list.iter_revoked_certificates().any(|entry| entry.raw_serial() == serial);
                (is_revoked, list.next_update().map(|end| end.timestamp()))
            };
            match self.list_of(ca).and_then(|list| with_list(list, read)) {
                Some((true, _)) => return of_certificate(format!("{issuer} has revoked a CA of the chain")),
                Some((_, Some(end))) if end <= time.as_second() => {
                    of_lists = Some(format!("the revocation list of {issuer} ends on {}", day(end)));
                }
                Some(_) => {}
                None => of_lists = Some(format!("the revocation list of {issuer} is missing")),
            }
            below = ca;
        }
        of_lists.map(|cause| ChainProblem { cause, option: "--crl", is_about_lists: true })
    }

    /// Whether the name constraints of all CAs admit the alternative names of a certificate.
    pub(super) fn permits_names_of(&self, certificate: &X509Certificate<'_>) -> bool {
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names.map_or(&[][..], |names| &names.value.general_names);
        let permits = |ca: &X509Certificate<'_>| {
            let Ok(Some(constraints)) = ca.name_constraints() else { return true };
            names.iter().all(|name| {
                let judged = |trees: &Option<Vec<GeneralSubtree<'_>>>| -> Vec<bool> {
                    trees.iter().flatten().filter_map(|tree| is_within(name, &tree.base)).collect()
                };
                let permitted = judged(&constraints.value.permitted_subtrees);
                (permitted.is_empty() || permitted.contains(&true))
                    && !judged(&constraints.value.excluded_subtrees).contains(&true)
            })
        };
        self.certificates().all(|ca| parsed(ca, permits) != Some(false))
    }
}

/// `None` if the constraint is for another type of name.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    let ends_with = |name: &str, base: &str, separator: char| {
        name.to_ascii_lowercase().strip_suffix(&base.to_ascii_lowercase()).is_some_and(|rest| {
            rest.is_empty() || rest.ends_with(separator) || base.is_empty() || base.starts_with('.')
        })
    };
    match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => Some(ends_with(name, base, '.')),
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => Some(ends_with(name, base, '@')),
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            Some(address.len() == network.len() && bytes.all(|((own, other), mask)| own & mask == other & mask))
        }
        _ => None,
    }
}

fn has_issued(ca: &str, certificate: &str) -> bool {
    parsed(ca, |ca| parsed(certificate, |certificate| is_issued_by(certificate, ca))) == Some(Some(true))
}

fn has_signed(ca: &str, list: &[u8]) -> bool {
    parsed(ca, |ca| is_signed_with(list, ca.public_key())) == Some(true)
}

fn with_list<R>(pem: &str, read: impl FnOnce(&CertificateRevocationList<'_>) -> R) -> Option<R> {
    parse_x509_crl(&der::from_pem(pem, LIST).concat()).ok().map(|(_, list)| read(&list))
}

fn day(second: i64) -> String {
    Timestamp::from_second(second).unwrap_or_default().strftime("%Y-%m-%d").to_string()
}
