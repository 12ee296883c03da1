//! Checks whether a certificate in a file is one of a named CA, and still valid.

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;

use super::signature::is_issued_by;
use super::{CaError, CaKey, NamedCa, host_name};
use crate::certificate::{self, serial_text};
use crate::subject::Subject;
use crate::{certificate_validity, der};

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
        let found = match der::from_file(file, &["CERTIFICATE"]).first() {
            Some(der) => self.read_x509(der, now),
            None => self.read_ssh(&der::text_of(file))?,
        };
        let hint = "give a file in PEM or DER, or a certificate of OpenSSH";
        let Found { serial, name, hosts, validity: (not_before, not_after), signer, flaw } =
            found.ok_or_else(|| CaError::invalid("it contains no certificate", hint))?;
        let day = |time: Timestamp| time.strftime("%Y-%m-%d %H:%M UTC").to_string();
        let host = host.map(host_name).transpose()?;
        let problem = match signer {
            None => Some(format!("it was not issued by the CA `{}`", self.name())),
            Some(key) if key.revoked.contains_key(&serial) => Some("it is revoked".to_owned()),
            Some(key) if key.is_retired => Some("it was issued with a key that the CA has retired".to_owned()),
            Some(_) if not_after <= now => Some(format!("it expired on {}", day(not_after))),
            Some(_) if not_before > now => Some(format!("it is not valid before {}", day(not_before))),
            Some(key) if key.not_after <= now => Some(format!("the CA expired on {}", day(key.not_after))),
            Some(_) if flaw.is_some() => flaw,
            Some(_) => host.filter(|host| !covers(&hosts, host)).map(|host| format!("it is not valid for {host}")),
        };
        Ok(Verdict { serial, name, not_after, problem })
    }

    fn read_x509(&self, der: &[u8], now: Timestamp) -> Option<Found<'_>> {
        let (_, found) = x509_parser::parse_x509_certificate(der).ok()?;
        let has_signed = |key: &&CaKey| key.parsed(|ca| is_issued_by(&found, ca)).unwrap_or(false);
        let subject = Subject(found.subject().as_raw().to_vec());
        let signer = self.keys().iter().find(has_signed);
        let mut hosts: Vec<String> = certificate::names(&found).into_iter().collect();
        let is_address = |name: &String| name.parse::<std::net::IpAddr>().is_ok();
        if hosts.iter().all(is_address) {
            // As in OpenSSL; browsers ignore the common name.
            hosts.extend(subject.common_name().filter(|name| !is_address(name)));
        }
        Some(Found {
            serial: serial_text(found.raw_serial()),
            name: subject.common_name().unwrap_or_else(|| subject.one_line()),
            hosts,
            validity: certificate_validity(der)?,
            signer,
            flaw: signer.and_then(|key| flaw(&found, key, now)),
        })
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
            serial,
            name: found.key_id().to_owned(),
            hosts: if found.cert_type().is_host() { found.valid_principals().to_vec() } else { Vec::new() },
            validity: (time(found.valid_after()), time(found.valid_before())),
            signer: record.and_then(|record| self.key_of(&record)),
            flaw: None,
        }))
    }
}

fn flaw(certificate: &X509Certificate<'_>, key: &CaKey, now: Timestamp) -> Option<String> {
    if certificate.iter_extensions().any(|extension| extension.critical && extension.parsed_extension().unsupported()) {
        return Some("it has an unknown critical extension".to_owned());
    }
    if !key.permits_names_of(certificate) {
        return Some("the name constraints of its CA exclude one of its names".to_owned());
    }
    key.chain_problem(now).filter(|problem| !problem.is_about_lists).map(|problem| problem.cause)
}

fn covers(names: &[String], host: &str) -> bool {
    let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    names.iter().map(|name| name.to_ascii_lowercase()).any(|name| name == host || Some(&name) == wildcard.as_ref())
}
