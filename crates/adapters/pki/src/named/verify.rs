//! Checks whether a certificate in a file is one of a named CA, and still valid.

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;

use super::chain::has_issued;
use super::constraints::{permits_names, permits_servers};
use super::key::parsed;
use super::{CaError, CaKey, NamedCa, host_name};
use crate::certificate::{self, serial_text};
use crate::subject::Subject;
use crate::{certificate_validity, der};

const INTERMEDIATES_MAX: usize = 10;

#[derive(Debug, Clone)]
pub struct Verdict {
    pub serial: String,
    pub name: String,
    pub not_after: Timestamp,
    /// Why it is not valid.
    pub problem: Option<String>,
}

struct Found<'c> {
    serial: String,
    /// Its own, or that of the intermediate CA through which it is trusted.
    listed_serial: String,
    name: String,
    hosts: Vec<String>,
    validity: (Timestamp, Timestamp),
    signer: Option<&'c CaKey>,
    /// Why clients refuse it, although its CA has signed it.
    flaw: Option<String>,
}

impl NamedCa {
    /// `file`: PEM, DER, or a certificate of OpenSSH. `host`: a name for which it must be valid.
    pub fn verify(&self, file: &[u8], host: Option<&str>, now: Timestamp) -> Result<Verdict, CaError> {
        let found = match der::from_file(file, &["CERTIFICATE"]).split_first() {
            Some((der, others)) => self.read_x509(der, others, host.is_some(), now),
            None => self.read_ssh(&der::text_of(file))?,
        };
        let hint = "give a file in PEM or DER, or a certificate of OpenSSH";
        let Found { serial, listed_serial, name, hosts, validity: (not_before, not_after), signer, flaw } =
            found.ok_or_else(|| CaError::invalid("it contains no certificate", hint))?;
        let day = |time: Timestamp| time.strftime("%Y-%m-%d %H:%M UTC").to_string();
        let host = host.map(host_name).transpose()?;
        let problem = match signer {
            None => Some(format!("it was not issued by the CA `{}`", self.name())),
            Some(key) if key.revoked.contains_key(&listed_serial) => Some("it is revoked".to_owned()),
            Some(key) if key.is_retired => Some("it was issued with a key that the CA has retired".to_owned()),
            Some(_) if not_after <= now => Some(format!("it expired on {}", day(not_after))),
            Some(_) if not_before > now => Some(format!("it is not valid before {}", day(not_before))),
            Some(key) if key.not_after <= now => Some(format!("the CA expired on {}", day(key.not_after))),
            Some(_) if flaw.is_some() => flaw,
            Some(_) => host.filter(|host| !covers(&hosts, host)).map(|host| format!("it is not valid for {host}")),
        };
        Ok(Verdict { serial, name, not_after, problem })
    }

    fn read_x509(&self, der: &[u8], others: &[Vec<u8>], is_server: bool, now: Timestamp) -> Option<Found<'_>> {
        let (_, found) = x509_parser::parse_x509_certificate(der).ok()?;

        let subject = Subject(found.subject().as_raw().to_vec());
        let (path, signer) = self.path_of(der, others, now);
        let flaw = signer.and_then(|key| {
            let above: Vec<&str> = path[1..].iter().map(String::as_str).chain(key.certificates()).collect();
            let of_chain = key.chain_problem(now).filter(|problem| !problem.is_about_lists);
            flaw(&path[0], &above, is_server).map(str::to_owned).or(of_chain.map(|problem| problem.cause))
        });
        let mut hosts: Vec<String> = certificate::names(&found).into_iter().collect();
        let is_address = |name: &String| name.parse::<std::net::IpAddr>().is_ok();
        if hosts.iter().all(is_address) {
            // As in OpenSSL; browsers ignore the common name.
            hosts.extend(subject.common_name().filter(|name| !is_address(name)));
        }
        Some(Found {
            serial: serial_text(found.raw_serial()),
            listed_serial: parsed(path.last()?, |last| serial_text(last.raw_serial()))?,
            name: subject.common_name().unwrap_or_else(|| subject.one_line()),
            hosts,
            validity: certificate_validity(der)?,
            signer,
            flaw,
        })
    }

    /// The certificate and the valid intermediate CAs among `others` that lead to a key of this CA, as PEM.
    fn path_of(&self, der: &[u8], others: &[Vec<u8>], now: Timestamp) -> (Vec<String>, Option<&CaKey>) {
        let is_valid =
            |der: &&Vec<u8>| certificate_validity(der).is_some_and(|(start, end)| (start..end).contains(&now));
        let mut others: Vec<String> =
            others.iter().take(INTERMEDIATES_MAX).filter(is_valid).map(|der| der::to_pem("CERTIFICATE", der)).collect();
        let mut path = vec![der::to_pem("CERTIFICATE", der)];
        loop {
            let last = &path[path.len() - 1];
            let signer = self.keys().iter().find(|key| has_issued(&key.certificate, last));
            let issuer = others.iter().position(|ca| parsed(ca, may_issue) == Some(true) && has_issued(ca, last));
            match issuer.filter(|_| signer.is_none()) {
                Some(issuer) => path.push(others.remove(issuer)),
                None => return (path, signer),
            }
        }
    }

    /// Every certificate of OpenSSH is recorded, so it is compared with its record.
    fn read_ssh(&self, text: &str) -> Result<Option<Found<'_>>, CaError> {
        let Ok(found) = ssh_key::Certificate::from_openssh(text.trim()) else { return Ok(None) };
        let serial = serial_text(&found.serial().to_be_bytes());
        let is_same = |own: &String| own.split_whitespace().nth(1) == text.split_whitespace().nth(1);
        let record = self.record(&serial)?.filter(|record| record.certificate.as_ref().is_some_and(is_same));
        let time = |second: u64| {
            second.try_into().ok().and_then(|it| Timestamp::from_second(it).ok()).unwrap_or(Timestamp::MAX)
        };
        Ok(Some(Found {
            listed_serial: serial.clone(),
            serial,
            name: found.key_id().to_owned(),
            hosts: if found.cert_type().is_host() { found.valid_principals().to_vec() } else { Vec::new() },
            validity: (time(found.valid_after()), time(found.valid_before())),
            signer: record.and_then(|record| self.key_of(&record)),
            flaw: None,
        }))
    }
}

fn may_issue(ca: &X509Certificate<'_>) -> bool {
    ca.is_ca() && ca.key_usage().ok().flatten().is_none_or(|usage| usage.value.key_cert_sign())
}

/// Why clients refuse a certificate that has these CAs above it. All are PEM.
pub(super) fn flaw(certificate: &str, above: &[&str], is_server: bool) -> Option<&'static str> {
    let depth_max = |ca: &X509Certificate<'_>| ca.basic_constraints().ok()??.value.path_len_constraint;
    parsed(certificate, |own| {
        if own.iter_extensions().any(|extension| extension.critical && extension.parsed_extension().unsupported()) {
            Some("it has an unknown critical extension")
        } else if above.iter().any(|ca| parsed(ca, |ca| permits_names(ca, own)) == Some(false)) {
            Some("the name constraints of its CA exclude one of its names")
        } else if above
            .iter()
            .zip(0..)
            .any(|(ca, depth)| parsed(ca, depth_max).flatten().is_some_and(|max| max < depth))
        {
            Some("a CA of its chain does not allow so many CAs below it")
        } else if is_server && above.iter().chain([&certificate]).any(|it| parsed(it, permits_servers) == Some(false)) {
            Some("it is not valid for servers, by its extended key usage or that of its CA")
        } else {
            None
        }
    })?
}

fn covers(names: &[String], host: &str) -> bool {
    let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    names.iter().map(|name| name.to_ascii_lowercase()).any(|name| name == host || Some(&name) == wildcard.as_ref())
}
