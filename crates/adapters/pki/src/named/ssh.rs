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
const SERIALS_SECTION: u8 = 0x20;

pub(super) fn public_key(key: &CaKey) -> Result<Vec<u8>, CaError> {
    Ok(strings(&[SSH_TYPE, key.ssh_key()?.public_key().as_ref()]))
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
        if !serials.is_empty() {
            let section = [strings(&[&public_key(key)?, b""]), vec![SERIALS_SECTION], strings(&[&serials])].concat();
            list.push(CERTIFICATES_SECTION);
            list.extend(strings(&[&section]));
        }
    }
    Ok(list)
}
