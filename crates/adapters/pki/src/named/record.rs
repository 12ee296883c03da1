//! Defines what a named CA records of each certificate, and checks the names that it is asked to certify.

use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use muster_types::{ClientToken, ClusterName, NodeName};
use rcgen::RevocationReason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::CaError;

/// The limit of X.520 for a common name.
pub(super) const COMMON_NAME_MAX: usize = 64;
/// OpenSSH accepts no more principals.
pub const NAMES_MAX: usize = 256;
/// Apple's systems refuse certificates of servers that last longer than 825 days, including the hour before they were issued.
pub const HOST_LIFETIME_MAX: SignedDuration = SignedDuration::from_hours(824 * 24);

#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "CertificateKind")]
pub enum Kind {
    Host,
    User,
    SshHost,
    SshUser,
    /// Imported without its certificate.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Hexadecimal.
    pub serial: String,
    pub kind: Kind,
    /// The person, or the first name of the host.
    pub name: String,
    /// Host names and addresses, e-mail addresses, or accounts.
    pub names: Vec<String>,
    /// The key of the CA that has signed it.
    pub key_id: String,
    pub issued_at: Timestamp,
    pub not_after: Timestamp,
    /// PEM, or a line of OpenSSH.
    pub certificate: Option<String>,
    pub holder: Option<Holder>,
}

/// The node that has a certificate because its group declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub cluster: ClusterName,
    pub node: NodeName,
    pub machine: ClientToken,
    /// The name of the entry of `certificates`.
    pub entry: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub at: Timestamp,
    pub reason: Reason,
    /// The end of the certificate, if it is known.
    pub(super) not_after: Option<Timestamp>,
    pub(super) is_ssh: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "RevocationReason")]
pub enum Reason {
    Unspecified,
    KeyCompromise,
    AffiliationChanged,
    Superseded,
    CessationOfOperation,
}

/// A certificate to issue.
#[derive(Debug, Clone)]
pub struct Request {
    pub(super) is_host: bool,
    pub(super) name: String,
    pub(super) names: Vec<String>,
    pub(super) lifetime: SignedDuration,
    pub holder: Option<Holder>,
}

impl Kind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::User => "user",
            Self::SshHost => "ssh-host",
            Self::SshUser => "ssh-user",
            Self::Unknown => "unknown",
        }
    }

    pub(super) fn is_ssh(self) -> bool {
        matches!(self, Self::SshHost | Self::SshUser)
    }
}

impl Reason {
    pub const NAMES: [(&str, Self); 5] = [
        ("unspecified", Self::Unspecified),
        ("key-compromise", Self::KeyCompromise),
        ("affiliation-changed", Self::AffiliationChanged),
        ("superseded", Self::Superseded),
        ("cessation-of-operation", Self::CessationOfOperation),
    ];

    pub(super) fn code(self) -> RevocationReason {
        match self {
            Self::Unspecified => RevocationReason::Unspecified,
            Self::KeyCompromise => RevocationReason::KeyCompromise,
            Self::AffiliationChanged => RevocationReason::AffiliationChanged,
            Self::Superseded => RevocationReason::Superseded,
            Self::CessationOfOperation => RevocationReason::CessationOfOperation,
        }
    }
}

impl Record {
    /// After two thirds of its lifetime.
    pub fn renew_at(&self) -> Timestamp {
        self.not_after - self.not_after.duration_since(self.issued_at) / 3
    }

    /// Whether it is the certificate of this person, or one for this host.
    pub fn has_name(&self, name: &str) -> bool {
        let name = host_name(name).unwrap_or_else(|_| name.to_owned()).to_lowercase();
        // Several people may log in to one account.
        let others = self.names.iter().filter(|_| self.kind != Kind::SshUser);
        others.chain([&self.name]).any(|own| own.to_lowercase() == name)
    }

    /// Accepts the number with colons, and in both letter cases.
    pub fn has_serial(&self, serial: &str) -> bool {
        let digits = serial.trim_start_matches("0x").replace(':', "");
        digits.eq_ignore_ascii_case(&self.serial)
    }
}

impl Request {
    pub fn host(names: &[String], lifetime: SignedDuration) -> Result<Self, CaError> {
        let names = distinct(names.iter().map(|name| host_name(name)))?;
        let name =
            names.first().cloned().ok_or_else(|| CaError::invalid("a host needs a name", "use `--host NAME`"))?;
        if lifetime > HOST_LIFETIME_MAX {
            let hint = "choose at most 824d: Apple's systems refuse certificates that last longer";
            return Err(CaError::invalid("the lifetime is too long for a host", hint));
        }
        Self { is_host: true, name, names, lifetime, holder: None }.checked()
    }

    /// `names`: e-mail addresses, or accounts for SSH.
    pub fn user(name: &str, names: &[String], lifetime: SignedDuration) -> Result<Self, CaError> {
        let plain = |name: &String| {
            let is_plain = !name.is_empty() && name.chars().all(|c| c.is_ascii_graphic() && c != ',');
            let invalid = || CaError::invalid(format!("`{}` is not an address or account", name.escape_debug()), "");
            is_plain.then(|| name.clone()).ok_or_else(invalid)
        };
        let (name, names) = (common_name(name)?, distinct(names.iter().map(plain))?);
        Self { is_host: false, name, names, lifetime, holder: None }.checked()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    fn checked(self) -> Result<Self, CaError> {
        if self.lifetime.as_secs() < 1 {
            return Err(CaError::invalid("the lifetime is less than a second", "write it as in 90d or 8h"));
        }
        Ok(self)
    }
}

fn distinct(names: impl ExactSizeIterator<Item = Result<String, CaError>>) -> Result<Vec<String>, CaError> {
    if names.len() > NAMES_MAX {
        return Err(CaError::invalid(format!("a certificate has at most {NAMES_MAX} names"), "use a wildcard"));
    }
    let mut all = Vec::new();
    for name in names {
        let name = name?;
        if !all.contains(&name) {
            all.push(name);
        }
    }
    Ok(all)
}

pub(super) fn common_name(name: &str) -> Result<String, CaError> {
    let name = name.trim();
    if name.is_empty() || name.chars().count() > COMMON_NAME_MAX || name.contains(|c: char| c.is_control() || c == '/')
    {
        let hint = format!("use 1 to {COMMON_NAME_MAX} characters, without `/`");
        return Err(CaError::invalid(format!("`{}` cannot be a name in a certificate", name.escape_debug()), hint));
    }
    Ok(name.to_owned())
}

/// A host name or an address in the form that certificates have.
pub fn host_name(given: &str) -> Result<String, CaError> {
    let name = given.trim().trim_end_matches('.').to_ascii_lowercase();
    if let Ok(address) = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        is_plain && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if name.len() <= 253 && !is_number && name.strip_prefix("*.").unwrap_or(&name).split('.').all(is_label) {
        return Ok(name);
    }
    let hint = if name.is_ascii() {
        "write it as in www.lab.example, *.lab.example or 10.0.0.7, without a scheme or a port"
    } else {
        "write an international name in Punycode, as in xn--bcher-kva.example"
    };
    Err(CaError::invalid(format!("`{}` is neither a host name nor an address", given.escape_debug()), hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_are_normalised_or_refused() {
        for (given, name) in [("WWW.Lab.example.", "www.lab.example"), ("[FD00:0::1]", "fd00::1"), ("*.a.b", "*.a.b")] {
            assert_eq!(host_name(given).unwrap(), name);
        }
        for bad in ["", "*", "a.*.b", "a..b", "https://a.b", "a.b:443", "10.0.0.256", "bücher.example", "a b", "-a"] {
            assert!(host_name(bad).is_err(), "{bad}");
        }
    }
}
