//! Declares a path that is filled from a pinned source: one file, the content of an archive, or the files of a commit.

use std::time::Duration;

use muster_doc::Tree;
use muster_doc::codes;
use muster_types::ByteSize;
use muster_types::Redacted;

use super::source::{Pin, Source};
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::{Fields, present};
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::owner::Owner;
use crate::kinds::{Declared, Execution, Listed, Output, Position, Purpose, Watcher};
use crate::read::list::ListEntry;
use crate::step::{Class, Step, StepHash};

const UNPACKED_BYTES_MAX: ByteSize = ByteSize(8 << 30);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Download {
    pub path: String,
    pub source: Source,
    pub form: DownloadForm,
    /// Of all its files.
    pub owner: Option<Owner>,
    pub timeout: Option<Duration>,
    /// The files below the path that other steps write or delete. These steps take precedence. A path with a slash at
    /// its end stands for the files of that copied tree.
    pub overridden: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DownloadForm {
    File {
        mode: u32,
    },
    /// `strip`: the number of leading folders that are removed from each path.
    Archive {
        strip: u16,
        bytes_max: ByteSize,
    },
    Commit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkout(pub Download);

impl Download {
    /// What a plan says before the first download to a path that has content.
    pub const OVERWRITES: &str =
        "the host has files there, and those of the same names are replaced; the former ones are saved";

    /// The kind of the item of a single file.
    pub const FILE: &str = "download";
    /// The kind of the item of a checkout.
    pub const COMMIT: &str = "git";

    pub fn item(&self) -> Item {
        let kind = match self.form {
            DownloadForm::File { .. } => Self::FILE,
            DownloadForm::Archive { .. } => "archive",
            DownloadForm::Commit => Self::COMMIT,
        };
        Item::Software { kind: kind.to_owned(), folder: self.path.clone() }
    }

    fn new(fields: &mut Fields, entry: &ListEntry<'_>, source: Source, form: DownloadForm) -> Option<Self> {
        let path = entry.path_without_rights(fields)?;
        Some(Self { path, source, form, owner: entry.owner(fields), timeout: entry.timeout, overridden: Vec::new() })
    }
}

impl Declared for Download {
    /// Leaves out the URL, since every mirror has the same content.
    fn hash(&self) -> StepHash {
        let print = Fingerprint::new("download")
            .text("path", &self.path)
            .text("pin", self.source.digits())
            .optional("owner", self.owner.as_ref().map(Owner::to_string).as_deref());
        match self.form {
            DownloadForm::File { mode } => print.number("mode", mode).finish(),
            DownloadForm::Archive { strip, .. } => print.number("strip", strip).finish(),
            DownloadForm::Commit => print.finish(),
        }
    }

    fn items(&self, _: &Step) -> Items {
        vec![(self.item(), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Software
    }

    fn execution(&self) -> Execution {
        Execution::Script(self.timeout)
    }
}

impl Listed for Download {
    const KEYS: &[&str] = &["url", "sha256", "unpack", "mode", "owner", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let form = match present(entry.tree, "unpack") {
            Some(options) if options.as_map().is_some() || fields.flag(entry.tree, "unpack", false) => {
                archive(fields, options)?
            }
            _ => DownloadForm::File { mode: entry.mode(fields).unwrap_or(0o644) },
        };
        let source = Source::read(fields, &entry)?;
        Self::new(fields, &entry, source, form)
    }

    fn position(&self) -> Position {
        Position::InList
    }

    fn output(&self) -> Option<Output<'_>> {
        Some(Output::Software(&self.path))
    }

    fn source(&self) -> Option<Source> {
        Some(self.source.clone())
    }

    fn link(&mut self, earlier: &Earlier) {
        self.overridden = earlier.files_in(&self.path);
    }

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}

impl Declared for Checkout {
    fn hash(&self) -> StepHash {
        self.0.hash()
    }

    fn items(&self, step: &Step) -> Items {
        self.0.items(step)
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Software
    }

    fn execution(&self) -> Execution {
        self.0.execution()
    }
}

impl Listed for Checkout {
    const KEYS: &[&str] = &["git", "commit", "mode", "owner", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let source = Source::read_commit(fields, &entry)?;
        Download::new(fields, &entry, source, DownloadForm::Commit).map(Self)
    }

    fn position(&self) -> Position {
        Position::InList
    }

    fn output(&self) -> Option<Output<'_>> {
        self.0.output()
    }

    fn source(&self) -> Option<Source> {
        self.0.source()
    }

    fn link(&mut self, earlier: &Earlier) {
        self.0.link(earlier);
    }

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}

fn archive(fields: &mut Fields, options: &Tree) -> Option<DownloadForm> {
    fields.closed_keys(options.as_map().unwrap_or_default(), "`unpack`", &["strip", "limit"]);
    let strip = present(options, "strip").map_or(Some(0), |strip| fields.number(strip, "`strip`"))?;
    let limit = fields.optional_text(options, "limit").map_or(Ok(UNPACKED_BYTES_MAX), |text| text.parse());
    if limit.is_err() {
        fields.unsuitable(
            options,
            "`limit` is not a size".to_owned(),
            "write a number with a unit, such as 500M or 20G",
        );
    }
    Some(DownloadForm::Archive { strip, bytes_max: limit.ok()? })
}

impl Source {
    pub(super) fn read(fields: &mut Fields, entry: &ListEntry<'_>) -> Option<Self> {
        let url = Redacted::new(entry.text(fields, "url")?);
        let Some(text) = fields.optional_text(entry.tree, "sha256") else {
            let message = format!("`{}` has no `sha256`, so no node will install it", entry.name);
            let hint = "add the checksum that its publisher gives; without one, `muster up` stops, and prints that of the download";
            fields.warning(codes::READ_MISSING, entry.tree.span, message, hint);
            return Some(Self { url, pin: Pin::Sha256(String::new()) });
        };
        let sum = digits(text.trim().trim_start_matches("sha256:"), 64);
        if sum.is_none() {
            fields.unsuitable(
                entry.tree.get("sha256")?,
                format!("`{text}` is not a SHA-256"),
                "write the 64 digits that `sha256sum` prints",
            );
        }
        Some(Self { url, pin: Pin::Sha256(sum?) })
    }

    pub(super) fn read_commit(fields: &mut Fields, entry: &ListEntry<'_>) -> Option<Self> {
        let url = Redacted::new(entry.text(fields, "git")?);
        let commit = fields.optional_text(entry.tree, "commit").and_then(|text| digits(text.trim(), 40));
        if commit.is_none() {
            let message =
                format!("`{}` needs the whole id of a `commit`, since branches and tags can move", entry.name);
            let place = entry.tree.get("commit").unwrap_or(entry.tree);
            fields.unsuitable(place, message, "write the 40 digits that `git ls-remote URL NAME` prints");
        }
        Some(Self { url, pin: Pin::Commit(commit?) })
    }
}

fn digits(text: &str, count: usize) -> Option<String> {
    (text.len() == count && text.chars().all(|c| c.is_ascii_hexdigit())).then(|| text.to_ascii_lowercase())
}
