//! Tests that inventories are read as Ansible reads them.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::path::Path;

use muster_inventory::{Files, Host, Surroundings, read};

mod ansible;
mod tables;
mod written;

/// Files of a folder.
struct Disk<'a>(&'a Path);

impl Files for Disk<'_> {
    fn read(&self, path: &str) -> Option<Vec<u8>> {
        fs_err::read(self.0.join(path)).ok()
    }

    fn list(&self, folder: &str) -> Option<Vec<String>> {
        let entries = fs_err::read_dir(self.0.join(folder)).ok()?;
        Some(entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
    }
}

/// An empty environment, with the path of the inventory's folder.
#[derive(Debug)]
struct Outside(String);

impl Surroundings for Outside {
    fn folder(&self) -> Result<String, String> {
        Ok(self.0.clone())
    }

    fn environment_variable(&self, _name: &str) -> Result<String, String> {
        Ok(String::new())
    }

    fn decrypt(&self, _text: &str) -> Result<String, String> {
        Err("there is no password".to_owned())
    }
}

fn hosts(folder: &Path, inventory: &str, pattern: &str) -> Result<Vec<Host>, String> {
    read(inventory, &Disk(folder))
        .map_err(|error| error.to_string())?
        .hosts(pattern, std::sync::Arc::new(Outside(folder.display().to_string())))
}
