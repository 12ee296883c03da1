//! Lists sources and target, and decides what a copy must do.

use std::collections::{HashMap, HashSet};

use super::CopyOptions;
use crate::place::folders_of;
use crate::{Entry, ErrorKind, Excludes, Kind, Place, Result, StorageError};

/// What to do for one source.
pub(super) struct Plan {
    pub(super) from: Place,
    /// The path of the copy.
    pub(super) to: Place,
    /// Below `to`, parents first; the empty name is `to` itself.
    pub(super) folders: Vec<String>,
    /// Files with their names below `from` and `to`, each with what the target has there.
    pub(super) files: Vec<(Entry, Option<Entry>)>,
    /// What only the target has, if it is to be removed.
    pub(super) extra: Vec<Entry>,
    pub(super) skipped: Vec<String>,
    pub(super) refused: Vec<StorageError>,
    /// All that the source has, if it is a folder.
    pub(super) below: Option<Vec<Entry>>,
}

/// Whether a file has the size of its source, and the time as exactly as its system stores it.
pub(super) fn has_time_of(copy: &Entry, source: &Entry) -> bool {
    let times = copy.source_modified.zip(source.modified);
    copy.size == source.size
        && times.is_some_and(|(copy, source)| {
            copy == source || (copy.subsec_nanosecond() == 0 && copy.as_second() == source.as_second())
        })
}

/// Whether a file need not be copied again.
pub(super) async fn is_current(to: &Place, existing: &Entry, source: &Entry) -> Result<bool> {
    Ok(match (&existing.md5, &source.md5) {
        _ if existing.size != source.size => false,
        (Some(existing), Some(source)) => existing == source,
        // The time is in the metadata, which listings lack.
        _ if existing.source_modified.is_none() => to.find().await?.is_some_and(|found| has_time_of(&found, source)),
        _ => has_time_of(existing, source),
    })
}

/// Names in object storage may be anything, and must not lead out of the target.
fn is_plain(name: &str) -> bool {
    !name.contains('\0') && name.split('/').all(|part| !["", ".", ".."].contains(&part))
}

impl Plan {
    /// `is_into`: whether the target is a folder to copy into, instead of the path of the copy.
    pub(super) async fn new(from: &Place, target: &Place, is_into: bool, options: &CopyOptions) -> Result<Self> {
        let source = from.stat().await?;
        let mut to = if is_into { target.join(&source.name) } else { target.clone() };
        let mut existing = to.find().await?;
        if !is_into && !source.is_folder() && existing.as_ref().is_some_and(Entry::is_folder) {
            to = to.join(&source.name);
            existing = to.find().await?;
        }
        let is_inside =
            to.path().strip_prefix(from.path()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if is_inside && from.location.server == to.location.server {
            return Err(from.error(ErrorKind::Invalid, "it cannot be copied onto or into itself"));
        }
        let (folders, files, extra, skipped, refused) = Default::default();
        let mut plan = Self { from: from.clone(), to, folders, files, extra, skipped, refused, below: None };
        match (source.kind, existing) {
            (Kind::Folder, Some(there)) if !there.is_folder() => {
                Err(plan.to.error(ErrorKind::Exists, "it is not a folder"))
            }
            (Kind::Folder, existing) => plan.add_folder(existing.is_some(), options).await.map(|()| plan),
            (Kind::File, existing) => {
                plan.add_file(Entry { name: String::new(), ..source }, existing, options);
                Ok(plan)
            }
            _ => Err(from.error(ErrorKind::Invalid, "it is neither a file nor a folder")),
        }
    }

    async fn add_folder(&mut self, exists: bool, options: &CopyOptions) -> Result<()> {
        let (excludes, nothing) = (Excludes::new(&options.excludes)?, Excludes::default());
        let target = async { if exists { self.to.walk(&nothing).await } else { Ok(Vec::new()) } };
        let (below, there) = futures_util::future::try_join(self.from.walk(&excludes), target).await?;
        let existing: HashMap<&str, &Entry> = there.iter().map(|entry| (entry.name.as_str(), entry)).collect();
        let plain = || below.iter().filter(|entry| is_plain(&entry.name));
        let mut folders = folders_of(plain());
        folders.extend(plain().filter(|entry| entry.is_folder()).map(|entry| entry.name.as_str()));
        for entry in below.iter().filter(|entry| !entry.is_folder()) {
            let from = self.from.join(&entry.name);
            match entry.kind {
                Kind::Special => self.skipped.push(from.location.to_string()),
                Kind::Misnamed => {
                    self.refused.push(from.error(ErrorKind::Invalid, "its name is not valid UTF-8").hint("rename it"));
                }
                _ if !is_plain(&entry.name) => {
                    self.refused.push(from.error(ErrorKind::Invalid, "its name is not a valid path"));
                }
                _ => self.add_file(entry.clone(), existing.get(entry.name.as_str()).copied().cloned(), options),
            }
        }
        let missing = folders.iter().filter(|name| !existing.get(*name).is_some_and(|there| there.is_folder()));
        self.folders = missing.chain((!exists).then_some(&"")).map(|name| (*name).to_owned()).collect();
        self.folders.sort_unstable();
        if options.delete {
            let names: HashSet<&str> = below.iter().map(|entry| entry.name.as_str()).chain(folders).collect();
            let is_kept = |entry: &&Entry| {
                entry.kind == Kind::Misnamed || excludes.matches(entry.name.as_bytes(), entry.is_folder())
            };
            let needed = folders_of(there.iter().filter(is_kept));
            let is_extra = |entry: &&Entry| {
                !is_kept(entry) && !names.contains(entry.name.as_str()) && !needed.contains(entry.name.as_str())
            };
            self.extra = there.iter().filter(is_extra).cloned().collect();
        }
        self.below = Some(below);
        Ok(())
    }

    fn add_file(&mut self, source: Entry, existing: Option<Entry>, options: &CopyOptions) {
        let to = self.to.join(&source.name);
        self.refused.push(match &existing {
            Some(there) if there.is_folder() => to.error(ErrorKind::Exists, "a folder has this name"),
            Some(_) if options.keeps_existing => to.error(ErrorKind::Exists, "it exists already"),
            _ if to.system.features().is_flat && !to.path().contains('/') => {
                to.error(ErrorKind::Invalid, "a file must be in a bucket").hint("add its name to the URL")
            }
            _ => return self.files.push((source, existing)),
        });
    }
}
