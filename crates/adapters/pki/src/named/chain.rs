//! Keeps the certificates and revocation lists of the CAs above an imported one, and checks them as clients do.

use std::cmp::Reverse;

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_crl;
use x509_parser::revocation_list::CertificateRevocationList;

use super::CaKey;
use super::key::parsed;
use super::signature::{has_known_algorithm, is_issued_by, is_signed_with};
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
    /// Takes the chain from a file, and a renewed certificate for this key if the file has one. Of several certificates for a
    /// key, it uses the one that is valid now and ends last.
    pub(super) fn update_chain(&mut self, file: &[u8], now: Timestamp) {
        let validity = |pem: &str| certificate_validity(&der::from_pem(pem, "CERTIFICATE").concat());
        let given = der::from_file(file, &["CERTIFICATE"]);
        let mut above: Vec<String> = given.iter().map(|bytes| der::to_pem("CERTIFICATE", bytes)).collect();
        above.push(self.certificate.clone());
        above.append(&mut self.chain);
        above.sort_by_cached_key(|pem| {
            let is_revoked = self.lists_above.iter().any(|list| lists_certificate(list, pem));
            Reverse(validity(pem).map(|(start, end)| ((start..end).contains(&now) && !is_revoked, end)))
        });

        let identity =
            |pem: &str| parsed(pem, |it| (it.public_key().raw.to_vec(), it.subject().as_raw().to_vec(), it.is_ca()));
        let (own, mut above): (Vec<_>, Vec<_>) =
            above.into_iter().partition(|pem| identity(pem) == identity(&self.certificate));
        if let Some(best) = own.into_iter().next()
            && let Some((_, end)) = validity(&best)
        {
            (self.certificate, self.not_after) = (best, end);
        }

        // Nodes trust all of the chain, so it must not get certificates of unrelated CAs.
        loop {
            let last = self.chain.last().unwrap_or(&self.certificate);
            let issuer = above.iter().position(|ca| has_issued(ca, last)).filter(|_| !has_issued(last, last));
            let Some(issuer) = issuer else { return };
            self.chain.push(above.remove(issuer));
        }
    }

    /// Keeps the newest list of each CA above. Returns whether this is one of theirs.
    pub(super) fn add_list_from_above(&mut self, list: &[u8]) -> bool {
        let Some(ca) = self.chain.iter().find(|ca| has_signed(ca, list)) else { return false };
        let pem = der::to_pem(LIST, list);

        let known = self.list_of(ca).cloned();
        if known.as_ref().is_none_or(|known| !is_newer_list(known, &pem)) {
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
        !is_root(&self.certificate)
    }

    pub(super) fn is_below(&self, other: &Self) -> bool {
        self.chain.iter().any(|ca| has_signed(ca, &der::from_pem(&other.list, LIST).concat()))
    }

    /// The worst problem at this time.
    pub fn chain_problem(&self, time: Timestamp) -> Option<ChainProblem> {
        let of_certificate = |cause| Some(ChainProblem { cause, option: "--cert", is_about_lists: false });
        let (mut below, mut of_lists) = (&self.certificate, None);
        for depth in 1..=self.chain.len() + 1 {
            let (issuer, start) = parsed(below, |it| {
                (Subject(it.issuer().as_raw().to_vec()).one_line(), it.validity().not_before.timestamp())
            })?;
            if start > time.as_second() {
                return of_certificate(format!("a certificate of the chain is not valid before {}", day(start)));
            }
            if is_root(below) {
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

            let read = |list: &String| {
                with_list(list, |it| (lists_certificate(list, below), it.next_update().map(|end| end.timestamp())))
            };
            match self.list_of(ca).and_then(read) {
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
}

/// An intermediate CA may have the name of its root. Nobody checks a root's signature, whose algorithm may be obsolete.
pub(super) fn is_root(certificate: &str) -> bool {
    let is_own = |it: &X509Certificate<'_>| {
        it.subject().as_raw() == it.issuer().as_raw() && (!has_known_algorithm(it) || is_issued_by(it, it))
    };
    parsed(certificate, is_own) == Some(true)
}

/// Numbers count before dates, since Muster backdates its lists.
pub(super) fn is_newer_list(list: &str, other: &str) -> bool {
    match [list, other].map(|pem| with_list(pem, |it| (it.crl_number().cloned(), it.last_update().timestamp()))) {
        [Some((Some(number), _)), Some((Some(other), _))] if number != other => number > other,
        [list, other] => list.map(|it| it.1) > other.map(|it| it.1),
    }
}

fn lists_certificate(list: &str, certificate: &str) -> bool {
    let serial = parsed(certificate, |it| it.raw_serial().to_vec()).unwrap_or_default();
    with_list(list, |list| list.iter_revoked_certificates().any(|entry| entry.raw_serial() == serial)) == Some(true)
}

pub(super) fn has_issued(ca: &str, certificate: &str) -> bool {
    parsed(ca, |ca| parsed(certificate, |certificate| is_issued_by(certificate, ca))) == Some(Some(true))
}

pub(super) fn has_signed(ca: &str, list: &[u8]) -> bool {
    parsed(ca, |ca| is_signed_with(list, ca.public_key())) == Some(true)
}

fn with_list<R>(pem: &str, read: impl FnOnce(&CertificateRevocationList<'_>) -> R) -> Option<R> {
    parse_x509_crl(&der::from_pem(pem, LIST).concat()).ok().map(|(_, list)| read(&list))
}

fn day(second: i64) -> String {
    Timestamp::from_second(second).unwrap_or_default().strftime("%Y-%m-%d").to_string()
}
