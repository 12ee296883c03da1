//! Declares a whole file, or text that is appended to one.

use std::fmt;

use sha2::{Digest as _, Sha256};

use super::owner::Owner;
use super::unit::defined_unit;
use crate::access::{Entry, lines_of};
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

/// A script in this folder runs when it leaves the document.
const REMOVAL_SCRIPTS: &str = "/etc/muster/on-remove/";
/// The group that stores a volume has the file `NAME.exports` with this prefix, even without clients.
const VOLUME_EXPORTS: &str = "/etc/exports.d/muster-";
/// The number of the lowest bits of a mode, which are those of other accounts.
const OTHERS_BITS: u32 = 3;
const OWNER_EXECUTES: u32 = 0o100;

#[derive(Clone, PartialEq, Eq)]
pub struct FileStep {
    /// Absolute.
    pub path: String,
    pub content: Vec<u8>,
    pub append: bool,
    /// Whether it is written only if it is missing. What exists is left alone, also its mode and owner.
    pub is_once: bool,
    /// Permission bits; `None` means 0644, or unchanged for a file that is appended to or that an existing host has.
    pub mode: Option<u32>,
    /// The mode that a file with a secret gets if it has no `mode`; see [`FileStep::mode_if_private`].
    pub private_mode: Option<u32>,
    /// `None` means root, or unchanged in the same cases and for a private file.
    pub owner: Option<Owner>,
    pub followed: Followed,
}

/// Whether a later step of the document writes to the same file, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Followed {
    No,
    ByAppend,
    ByWrite,
}

impl fmt::Debug for FileStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("FileStep");
        fields
            .field("path", &self.path)
            .field("content", &String::from_utf8_lossy(&self.content))
            .field("append", &self.append)
            .field("mode", &self.mode.map(|mode| format!("{mode:04o}")));
        if self.is_once {
            fields.field("is_once", &true);
        }
        if let Some(mode) = self.private_mode {
            fields.field("private_mode", &format!("{mode:04o}"));
        }
        fields.field("owner", &self.owner).field("followed", &self.followed).finish()
    }
}

impl FileStep {
    /// The key of `write_files` by which the compiler says that `permissions` is the `private_mode`.
    pub const PRIVATE_KEY: &str = "has_secret";

    /// The key for `is_once`, and the value of the item of such a file.
    pub const ONCE: &str = "once";

    /// A whole file with the default mode and owner.
    pub fn plain(path: String, content: impl Into<Vec<u8>>) -> Self {
        let content = content.into();
        Self {
            path,
            content,
            append: false,
            is_once: false,
            mode: None,
            private_mode: None,
            owner: None,
            followed: Followed::No,
        }
    }

    /// Whether it decides the whole file, as a copy with the same content, mode and owner would.
    pub fn is_plain_and_whole(&self) -> bool {
        !self.append && !self.is_once && self.private_mode.is_none() && self.followed != Followed::ByWrite
    }

    /// The mode that it has on a node without such a file. `None` means the default.
    pub fn new_mode(&self) -> Option<u32> {
        self.mode.or(self.private_mode)
    }

    /// The mode of a private file that replaces a file with the mode `found`. Unless the step names an owner, the file
    /// keeps its owner and its group, and they keep their access to a file that was private already.
    pub fn mode_if_private(&self, found: Option<u32>) -> Option<u32> {
        let private = self.private_mode?;
        let kept = found.filter(|found| self.owner.is_none() && found.trailing_zeros() >= OTHERS_BITS);
        Some(kept.map_or(private, |kept| kept | (private & OWNER_EXECUTES)))
    }

    /// The systemd unit or template that this file defines.
    pub fn unit(&self) -> Option<String> {
        defined_unit(&self.path).filter(|_| !self.append).map(str::to_owned)
    }

    /// The volume whose exports it lists.
    pub fn volume(&self) -> Option<&str> {
        self.path.strip_prefix(VOLUME_EXPORTS)?.strip_suffix(".exports")
    }
}

impl Declared for FileStep {
    /// Leaves out whether later steps write to the same file: that does not change what this step does.
    fn hash(&self) -> StepHash {
        if self.is_once {
            return Fingerprint::new("file once").text("path", &self.path).finish();
        }
        let mode = self.mode.map(|mode| format!("{mode:o}"));
        let print = Fingerprint::new("file")
            .text("path", &self.path)
            .bytes("content", &self.content)
            .flag("append", self.append)
            .optional("mode", mode.as_deref())
            .flag("owned", self.owner.is_some());
        let Owner { user, group } = self.owner.clone().unwrap_or(Owner { user: None, group: None });
        let print = print.optional("user", user.as_deref()).optional("group", group.as_deref());
        match self.private_mode {
            Some(mode) => print.number("private", mode).finish(),
            None => print.finish(),
        }
    }

    fn items(&self, _: &Step) -> Items {
        let path = self.path.clone();
        let content = if self.append {
            Item::Addition { path: path.clone(), sha256: hex::encode(Sha256::digest(&self.content)) }
        } else {
            Item::File(path.clone())
        };
        let content = (content, self.is_once.then(|| Self::ONCE.to_owned()));
        let mut items = Vec::new();
        items.extend(self.new_mode().map(|_| Item::Mode(path.clone())));
        let Owner { user, group } = self.owner.clone().unwrap_or(Owner { user: None, group: None });
        items.push(Item::Owner { path: path.clone(), user, group });
        items.extend(self.unit().map(Item::Unit));
        items.extend(self.volume().map(|name| Item::Volume(name.to_owned())));

        let script = path.strip_prefix(REMOVAL_SCRIPTS).map(|name| {
            (Item::Reload(format!("on_remove[{name}]")), Some(String::from_utf8_lossy(&self.content).into_owned()))
        });
        [content].into_iter().chain(items.into_iter().map(|item| (item, None))).chain(script).collect()
    }

    fn access(&self) -> Vec<Entry> {
        lines_of(self).into_iter().filter_map(|(_, entry)| entry).collect()
    }

    fn purpose(&self) -> Purpose {
        Purpose::File
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
