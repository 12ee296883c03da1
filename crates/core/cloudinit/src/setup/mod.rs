//! Writes the shell scripts with which builders of images install software, and keep units from starting too early.
//! A builder has no agent. The agent of a machine starts its records from what the scripts have left.

mod texts;

use sha2::{Digest as _, Sha256};

pub use texts::{assign, slug, unless_done};

use crate::{Step, StepKind};

const HOLD_FILE: &str = "muster-configured.conf";
const UNITS_DONE: &str = "/var/lib/muster-units";
const SETUP_DONE: &str = "/var/lib/muster-setup";

/// A script that installs the software of a step.
pub struct Setup {
    /// Such as `pip-opt-app`.
    pub name: String,
    /// The same script without the listing of an archive's files.
    pub(crate) without_listing: String,
    pub for_image: String,
}

/// A drop-in that keeps a unit from starting until a file exists.
pub struct Hold {
    pub path: String,
    pub content: String,
    /// While this file exists, the drop-in has no effect.
    pub release: String,
}

impl Setup {
    pub fn of(step: &Step) -> Option<Self> {
        let mut listing = "";
        let (name, commands) = if let StepKind::Archive(it) = &step.kind {
            listing = " --verbose --show-transformed-names --quoting-style=literal > $record.files";
            (
                format!("archives-{}", slug(&it.folder).replace('\\', "_5c")),
                texts::archive(&it.folder, it.url.expose(), &it.sha256, it.strip),
            )
        } else if let StepKind::Pip(it) = &step.kind {
            // An image lacks the inputs and the accounts, and the script does not quote the folder.
            let is_plain = it.folder.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
            if !is_plain || it.owner.is_some() || it.inputs.iter().flatten().next().is_some() {
                return None;
            }
            (format!("pip-{}", slug(&it.folder)), texts::pip(&it.folder, &it.requirements))
        } else if let StepKind::Repository(it) = &step.kind {
            (format!("repositories-{}", it.name), texts::repository(&it.name, &it.source, &it.key, &it.packages))
        } else {
            return None;
        };
        let without_listing = unless_done(&name, &commands);
        let for_image = if listing.is_empty() {
            without_listing.clone()
        } else {
            unless_done(&name, &format!("mkdir -p {SETUP_DONE}\n{commands}{listing}"))
        };
        Some(Self { name, without_listing, for_image })
    }

    /// The file in which the script has left its checksum.
    pub fn record_path(&self) -> String {
        format!("{SETUP_DONE}/{}", self.name)
    }

    /// The file with the paths that the builder of an image has unpacked, one in each line.
    pub fn listing_path(&self) -> String {
        format!("{}.files", self.record_path())
    }

    /// Whether that checksum is of this very script.
    pub fn has_written(&self, record: &str) -> bool {
        let texts = [&self.without_listing, &self.for_image];
        texts.iter().any(|text| record.starts_with(&hex::encode(Sha256::digest(text))))
    }
}

impl Hold {
    pub fn of(unit: &str) -> Self {
        let release = format!("{UNITS_DONE}/{}", unit.strip_suffix(".service").unwrap_or(unit));
        let content = format!("[Unit]\nConditionPathExists={release}\n");
        Self { path: format!("/etc/systemd/system/{unit}.d/{HOLD_FILE}"), content, release }
    }
}
