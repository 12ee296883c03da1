//! Lists the files by which other programs trust a named CA: those of a hashed folder of OpenSSL and Globus, and those of OpenSSH.

use super::{CaError, CaKey, NamedCa, ssh};
use crate::der;

#[derive(Debug)]
pub struct ExportedFile {
    pub name: String,
    /// `None`: a file of a retired key, which has to be removed.
    pub content: Option<Vec<u8>>,
    /// The file with the certificate that shows whether an existing file of this name belongs to this CA.
    pub identified_by: String,
}

impl NamedCa {
    /// Each file comes after the one that identifies it, and is removed before it.
    pub fn exported_files(&self) -> Result<Vec<ExportedFile>, CaError> {
        let (trust, ssh_keys) = (self.trust(), ssh::public_keys(self)?);
        let known_hosts: Vec<String> = ssh_keys.lines().map(|key| format!("@cert-authority * {key}\n")).collect();
        let named = [
            ("pem", trust.authorities.into_bytes()),
            ("crl", trust.revocations.into_bytes()),
            ("known_hosts", known_hosts.concat().into_bytes()),
            ("ssh_ca.pub", ssh_keys.into_bytes()),
            ("krl", ssh::revocation_list(self)?),
        ];
        let mut files = Vec::from(named.map(|(ending, content)| ExportedFile {
            name: format!("{}.{ending}", self.name()),
            content: Some(content),
            identified_by: format!("{}.pem", self.name()),
        }));
        for key in self.keys() {
            let policy = signing_policy(key)?;
            let mut hashed = [("0", &key.certificate), ("r0", &key.list), ("signing_policy", &policy)];
            if key.is_retired {
                hashed.reverse();
            }
            for hash in key.subject()?.hashes() {
                files.extend(hashed.map(|(ending, text)| ExportedFile {
                    name: format!("{hash}.{ending}"),
                    content: (!key.is_retired).then(|| text.clone().into_bytes()),
                    identified_by: format!("{hash}.0"),
                }));
            }
        }
        Ok(files)
    }

    /// Whether a file has certificates, and only those of this CA.
    pub fn owns(&self, file: &[u8]) -> bool {
        let own = der::from_pem(&self.keys().iter().flat_map(CaKey::certificates).collect::<String>(), "CERTIFICATE");
        let found = der::from_file(file, &["CERTIFICATE"]);
        !found.is_empty() && found.iter().all(|certificate| own.contains(certificate))
    }
}

fn signing_policy(key: &CaKey) -> Result<String, CaError> {
    // Globus compares names as OpenSSL prints them.
    let printed = |line: String| -> String {
        line.bytes()
            .map(|byte| if byte.is_ascii() { char::from(byte).to_string() } else { format!("\\x{byte:02X}") })
            .collect()
    };
    let subject = key.subject()?;
    // An imported CA may have signed other names.
    let namespace = if key.is_imported { String::new() } else { printed(subject.namespace().one_line()) };
    let name = printed(subject.one_line());
    Ok(format!("access_id_CA X509 '{name}'\npos_rights globus CA:sign\ncond_subjects globus '\"{namespace}/*\"'\n"))
}
