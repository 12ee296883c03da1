//! Decides what a copy does with each name, from the listings of its source and its target. All kinds of copy use it.
//!
//! The copied file or folder itself has the empty name. Steps are produced one by one, so a plan needs no memory.

mod collisions;
mod pairs;
mod targets;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use crate::name::within;
use crate::{Entry, Kind, Listing, Result};
pub use collisions::{Collision, Difference, collisions, collisions_of_tops};
pub(crate) use pairs::{Pair, Pairs};
pub use targets::{differs_from_rsync, is_into, require_distinct};

/// What a system can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Folders are only the beginnings of names.
    Objects,
    /// Files in folders.
    Folders,
    /// Also links, modes, owners, and names that are not UTF-8.
    Posix,
}

#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// Of the target.
    pub layout: Layout,
    pub delete: bool,
    /// Otherwise links are skipped.
    pub keeps_links: bool,
    /// A file that the target has already is refused.
    pub keeps_existing: bool,
}

/// Steps are carried out stage by stage. After any failure, no further stage begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Needs no removal.
    Write,
    /// Removes a file to make room for a folder, or the reverse.
    Replace,
    /// Removes what only the target has.
    Delete,
}

pub const STAGES: [Stage; 3] = [Stage::Write, Stage::Replace, Stage::Delete];

#[derive(Debug)]
pub enum Step {
    /// Creates a folder. It precedes its content.
    Folder(Entry),
    /// Writes a file or link, unless the one of that kind that the target has is current.
    Write(Entry, Option<Box<Entry>>),
    /// A folder follows its content.
    Remove(Removable),
    /// The target cannot hold it, and keeps what it has under this name.
    Skip(String),
    Refuse(Refusal),
}

/// An entry of the target that was listed and understood, and whose name the source is known to lack or to need.
#[derive(Debug)]
pub struct Removable(Entry);

#[derive(Debug)]
pub struct Refusal {
    pub name: String,
    /// Whether the cause is in the source, instead of the target.
    pub is_of_source: bool,
    pub reason: String,
    pub hint: &'static str,
}

pub struct Plan<'a> {
    pairs: Pairs<'a>,
    rules: Rules,
    ready: VecDeque<(Stage, Step)>,
    /// Folders of the target that are being emptied, the innermost last.
    emptied: Vec<Emptied>,
    /// Nothing below this name is touched.
    untouched: Option<String>,
    /// Everything below this name belongs to `Stage::Replace`.
    replaced: Option<String>,
    /// A folder that an object store needs an empty object for, unless something in it is copied.
    unmarked: Option<(Stage, Entry)>,
}

struct Emptied {
    folder: Entry,
    stage: Stage,
    keeps_content: bool,
    /// The file that takes its place.
    successor: Option<Entry>,
}

const USE_DELETE: &str = "remove it or name another target; within a copied folder, `--delete` replaces it";

impl Removable {
    pub fn entry(&self) -> &Entry {
        &self.0
    }
}

impl Iterator for Plan<'_> {
    type Item = Result<(Stage, Step)>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.ready.is_empty() {
            match self.pairs.next() {
                Some(Ok(pair)) => self.add(pair),
                Some(Err(error)) => return Some(Err(error)),
                None => {
                    self.leave_folders(None);
                    break;
                }
            }
        }
        self.ready.pop_front().map(Ok)
    }
}

impl<'a> Plan<'a> {
    pub fn new(source: &'a Listing, target: &'a Listing, rules: Rules) -> Self {
        let pairs = Pairs::new(source, target);
        Self {
            pairs,
            rules,
            ready: VecDeque::new(),
            emptied: Vec::new(),
            untouched: None,
            replaced: None,
            unmarked: None,
        }
    }

    fn add(&mut self, mut pair: Pair) {
        self.leave_folders(Some(&pair.name));
        self.untouched.take_if(|folder| within(&pair.name, folder).is_none());
        self.replaced.take_if(|folder| within(&pair.name, folder).is_none());
        if self.untouched.is_some() {
            return;
        }
        if !self.admits(&mut pair) {
            self.emptied.iter_mut().for_each(|folder| folder.keeps_content = true);
            self.untouched = Some(pair.name);
            return;
        }
        if pair.source.folder.is_some() || pair.source.file.is_some() {
            self.unmarked = None;
        }
        match (pair.source.folder.take(), pair.source.file.take()) {
            (Some(folder), object) => self.add_folder(folder, object, pair),
            (None, Some(file)) => self.add_file(file, pair),
            (None, None) if self.rules.delete => {
                let stage = self.stage(Stage::Delete);
                self.ready.extend(pair.target.file.map(|file| (stage, Step::Remove(Removable(file)))));
                self.empty(pair.target.folder, None);
            }
            (None, None) => {}
        }
    }

    /// Whether anything may be done with this name. If not, it adds the reason.
    fn admits(&mut self, pair: &mut Pair) -> bool {
        let Pair { name, source, target, .. } = pair;
        if source.file.take_if(|file| file.kind == Kind::Unlisted).is_some() && self.rules.delete {
            let reason = "its page is not an index, so the folder may contain more than it links to";
            self.refuse(name, true, reason, "copy it without `--delete`");
        }
        let is_wanted = source.file.is_some() || source.folder.is_some();
        let problem = |file: &Option<Entry>| file.as_ref().and_then(|it| it.problem.clone()).unwrap_or_default();
        let [from, to] = [&source.file, &target.file].map(|file| file.as_ref().map(|file| file.kind));
        let is_skipped = from == Some(Kind::Special) || (from == Some(Kind::Link) && !self.rules.keeps_links);
        match (from, to, self.fault_of_name(name)) {
            (Some(Kind::Excluded), ..) => {}
            (Some(Kind::Unreadable), ..) => self.refuse(name, true, &problem(&source.file), ""),
            _ if is_skipped && source.folder.is_none() => self.push(Step::Skip(name.clone())),
            (_, Some(Kind::Unreadable), _) if is_wanted || self.rules.delete => {
                self.refuse(name, false, &problem(&target.file), "");
            }
            (_, Some(Kind::Excluded), _) | (_, _, Some(_)) if !is_wanted => {}
            (_, Some(Kind::Excluded), _) => self.refuse(name, false, "an excluded folder has this name", ""),
            (_, _, Some(fault)) => self.refuse(name, true, fault, "rename or exclude it"),
            _ => return true,
        }
        false
    }

    /// Names in object storage may be anything, and must not lead out of the target.
    fn fault_of_name(&self, name: &str) -> Option<&'static str> {
        let is_wrong =
            |part: &str| [".", ".."].contains(&part) || (part.is_empty() && self.rules.layout != Layout::Objects);
        if !name.is_empty() && name.split('/').any(is_wrong) {
            return Some("its name is not a valid path");
        }
        (name.contains('\0') && self.rules.layout != Layout::Posix).then_some("its name is not valid UTF-8")
    }

    /// In an object store, the source may also have an `object` of this name. An empty one only marks the folder.
    fn add_folder(&mut self, folder: Entry, object: Option<Entry>, pair: Pair) {
        let (Pair { name, mut target, has_content, .. }, is_flat) = (pair, self.rules.layout == Layout::Objects);
        match object {
            Some(object) if object.is_empty_file() => drop(target.file.take_if(|it| is_flat && it.is_empty_file())),
            Some(object) if object.kind != Kind::File => self.push(Step::Skip(name.clone())),
            Some(object) if is_flat => self.write(object, target.file.take()),
            Some(_) => self.refuse(&name, true, "an object and a folder have this name", "copy the object by itself"),
            None => {}
        }
        match target.file {
            Some(file) if self.rules.delete && !name.is_empty() => {
                self.replaced.get_or_insert(name);
                self.push(Step::Remove(Removable(file)));
            }
            Some(file) if target.folder.is_none() => {
                let reason = if file.kind == Kind::Link { "it is a link, not a folder" } else { "it is not a folder" };
                self.refuse(&name, false, reason, USE_DELETE);
                self.untouched = Some(name);
                return;
            }
            _ => {}
        }
        if target.folder.is_none_or(|there| there.is_implied) && !(is_flat && folder.is_implied) {
            if is_flat && has_content {
                self.unmarked = Some((self.stage(Stage::Write), folder));
            } else {
                self.push(Step::Folder(folder));
            }
        }
    }

    fn add_file(&mut self, file: Entry, Pair { name, target, .. }: Pair) {
        match (target.folder, target.file) {
            (Some(folder), None) if self.rules.delete && !name.is_empty() => {
                self.replaced.get_or_insert(name);
                self.empty(Some(folder), Some(file));
            }
            (Some(_), None) => {
                self.refuse(&name, false, "a folder has this name", USE_DELETE);
                self.untouched = Some(name);
            }
            (folder, existing) => {
                self.write(file, existing);
                self.empty(folder.filter(|_| self.rules.delete), None);
            }
        }
    }

    fn write(&mut self, file: Entry, existing: Option<Entry>) {
        match existing {
            Some(there) if there.kind == Kind::Special => {
                self.refuse(&file.name, false, "it is a device, a pipe or a socket", "name a file as the target");
            }
            Some(_) if self.rules.keeps_existing => self.refuse(&file.name, false, "it exists already", ""),
            _ => {
                let existing = existing.filter(|there| there.kind == file.kind).map(Box::new);
                self.push(Step::Write(file, existing));
            }
        }
    }

    fn empty(&mut self, folder: Option<Entry>, successor: Option<Entry>) {
        let stage = self.stage(Stage::Delete);
        self.emptied.extend(folder.map(|folder| Emptied { folder, stage, keeps_content: false, successor }));
    }

    /// Marks or removes the folders that do not contain the next name.
    fn leave_folders(&mut self, next: Option<&str>) {
        let is_left = |folder: &Entry| next.is_none_or(|next| within(next, &folder.name).is_none());
        let unmarked = self.unmarked.take_if(|(_, folder)| is_left(folder));
        self.ready.extend(unmarked.map(|(stage, folder)| (stage, Step::Folder(folder))));

        while let Some(Emptied { folder, stage, keeps_content, successor }) =
            self.emptied.pop_if(|last| is_left(&last.folder))
        {
            if !keeps_content {
                self.ready.extend((!folder.is_implied).then_some((stage, Step::Remove(Removable(folder)))));
                self.ready.extend(successor.map(|file| (stage, Step::Write(file, None))));
            } else if successor.is_some() {
                self.refuse(&folder.name, false, "a folder with excluded or unreadable content has this name", "");
            }
        }
    }

    fn stage(&self, usual: Stage) -> Stage {
        if self.replaced.is_some() { Stage::Replace } else { usual }
    }

    fn push(&mut self, step: Step) {
        self.ready.push_back((self.stage(Stage::Write), step));
    }

    fn refuse(&mut self, name: &str, is_of_source: bool, reason: &str, hint: &'static str) {
        let refusal = Refusal { name: name.to_owned(), is_of_source, reason: reason.to_owned(), hint };
        self.ready.push_back((Stage::Write, Step::Refuse(refusal)));
    }
}
