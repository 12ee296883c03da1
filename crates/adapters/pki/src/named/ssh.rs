//! Writes certificates and revocation lists of OpenSSH (its PROTOCOL.certkeys and PROTOCOL.krl).

use aws_lc_rs::signature::KeyPair as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;

use super::{CaError, CaKey, NamedCa, Request};
use crate::Validity;
use crate::issuer::new_serial;
use crate::secret_keys::{SSH_TYPE, first_string, strings};

const USER: u32 = 1;
const HOST: u32 = 2;
/// What `ssh-keygen` allows people by default, in the required order.
const PERMISSIONS: [&str; 5] =
    ["permit-X11-forwarding", "permit-agent-forwarding", "permit-port-forwarding", "permit-pty", "permit-user-rc"];
const LIST_START: &[u8] = b"SSHKRL\n\0\0\0\0\x01";
const CERTIFICATES_SECTION: u8 = 1;
const KEYS_SECTION: u8 = 2;
const SIGNATURE_SECTION: u8 = 4;
const SERIALS_SECTION: u8 = 0x20;
const NAMES_SECTION: u8 = 0x23;

pub(super) fn public_key(key: &CaKey) -> Result<Vec<u8>, CaError> {
    Ok(strings(&[SSH_TYPE, key.ssh_key()?.public_key().as_ref()]))
}

/// As `ssh-keygen -l` prints it, of a key in base64.
pub fn ssh_fingerprint(key: &str) -> Option<String> {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &STANDARD.decode(key).ok()?);
    Some(format!("SHA256:{}", STANDARD.encode(digest).trim_end_matches('=')))
}

/// A line for each trusted key.
pub(super) fn public_keys(ca: &NamedCa) -> Result<String, CaError> {
    ca.trusted().map(|key| Ok(format!("ssh-ed25519 {} {}\n", STANDARD.encode(public_key(key)?), ca.name()))).collect()
}

pub(super) fn certificate(
    signer: &CaKey,
    request: &Request,
    key: &[u8],
    (serial, validity): ([u8; 8], Validity),
) -> Result<String, CaError> {
    let key_type = first_string(key).unwrap_or_default();
    let name = String::from_utf8_lossy(key_type);
    let certificate_type = format!("{}-cert-v01@openssh.com", name.trim_end_matches("@openssh.com"));
    // A certificate without principals would be valid for every account.
    let principals = if request.names.is_empty() { std::slice::from_ref(&request.name) } else { &request.names[..] };
    let principals: Vec<&[u8]> = principals.iter().map(String::as_bytes).collect();
    let permissions = PERMISSIONS.iter().filter(|_| !request.is_host);
    let permissions: Vec<&[u8]> = permissions.flat_map(|name| [name.as_bytes(), &[]]).collect();
    let seconds = |time: Timestamp| time.as_second().max(0).to_be_bytes();
    let mut bytes = strings(&[certificate_type.as_bytes(), &new_serial::<32>()?]);
    bytes.extend(key.iter().skip(4 + key_type.len()));
    bytes.extend(serial);
    bytes.extend(if request.is_host { HOST } else { USER }.to_be_bytes());
    bytes.extend(strings(&[request.name.as_bytes(), &strings(&principals)]));
    bytes.extend([seconds(validity.not_before), seconds(validity.not_after)].concat());
    bytes.extend(strings(&[b"", &strings(&permissions), b"", &public_key(signer)?]));
    let signature = signer.ssh_key()?.sign(&bytes);
    bytes.extend(strings(&[&strings(&[SSH_TYPE, signature.as_ref()])]));
    Ok(format!("{certificate_type} {} {}\n", STANDARD.encode(bytes), request.name))
}

/// Also valid without entries: sshd refuses all keys if the file is missing.
pub(super) fn revocation_list(ca: &NamedCa) -> Result<Vec<u8>, CaError> {
    // Version, date and flags are zero, so that the list changes only with its entries.
    let mut list = [LIST_START, &[0; 24], &strings(&[b"", ca.name().as_bytes()])].concat();
    for key in ca.trusted() {
        let revoked = key.revoked.iter().filter(|(_, revocation)| revocation.is_ssh);
        let serials: Vec<u8> = revoked.filter_map(|(serial, _)| hex::decode(serial).ok()).flatten().collect();
        let names = key.revoked_names.keys().filter(|name| key.has_revoked_name(name));
        let names = strings(&names.map(String::as_bytes).collect::<Vec<_>>());
        for (kind, entries) in
            [(SERIALS_SECTION, serials), (NAMES_SECTION, names)].into_iter().filter(|it| !it.1.is_empty())
        {
            let section = [strings(&[&public_key(key)?, b""]), vec![kind], strings(&[&entries])].concat();
            list.push(CERTIFICATES_SECTION);
            list.extend(strings(&[&section]));
        }
    }
    Ok(list)
}

/// The serial numbers in a list that `revocation_list` has written, for one key of the CA.
pub(super) fn revoked_serials(list: &[u8], ca_key: &[u8]) -> Vec<String> {
    entries(list, ca_key, SERIALS_SECTION).chunks(8).map(crate::certificate::serial_text).collect()
}

pub(super) fn revoked_names(list: &[u8], ca_key: &[u8]) -> Vec<String> {
    let starts = std::iter::successors(Some(entries(list, ca_key, NAMES_SECTION)), |rest| after_string(rest));
    starts.filter_map(first_string).map(|name| String::from_utf8_lossy(name).into_owned()).collect()
}

fn entries<'l>(list: &'l [u8], ca_key: &[u8], kind: u8) -> &'l [u8] {
    let start = [strings(&[ca_key, b""]), vec![kind]].concat();
    sections(list).find_map(|(_, section)| first_string(section.strip_prefix(start.as_slice())?)).unwrap_or_default()
}

/// Adds to a binary list the entries of another file for `RevokedKeys`, which is such a list, or has a key on each line.
pub fn joined_revocation_lists(mut list: Vec<u8>, other: &[u8]) -> Vec<u8> {
    let mut add = |kind: u8, section: &[u8]| {
        list.push(kind);
        list.extend(strings(&[section]));
    };
    if other.starts_with(LIST_START) {
        // A signature would not match the result, and sshd does not need it.
        sections(other).take_while(|(kind, _)| *kind != SIGNATURE_SECTION).for_each(|(kind, it)| add(kind, it));
        return list;
    }
    for line in String::from_utf8_lossy(other).lines() {
        let line = line.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
        // sshd compares only the key of a certificate in such a file.
        let certified = ssh_key::Certificate::from_openssh(&line).ok();
        let certified = certified.and_then(|it| ssh_key::PublicKey::from(it.public_key().clone()).to_bytes().ok());
        if let Some(key) = certified.or_else(|| STANDARD.decode(line.split_once(' ')?.1).ok())
            && !line.starts_with('#')
        {
            add(KEYS_SECTION, &strings(&[&key]));
        }
    }
    list
}

fn after_string(bytes: &[u8]) -> Option<&[u8]> {
    bytes.get(4 + first_string(bytes)?.len()..)
}

fn sections(list: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let mut rest = list.get(LIST_START.len() + 24..).and_then(after_string).and_then(after_string);
    std::iter::from_fn(move || {
        let (kind, section) = rest?.split_first()?;
        rest = after_string(section);
        Some((*kind, first_string(section)?))
    })
}
