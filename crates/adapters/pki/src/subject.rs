//! Builds the names of subjects and issuers, and writes them as OpenSSL and Globus do.

use aws_lc_rs::digest;
use md5::Digest as _;

use crate::der::{self, OID, SEQUENCE, SET, UTF8_STRING, Value};

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const SERIAL_NUMBER: &[u8] = &[0x55, 4, 5];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];
const NAME: &[u8] = &[0x55, 4, 41];
const EMAIL: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
const SHORT_NAMES: [(&[u8], &str); 11] = [
    (COMMON_NAME, "CN"),
    (SERIAL_NUMBER, "serialNumber"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "street"),
    (ORGANIZATION, "O"),
    (&[0x55, 4, 11], "OU"),
    (NAME, "name"),
    (EMAIL, "emailAddress"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 0x19], "DC"),
];
const TELETEX_STRING: u8 = 0x14;
const BMP_STRING: u8 = 0x1e;

/// A distinguished name in DER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Subject(pub(crate) Vec<u8>);

impl Subject {
    pub(crate) fn empty() -> Self {
        Self(der::encode(SEQUENCE, &[]))
    }

    pub(crate) fn organization(name: &str) -> Self {
        Self::empty().with(ORGANIZATION, name)
    }

    pub(crate) fn named(&self, common_name: &str) -> Self {
        self.with(COMMON_NAME, common_name)
    }

    fn with(&self, oid: &[u8], text: &str) -> Self {
        let before = Value::read(&self.0).map(|name| name.content).unwrap_or_default();
        Self(der::encode(SEQUENCE, &[before, &der::encode(SET, &attribute(oid, text))].concat()))
    }

    /// Without the parts that identify one holder.
    pub(crate) fn namespace(&self) -> Self {
        let is_shared = |part: &Value<'_>| {
            attributes(*part).all(|(oid, _)| ![COMMON_NAME, EMAIL, NAME, SERIAL_NUMBER].contains(&oid))
        };
        let shared: Vec<&[u8]> = self.parts().filter(is_shared).map(|part| part.raw).collect();
        Self(der::encode(SEQUENCE, &shared.concat()))
    }

    pub(crate) fn common_name(&self) -> Option<String> {
        self.parts().flat_map(attributes).filter(|(oid, _)| *oid == COMMON_NAME).map(|(_, text)| text).last()
    }

    /// `/O=lab/CN=alice`.
    pub(crate) fn one_line(&self) -> String {
        let part = |(oid, text): (&[u8], String)| {
            let known = SHORT_NAMES.iter().find(|(known, _)| *known == oid);
            format!("/{}={text}", known.map_or("UNDEF", |(_, name)| name))
        };
        self.parts().flat_map(attributes).map(part).collect()
    }

    /// An encoding in which equal names have equal bytes.
    pub(crate) fn canonical(&self) -> Vec<u8> {
        let parts = self.parts().flat_map(|part| {
            let plain = |text: &str| text.split_ascii_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
            let mut all: Vec<Vec<u8>> = attributes(part).map(|(oid, text)| attribute(oid, &plain(&text))).collect();
            all.sort();
            der::encode(SET, &all.concat())
        });
        parts.collect()
    }

    /// The names under which OpenSSL looks for a CA in a folder: since version 1.0, and before.
    pub(crate) fn hashes(&self) -> [String; 2] {
        let current = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &self.canonical());
        let old = md5::Md5::digest(&self.0);
        [current.as_ref(), &old[..]].map(|hash| hex::encode([hash[3], hash[2], hash[1], hash[0]]))
    }

    fn parts(&self) -> impl Iterator<Item = Value<'_>> {
        Value::read(&self.0).into_iter().flat_map(Value::items)
    }
}

fn attribute(oid: &[u8], text: &str) -> Vec<u8> {
    der::encode(SEQUENCE, &[der::encode(OID, oid), der::encode(UTF8_STRING, text.as_bytes())].concat())
}

fn attributes(part: Value<'_>) -> impl Iterator<Item = (&[u8], String)> {
    part.items().filter_map(|attribute| {
        let mut items = attribute.items();
        let (oid, Value { tag, content, .. }) = (items.next()?, items.next()?);
        let text = match tag {
            TELETEX_STRING => content.iter().map(|byte| char::from(*byte)).collect(),
            BMP_STRING => {
                let units: Vec<u16> = content.as_chunks().0.iter().map(|unit| u16::from_be_bytes(*unit)).collect();
                String::from_utf16_lossy(&units)
            }
            _ => String::from_utf8_lossy(content).into_owned(),
        };
        Some((oid.content, text))
    })
}
