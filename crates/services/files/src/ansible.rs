//! Gives an inventory what it needs from the user's machine: the environment, and Ansible for what is encrypted.

use std::collections::BTreeMap;
use std::path::PathBuf;

use muster_compile::files::InventoryMachine;
use muster_inventory::{Host, Surroundings};
use muster_types::text::{self, NotText};
use parking_lot::Mutex;

use super::local_commands::{output, output_up_to};

#[derive(Debug)]
pub(crate) struct UserMachine {
    /// Of the inventory. `None` for a copy, which must not see the environment of a controller.
    path: Option<PathBuf>,
    decrypted: Mutex<BTreeMap<String, Result<String, String>>>,
}

impl UserMachine {
    pub(crate) fn new(path: Option<PathBuf>) -> Self {
        Self { path, decrypted: Mutex::default() }
    }

    fn path(&self) -> Result<PathBuf, String> {
        let path = self
            .path
            .as_ref()
            .ok_or("that works only on your own machine, where `muster validate` shows why it has failed")?;
        std::path::absolute(path).map_err(|error| error.to_string())
    }
}

impl InventoryMachine for UserMachine {
    /// Ansible reads only the first of its configuration files that exists.
    fn report_defaults(&self, hosts: &mut [Host]) -> Result<(), NotText> {
        if self.path.is_none() {
            return Ok(());
        }
        let environment = |name: &str| std::env::var(name).ok();
        let own = environment("HOME").map(|home| home + "/.ansible.cfg");
        let places = [
            environment("ANSIBLE_CONFIG"),
            Some("ansible.cfg".to_owned()),
            own,
            Some("/etc/ansible/ansible.cfg".to_owned()),
        ];
        let found = places.into_iter().flatten().find_map(|path| Some((fs_err::read(&path).ok()?, path)));
        let config = found.map(|(bytes, path)| text::decode(&path, &bytes)).transpose()?.unwrap_or_default();
        for host in hosts {
            host.report_defaults(&config, &environment);
        }
        Ok(())
    }

    /// Ansible runs no inventory scripts or plug-ins for it.
    fn listing(&self) -> Result<String, String> {
        let inventory = format!("--inventory={}", self.path()?.display());
        let settings = [
            "env",
            "ANSIBLE_INVENTORY_ENABLED=yaml,ini",
            "ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED=true",
            "ANSIBLE_ASK_VAULT_PASS=false",
        ];
        let words = [&settings[..], &["ansible-inventory", &inventory, "--list"]].concat();
        output_up_to(&words, None, muster_doc::TEXT_BYTES_MAX as u64)
            .map_err(|reason| format!("`ansible-inventory`: {reason}"))
    }
}

impl Surroundings for UserMachine {
    fn folder(&self) -> Result<String, String> {
        let path = self.path()?;
        Ok(path.parent().filter(|_| !path.is_dir()).unwrap_or(&path).display().to_string())
    }

    fn environment_variable(&self, name: &str) -> Result<String, String> {
        self.path().map(|_| std::env::var(name).unwrap_or_default())
    }

    fn decrypt(&self, text: &str) -> Result<String, String> {
        let decrypt = || {
            self.path()?;
            let file = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
            fs_err::write(file.path(), text).map_err(|error| error.to_string())?;
            output(&["ansible-vault", "decrypt", "--output=-", &file.path().to_string_lossy()], None)
        };
        let found = self.decrypted.lock().entry(text.to_owned()).or_insert_with(decrypt).clone();
        found.map_err(|reason| format!("it is encrypted, and `ansible-vault` is needed with its password: {reason}"))
    }
}
