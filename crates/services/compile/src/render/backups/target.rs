//! Derives the repository of each group, with its password and keys, from the user's password. So that password alone opens
//! everything after the loss of the state.

use std::collections::BTreeMap;

use muster_backup::{Access, BackupSection, ChosenBackup, Repository, Served, Server, Settings, Target};
use muster_pki::{derived_secret, derived_ssh_key, ssh_public_key, stretched_password};
use muster_types::{GroupName, NodeName, Redacted};
use parking_lot::Mutex;

use crate::{Compiled, KeptDefaults};

/// How many former passwords of the user may still have a key in a repository.
const FORMER_PASSWORDS_MAX: usize = 3;

/// The results of `stretched_password`, which takes its time.
#[derive(Debug, Default)]
pub(crate) struct StretchedPasswords(Mutex<Vec<(Redacted<String>, Redacted<String>)>>);

/// The section `backup` of a file, with its secrets.
pub struct BackupTarget<'a> {
    pub settings: Settings,
    file: &'a Compiled,
}

impl Compiled {
    pub fn backup_target(&self) -> Option<BackupTarget<'_>> {
        Some(BackupTarget { settings: self.spec.section::<BackupSection>().0?, file: self })
    }
}

impl BackupTarget<'_> {
    /// The node that stores the backups.
    pub fn keeper(&self) -> Option<&NodeName> {
        if let Target::Node { node, .. } = &self.settings.target { Some(node) } else { None }
    }

    pub fn user_password(&self) -> Redacted<String> {
        self.secret(&self.settings.password)
    }

    /// Those of the user and of the group's nodes.
    pub fn former_passwords(&self, group: &GroupName) -> Vec<Redacted<String>> {
        let current = self.user_password();
        let former = self.file.secrets.former_values(&self.settings.password).filter(|former| **former != current);
        let with_derived = |former: &Redacted<String>| [former.clone(), self.password_from(former, group)];
        former.take(FORMER_PASSWORDS_MAX).flat_map(with_derived).collect()
    }

    /// The kept defaults with which these backups of a group were made, and which the cluster does not have.
    pub fn missing_defaults(&self, group: &GroupName, backups: &[&ChosenBackup]) -> KeptDefaults {
        let mut values = KeptDefaults::new();
        for backup in backups {
            let paths = backups.iter().flat_map(|backup| &backup.paths);
            values.extend(backup.kept_defaults.clone().unwrap_or_else(|| self.file.former_defaults.of_backups(paths)));
        }

        // A node that somebody has broken into must not set values of other recipes, or have templates rendered.
        let recipes = self.file.spec.group(group).map_or(&[][..], |group| &group.recipes);
        let is_own = |key: &str| recipes.iter().any(|recipe| key.split('/').next() == Some(&recipe.value.name));
        values.retain(|key, value| {
            is_own(key) && !muster_doc::read::is_template(value) && !self.file.kept_defaults.contains_key(key)
        });
        values
    }

    /// Whether Muster generates this secret of a recipe.
    pub fn generates(&self, name: &str) -> bool {
        self.file.wanted_secrets.contains_key(name) && self.file.spec.secrets.iter().all(|it| it.name.value != name)
    }

    /// The groups that have a repository.
    pub fn groups(&self) -> impl Iterator<Item = &GroupName> {
        self.file.groups.iter().filter(|(_, group)| !group.for_owner.backups.covered.is_empty()).map(|(name, _)| name)
    }

    /// As the group's nodes see it. `address`: that of the keeper.
    pub fn repository(&self, group: &GroupName, address: Option<String>) -> Repository {
        let below = |path: &str| format!("{path}/{}/{group}", self.file.spec.name.value);
        let access = match self.settings.target.clone() {
            Target::Folder { path } => Access::Folder { path: below(&path) },
            Target::Sftp { user, host, port, path, key, host_key } => {
                let key = key.map_or_else(|| self.ssh_key("sftp"), |name| self.secret(&name));
                Access::Sftp { user, host, port, path: below(&path), public_key: public_key(&key), key, host_key }
            }
            Target::S3 { server, path, region, access_key, secret_key } => Access::S3 {
                url: below(&format!("{server}{path}")),
                region,
                access_key: self.secret(&access_key),
                secret_key: self.secret(&secret_key),
            },
            Target::Node { .. } => {
                Access::Node { address, key: self.key_of(group), host_key: public_key(&self.ssh_key("server")) }
            }
        };
        let password = self.password_from(&self.user_password(), group);
        Repository { group: group.to_string(), place: below(&self.settings.target.to_string()), password, access }
    }

    /// `None` unless this node is the keeper.
    pub fn server(&self, node: &NodeName) -> Option<Server> {
        let Target::Node { path, .. } = &self.settings.target else { return None };
        let folder = format!("{path}/{}", self.file.spec.name.value);
        let served = |group| Served {
            repository: Repository {
                access: Access::Folder { path: format!("{folder}/{group}") },
                ..self.repository(group, None)
            },
            public_key: public_key(&self.key_of(group)),
        };
        (self.keeper() == Some(node)).then(|| Server {
            repositories: self.groups().map(served).collect(),
            host_key: self.ssh_key("server"),
            folder: folder.clone(),
        })
    }

    /// The values of a recipe's secrets, by their full names.
    pub(super) fn secrets(&self, names: impl IntoIterator<Item = String>) -> BTreeMap<String, Redacted<String>> {
        let is_used = |name: &String| self.file.wanted_secrets.contains_key(name);
        names.into_iter().filter(is_used).map(|name| (name.clone(), self.secret(&name))).collect()
    }

    fn secret(&self, name: &str) -> Redacted<String> {
        self.file.secrets.get(name).cloned().unwrap_or_else(|| Redacted::new(format!("<secret {name}>")))
    }

    fn key_of(&self, group: &GroupName) -> Redacted<String> {
        self.ssh_key(&format!("group {group}"))
    }

    fn ssh_key(&self, purpose: &str) -> Redacted<String> {
        self.derive(&self.user_password(), |root| derived_ssh_key(root, purpose).unwrap_or_default())
    }

    fn password_from(&self, password: &Redacted<String>, group: &GroupName) -> Redacted<String> {
        self.derive(password, |root| derived_secret(root, &format!("repository {group}")))
    }

    /// Also hides the result from now on. A placeholder stays one.
    fn derive(&self, password: &Redacted<String>, from_root: impl FnOnce(&str) -> String) -> Redacted<String> {
        if password.expose().starts_with("<secret ") {
            return password.clone();
        }
        let mut known = self.file.stretched_passwords.0.lock();
        let position = known.iter().position(|(other, _)| other == password).unwrap_or_else(|| {
            let salt = format!("muster backup {}", self.file.spec.name.value);
            known.push((password.clone(), Redacted::new(stretched_password(password.expose(), &salt))));
            known.len() - 1
        });
        let derived = Redacted::new(from_root(known[position].1.expose()));
        if let Some(secrets) = &self.file.derived {
            secrets.hide(&derived);
        }
        derived
    }
}

fn public_key(private: &Redacted<String>) -> String {
    ssh_public_key(private.expose()).unwrap_or_else(|| "the public key, which `muster up` prints".to_owned())
}
