//! Lists the files by which other programs trust a named CA: those of a hashed folder of OpenSSL and Globus, and those of OpenSSH.

use super::chain::is_newer_list;
use super::key::parsed;
use super::{CaError, CaKey, NamedCa, ssh};
use crate::der;
use crate::subject::Subject;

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
    /// `read` returns a file that the folder has already.
    pub fn exported_files(&self, read: impl Fn(&str) -> Option<Vec<u8>>) -> Result<Vec<ExportedFile>, CaError> {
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
            // Other CAs in the folder may need those above a retired key.
            let above = key.chain.iter().filter(|_| !key.is_retired).map(|ca| (ca, key.list_of(ca)));
            for (certificate, list) in [(&key.certificate, Some(&key.list))].into_iter().chain(above) {
                let Some(subject) = parsed(certificate, |ca| Subject(ca.subject().as_raw().to_vec())) else { continue };
                let policy = signing_policy(&subject, key);
                for hash in subject.hashes() {
                    // OpenSSL tries the numbers in turn if CAs have the same name.
                    let is_taken = |number: &u32| {
                        let name = format!("{hash}.{number}");
                        files.iter().any(|file| file.name == name) || read(&name).is_some_and(|it| !self.owns(&it))
                    };
                    let number = (0..u32::MAX).find(|number| !is_taken(number)).unwrap_or_default();
                    let is_followed = read(&format!("{hash}.{}", number + 1)).is_some();
                    let mut hashed = vec![(number.to_string(), certificate)];
                    hashed.extend(list.map(|list| (format!("r{number}"), list)));
                    hashed.extend((number == 0).then(|| ("signing_policy".to_owned(), &policy)));
                    if key.is_retired {
                        hashed.reverse();
                    }
                    for (ending, text) in hashed {
                        let content = match () {
                            () if *certificate != key.certificate => {
                                Some(of_ca_above(text, read(&format!("{hash}.{ending}"))))
                            }
                            () if !key.is_retired => Some(text.clone().into_bytes()),
                            // It stops at the first missing number, so the next CA fills the gap.
                            () if is_followed && ending == "signing_policy" => continue,
                            () => read(&format!("{hash}.{}{}", ending.trim_end_matches(char::is_numeric), number + 1)),
                        };
                        let identified_by = format!("{hash}.{number}");
                        files.push(ExportedFile { name: format!("{hash}.{ending}"), content, identified_by });
                    }
                }
            }
        }
        Ok(files)
    }

    /// Whether a file has certificates, and only those of this CA.
    pub fn owns(&self, file: &[u8]) -> bool {
        // By their keys, since certificates can be renewed.
        let key_of = |pem: &str| parsed(pem, |ca| ca.public_key().raw.to_vec());
        let own: Vec<_> = self.keys().iter().flat_map(CaKey::certificates).map(key_of).collect();
        let found = der::from_file(file, &["CERTIFICATE"]);
        !found.is_empty() && found.iter().all(|found| own.contains(&key_of(&der::to_pem("CERTIFICATE", found))))
    }
}

/// Others may have written the files of a CA above, so a policy stays, and so does a later certificate or list.
fn of_ca_above(own: &str, existing: Option<Vec<u8>>) -> Vec<u8> {
    let end = |pem: &str| parsed(pem, |ca| ca.validity().not_after.timestamp());
    let stays = |existing: &Vec<u8>| {
        let existing = der::text_of(existing);
        !own.starts_with("-----BEGIN") || is_newer_list(&existing, own) || end(&existing) > end(own)
    };
    existing.filter(stays).unwrap_or_else(|| own.into())
}

fn signing_policy(subject: &Subject, key: &CaKey) -> String {
    // Globus compares names as OpenSSL prints them.
    let printed = |line: String| -> String {
        line.bytes()
            .map(|byte| if byte.is_ascii() { char::from(byte).to_string() } else { format!("\\x{byte:02X}") })
            .collect()
    };
    // An imported CA may have signed other names.
    let namespace = if key.is_imported { String::new() } else { printed(subject.namespace().one_line()) };
    let name = printed(subject.one_line());
    format!("access_id_CA X509 '{name}'\npos_rights globus CA:sign\ncond_subjects globus '\"{namespace}/*\"'\n")
}
