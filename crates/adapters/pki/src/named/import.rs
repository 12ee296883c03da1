//! Reads an existing CA of OpenSSL or easy-rsa, with its certificates and revocations.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use muster_types::Redacted;
use muster_types::text::{self, NotText};
use rcgen::{KeyPair, PublicKeyData as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use super::chain::{LIST, has_signed};
use super::signature::is_issued_by;
use super::{CaError, CaKey, Kind, Reason, Record, Revocation, legacy_key};
use crate::certificate::{self, serial_text};
use crate::certificate_validity;
use crate::der::{self, OCTET_STRING, Value};
use crate::subject::Subject;

/// The content of the files of a CA.
#[derive(Default)]
pub struct ExistingCa {
    /// With those of the CAs above it, if any.
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
    pub password: Option<Redacted<String>>,
    /// `index.txt`.
    pub index: Option<Vec<u8>>,
    /// The certificate of the CA in whose folder the index is.
    pub owner_of_index: Option<Vec<u8>>,
    /// `crlnumber`.
    pub list_number: Option<Vec<u8>>,
    pub revocation_lists: Vec<Vec<u8>>,
    /// Read in addition, unless it is another CA's.
    pub list_of_folder: Option<Vec<u8>>,
    /// Files with certificates; those of other CAs are ignored.
    pub issued: Vec<Vec<u8>>,
}

#[derive(Debug)]
pub struct Imported {
    pub(super) key: CaKey,
    pub(super) records: Vec<Record>,
    /// There was an index, or a revocation list of this key.
    pub knows_revocations: bool,
}

impl ExistingCa {
    pub fn read(&self, now: Timestamp) -> Result<Imported, CaError> {
        let pair = self.pair()?;
        let mut certificates = der::from_file(&self.certificate, &["CERTIFICATE"]);
        let has_key = |der: &Vec<u8>| {
            X509Certificate::from_der(der)
                .is_ok_and(|(_, it)| *it.public_key().subject_public_key.data == *pair.der_bytes())
        };
        let mismatch =
            || CaError::invalid("the key does not belong to the certificate", "name the two files of one CA");
        let own = certificates.remove(certificates.iter().position(has_key).ok_or_else(mismatch)?);
        let (_, ca) = X509Certificate::from_der(&own).map_err(|_| mismatch())?;
        check(&ca)?;
        if self.owner_of_index.as_ref().is_some_and(|file| !der::from_file(file, &["CERTIFICATE"]).iter().any(has_key))
        {
            return Err(index_of_another_ca());
        }
        let mut key = CaKey::new(der::to_pem("CERTIFICATE", &own), &pair)?;
        key.is_imported = true;
        key.update_chain(&self.certificate, now);
        let issued = self.issued.iter().flat_map(|file| der::from_file(file, &["CERTIFICATE"]));
        let records = issued.filter(|der| *der != own).filter_map(|der| record(&der, &ca, &key.id));
        let mut records: BTreeMap<String, Record> = records.map(|record| (record.serial.clone(), record)).collect();
        let index = text::decode(&"index.txt", self.index.as_deref().unwrap_or_default())
            .map_err(|error| CaError::invalid(error.to_string(), NotText::HINT))?;
        for (number, line) in (1..).zip(index.lines()) {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let hint = "correct it: a revocation in it would be lost";
            let (record, revocation) = index_entry(line, &key)
                .ok_or_else(|| CaError::invalid(format!("line {number} of index.txt is invalid"), hint))?;
            if key.is_intermediate()
                && record.serial == serial_text(ca.raw_serial())
                && Some(&record.name) == key.subject()?.common_name().as_ref()
            {
                return Err(index_of_another_ca());
            }
            key.revoked.extend(revocation.map(|revocation| (record.serial.clone(), revocation)));
            records.entry(record.serial.clone()).or_insert(record);
        }
        for list in &self.revocation_lists {
            add_lists(list, &mut key)?;
        }
        for list in self.list_of_folder.iter().flat_map(|file| der::from_file(file, &[LIST])) {
            key.add_revocations(&list);
        }
        let number =
            self.list_number.as_deref().and_then(|file| u128::from_str_radix(der::text_of(file).trim(), 16).ok());
        key.list_number = key.list_number.max(number.unwrap_or(0));
        key.sign_list(now)?;
        let mut lists =
            self.revocation_lists.iter().chain(&self.list_of_folder).flat_map(|file| der::from_file(file, &[LIST]));
        let knows_revocations = self.index.is_some() || lists.any(|list| has_signed(&key.certificate, &list));
        Ok(Imported { key, knows_revocations, records: records.into_values().collect() })
    }

    fn pair(&self) -> Result<KeyPair, CaError> {
        let convert = "convert it with `openssl pkey -in OLD -aes256 -out NEW`, and import that with `--key NEW`";
        let text = der::text_of(&self.key);
        if text.contains(legacy_key::HEADER) {
            let password = self.password.as_ref().ok_or(CaError::PasswordNeeded)?;
            let pair = legacy_key::decrypt(&text, password.expose()).and_then(|key| KeyPair::try_from(key).ok());
            return pair.ok_or_else(|| {
                CaError::invalid("the password of the key is wrong, or its cipher is unknown", convert)
            });
        }
        let Some(encrypted) = der::from_pem(&text, "ENCRYPTED PRIVATE KEY").into_iter().next() else {
            let keys = der::from_file(&self.key, &["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"]);
            let hint = "a CA needs a key of RSA with at least 2,048 bits, on P-256, P-384 or P-521, or of Ed25519";
            let pair = keys.into_iter().find_map(|key| KeyPair::try_from(key).ok());
            return pair.ok_or_else(|| CaError::invalid("the file of the key contains no usable key", hint));
        };
        let parts: Vec<Value<'_>> = Value::read(&encrypted).into_iter().flat_map(Value::items).collect();
        let found = match parts[..] {
            [scheme, data] if data.tag == OCTET_STRING => {
                pkcs5::EncryptionScheme::try_from(scheme.raw).ok().zip(Some(data))
            }
            _ => None,
        };
        let found = found.filter(|(scheme, _)| scheme.pbes2().is_some());
        let (scheme, data) = found.ok_or_else(|| CaError::invalid("the key has an unknown encryption", convert))?;
        let password = self.password.as_ref().ok_or(CaError::PasswordNeeded)?;
        let pair = scheme.decrypt(password.expose(), data.content).ok().and_then(|key| KeyPair::try_from(key).ok());
        pair.ok_or_else(|| CaError::invalid("the password of the key is wrong, or its type is not supported", ""))
    }
}

fn check(ca: &X509Certificate<'_>) -> Result<(), CaError> {
    let usage = ca.key_usage().ok().flatten().map(|usage| usage.value);
    if !ca.is_ca() || usage.is_some_and(|usage| !usage.key_cert_sign() || !usage.crl_sign()) {
        let hint = "it needs `basicConstraints = CA:TRUE`, and, if it has a key usage, `keyCertSign` and `cRLSign`";
        return Err(CaError::invalid("the certificate is not that of a CA which can revoke", hint));
    }
    Ok(())
}

pub(super) fn record(der: &[u8], ca: &X509Certificate<'_>, key_id: &str) -> Option<Record> {
    let (_, found) = X509Certificate::from_der(der).ok()?;
    is_issued_by(&found, ca).then_some(())?;
    let (issued_at, not_after) = certificate_validity(der)?;
    let names: Vec<String> = certificate::names(&found).into_iter().collect();
    let serves = found.extended_key_usage().ok().flatten().map_or(!names.is_empty(), |usage| usage.value.server_auth);
    let subject = Subject(found.subject().as_raw().to_vec());
    Some(Record {
        serial: serial_text(found.raw_serial()),
        kind: if serves { Kind::Host } else { Kind::User },
        name: subject.common_name().unwrap_or_else(|| subject.one_line()),
        names,
        key_id: key_id.to_owned(),
        issued_at,
        not_after,
        certificate: Some(der::to_pem("CERTIFICATE", der)),
        holder: None,
    })
}

/// A line has state, end, revocation, serial number, file and subject, separated by tabs.
fn index_entry(line: &str, key: &CaKey) -> Option<(Record, Option<Revocation>)> {
    let [state, end, revocation, serial, _, subject] = line.splitn(6, '\t').collect::<Vec<_>>()[..] else {
        return None;
    };
    let not_after = index_time(end)?;
    let revocation = match state {
        "V" | "E" => None,
        "R" => {
            let mut parts = revocation.split(',');
            let (at, word) = (index_time(parts.next()?)?, parts.next().unwrap_or_default());
            let known = Reason::NAMES.iter().find(|(name, _)| name.replace('-', "").eq_ignore_ascii_case(word));
            let reason = known.map_or(Reason::Unspecified, |(_, reason)| *reason);
            Some(Revocation { at, reason, not_after: Some(not_after), is_ssh: false })
        }
        _ => return None,
    };
    let name = subject.rsplit_once("/CN=").and_then(|(_, rest)| rest.split('/').next()).unwrap_or(subject);
    let record = Record {
        serial: serial_text(
            &hex::decode(format!("{}{serial}", "0".repeat(serial.len() % 2))).ok().filter(|it| !it.is_empty())?,
        ),
        kind: Kind::Unknown,
        name: unescaped(name),
        names: Vec::new(),
        key_id: key.id.clone(),
        issued_at: key.signs_from,
        not_after,
        certificate: None,
        holder: None,
    };
    Some((record, revocation))
}

/// OpenSSL writes bytes outside of ASCII as `\xC3`. A name that is not UTF-8 keeps these escapes.
fn unescaped(name: &str) -> String {
    let mut parts = name.split("\\x");
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.split_at_checked(2).and_then(|(digits, rest)| Some((hex::decode(digits).ok()?, rest))) {
            Some((byte, rest)) => bytes.extend(byte.into_iter().chain(rest.bytes())),
            None => bytes.extend("\\x".bytes().chain(part.bytes())),
        }
    }
    String::from_utf8(bytes).unwrap_or_else(|_| name.to_owned())
}

/// `YYMMDDHHMMSSZ` for the years 1950 to 2049, otherwise with four digits.
fn index_time(text: &str) -> Option<Timestamp> {
    let century = match text.len() {
        13 if text < "50" => "20",
        13 => "19",
        _ => "",
    };
    let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{text}")).ok()?;
    TimeZone::UTC.to_timestamp(time).ok()
}

/// Adds the revocation lists of a file: those of the key, and those of the CAs above it.
pub(super) fn add_lists(file: &[u8], key: &mut CaKey) -> Result<(), CaError> {
    let mut lists = der::from_file(file, &[LIST]);
    lists.retain(|list| key.add_revocations(list) || key.add_list_from_above(list));
    if lists.is_empty() {
        let hint = "name its own with `--crl`; for that of a CA above it, `--cert` needs the whole chain";
        return Err(CaError::invalid("the revocation list is not one of this CA", hint));
    }
    Ok(())
}

fn index_of_another_ca() -> CaError {
    let hint = "name the folder of the CA to which the key belongs, or its revocations would be lost";
    CaError::invalid("index.txt belongs to another CA than the key", hint)
}
