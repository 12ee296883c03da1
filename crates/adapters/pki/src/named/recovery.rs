//! Learns from a node what was revoked or retired after the backup of a named CA.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use muster_api::certificates::Trust;
use muster_store::Write;

use super::ca::{CA, Completeness};
use super::chain::LIST;
use super::key::parsed;
use super::{CaError, NamedCa, Reason, Revocation, ssh};
use crate::der;

impl NamedCa {
    /// Only ever takes trust away. Lists of X.509 are signed; all else counts only for a CA that was restored.
    pub fn learn(&mut self, reported: &Trust, now: Timestamp) -> Result<(), CaError> {
        self.change(|ca| {
            let before = serde_json::json!(ca.stored);
            let lists = der::from_pem(&reported.revocations, LIST);
            for key in &mut ca.stored.keys {
                let known = key.revoked.len();
                for list in &lists {
                    if !key.add_revocations(list) {
                        key.add_list_from_above(list);
                    }
                }
                if key.revoked.len() > known {
                    key.sign_list(now)?;
                }
            }
            if ca.stored.completeness != Completeness::Complete {
                ca.learn_ssh_revocations(&reported.revocations, now)?;
                ca.learn_keys(&reported.authorities)?;
            }
            let is_changed = serde_json::json!(ca.stored) != before;
            Ok((if is_changed { vec![Write::json(CA, &ca.stored)?] } else { Vec::new() }, ()))
        })
    }

    pub(super) fn learn_lists(&mut self, lists: &str, now: Timestamp) -> Result<(), CaError> {
        self.learn(&Trust { authorities: String::new(), revocations: lists.to_owned() }, now)
    }

    /// Revokes all certificates for SSH with these names, also those that were issued after the backup.
    pub fn revoke_names(&mut self, names: &BTreeSet<String>) -> Result<(), CaError> {
        self.change(|ca| {
            for key in &mut ca.stored.keys {
                key.revoked_names.extend(names.iter().map(|name| (name.clone(), true)));
            }
            Ok((vec![Write::json(CA, &ca.stored)?], ()))
        })
    }

    /// Lets names have certificates again. Returns whether the CA has ever revoked one of them.
    pub fn allow_names(&mut self, is_meant: impl Fn(&str) -> bool) -> Result<bool, CaError> {
        self.change(|ca| {
            let names = ca.stored.keys.iter_mut().flat_map(|key| &mut key.revoked_names);
            let mut is_found = false;
            for (_, is_revoked) in names.filter(|(name, _)| is_meant(name)) {
                (*is_revoked, is_found) = (false, true);
            }
            Ok((if is_found { vec![Write::json(CA, &ca.stored)?] } else { Vec::new() }, is_found))
        })
    }

    fn learn_ssh_revocations(&mut self, encoded: &str, now: Timestamp) -> Result<(), CaError> {
        let list = STANDARD.decode(encoded).unwrap_or_default();
        for key in &mut self.stored.keys {
            for serial in ssh::revoked_serials(&list, &ssh::public_key(key)?) {
                let revocation = Revocation { at: now, reason: Reason::Unspecified, not_after: None, is_ssh: true };
                key.revoked.entry(serial).or_insert(revocation);
            }
            for name in ssh::revoked_names(&list, &ssh::public_key(key)?) {
                key.revoked_names.entry(name).or_insert(true);
            }
        }
        Ok(())
    }

    /// A node that has a key, but not those before it, has seen their retirement.
    fn learn_keys(&mut self, authorities: &str) -> Result<(), CaError> {
        let key_of = |pem: &str| parsed(pem, |ca| ca.public_key().raw.to_vec());
        let of_ssh = authorities.lines().filter_map(|line| line.strip_prefix("ssh-ed25519 ")?.split(' ').next());
        let mut reported: Vec<Vec<u8>> = of_ssh.filter_map(|key| STANDARD.decode(key).ok()).collect();
        reported.extend(der::pem_blocks(authorities, "CERTIFICATE").into_iter().filter_map(key_of));

        let mut oldest = None;
        for (position, key) in self.stored.keys.iter().enumerate() {
            let own: Vec<Vec<u8>> = key.certificates().filter_map(key_of).chain([ssh::public_key(key)?]).collect();
            if reported.extract_if(.., |found| own.contains(found)).count() > 0 {
                oldest.get_or_insert(position);
            }
        }
        self.stored.keys[..oldest.unwrap_or(0)].iter_mut().for_each(|key| key.is_retired = true);
        if !reported.is_empty() {
            self.stored.completeness = Completeness::Superseded;
        }
        Ok(())
    }
}
