//! Sets the mode and the owner of one file or folder, and gives it the former ones back.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::{Attribute, Attributes, Item};
use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};

use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Ids, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::safe_path::{Folder, SafePath, set_owner_and_mode};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

const SETUID_AND_SETGID: u32 = 0o6000;

/// Later versions must be able to read it.
#[derive(Serialize, Deserialize)]
struct Record {
    /// Where links led when it was set.
    target: PathBuf,
    before: u32,
    /// The last value, and the one before it, in case of a kill.
    written: [u32; 2],
}

#[async_trait]
impl Applies for Attributes {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let Some(opened) = open(&resolve(machine, &self.path)?)? else {
            return Ok(vec![Difference::new(&self.path, "is missing")]);
        };
        differences(machine, self, &opened)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([existing(machine, &self.path).map(drop), wanted(machine, self).map(drop)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        set(context.machine, self).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: attributes, name: /srv/tool, mode: '0700'}]",
                "steps: [{kind: attributes, name: /srv/tool, mode: '0750', owner: root}]",
            ],
            setup: "touch srv/tool",
            existing: "chmod 700 srv/tool",
            by_hand: "chmod 777 srv/tool",
            probe: "stat -c %a srv/tool",
            shows: ["700", "750"],
            kept: &[],
        }
    }
}

/// A file or folder that no user can replace any more.
pub(super) struct Opened {
    file: File,
    path: PathBuf,
    pub(super) found: Metadata,
}

impl Opened {
    fn get(&self, which: Attribute) -> u32 {
        match which {
            Attribute::Mode => self.found.mode() & 0o7777,
            Attribute::User => self.found.uid(),
            Attribute::Group => self.found.gid(),
        }
    }

    fn set(&self, values: &BTreeMap<Attribute, u32>) -> Result<bool, StepError> {
        let ids = Ids { user: values.get(&Attribute::User).copied(), group: values.get(&Attribute::Group).copied() };
        // A program of a user must not run with the rights of its new owner.
        let loses_bits = self.found.is_file() && self.found.uid() != 0 && !ids.are(&self.found);
        let kept = self.get(Attribute::Mode) & !(if loses_bits { SETUID_AND_SETGID } else { 0 });
        set_owner_and_mode(&self.file, &self.path, values.get(&Attribute::Mode).copied().unwrap_or(kept), ids)
    }
}

pub(super) fn open(path: &Path) -> Result<Option<Opened>, StepError> {
    let Some(spot) = SafePath::find(path)? else { return Ok(None) };
    let file = match spot.change(OFlag::O_RDONLY) {
        Err(StepError::Folder { .. }) => Folder::find(path)?.map(|folder| folder.open()).transpose()?,
        file => file?,
    };
    let Some(file) = file else { return Ok(None) };
    Ok(Some(Opened { found: file.metadata().map_err(StepError::read(path))?, file, path: path.to_owned() }))
}

fn existing(machine: &Machine, path: &str) -> Result<Opened, StepError> {
    open(&resolve(machine, path)?)?.ok_or_else(|| StepError::Missing { path: path.to_owned() })
}

pub(super) fn wanted(machine: &Machine, step: &Attributes) -> Result<BTreeMap<Attribute, u32>, StepError> {
    let ids = step.owner.as_ref().map_or(Ok(Ids::UNCHANGED), |owner| files::ids(machine, owner))?;
    let all = [(Attribute::Mode, step.mode), (Attribute::User, ids.user), (Attribute::Group, ids.group)];
    Ok(all.into_iter().filter_map(|(which, value)| Some((which, value?))).collect())
}

pub(super) fn differences(machine: &Machine, step: &Attributes, opened: &Opened) -> Observation {
    let found = opened.get(Attribute::Mode);
    let mode = step.mode.filter(|mode| *mode != found).map(|mode| format!("mode {found:04o} becomes {mode:04o}"));
    let is_owned = match step.owner.as_ref().map(|owner| files::ids(machine, owner)).transpose() {
        Err(StepError::NoUser { .. } | StepError::NoGroup { .. }) => false,
        ids => ids?.is_none_or(|ids| ids.are(&opened.found)),
    };
    let owner = step.owner.as_ref().filter(|_| !is_owned).map(|owner| format!("gets the owner {owner}"));
    Ok(mode.into_iter().chain(owner).map(|text| Difference::new(&step.path, text)).collect())
}

pub(super) fn set(machine: &Machine, step: &Attributes) -> Result<bool, StepError> {
    let opened = existing(machine, &step.path)?;
    let values = wanted(machine, step)?;
    let ledger = Ledger::on(machine);
    for (&which, &value) in &values {
        let key = key(&step.path, which);
        let found = opened.get(which);
        let known = ledger.record::<Record>(&key)?.filter(|known| known.target == opened.path);
        let [before, last] =
            known.map_or([found, value], |known| [known.before, known.written[usize::from(known.written[1] == found)]]);
        ledger.put_record(&key, &Record { target: opened.path.clone(), before, written: [value, last] })?;
    }
    opened.set(&values)
}

/// The path and its former value, if the cluster's value is still there and nothing else decides it now.
fn former(undoer: &Undoer<'_>, path: &str, which: Attribute) -> Result<Option<(Opened, u32)>, StepError> {
    let Some(record) = Ledger::on(undoer.machine).record::<Record>(&key(path, which))? else { return Ok(None) };
    let is_replaced = |item: &Item| matches!(item, Item::File(other) | Item::Link(other) | Item::Copy { path: other, is_tree: false } if other == path);
    if muster_cloudinit::items(undoer.wanted).iter().any(is_replaced) {
        return Ok(None);
    }
    let is_own = |opened: &Opened| opened.get(which) != record.before && record.written.contains(&opened.get(which));
    Ok(open(&record.target)?.filter(is_own).map(|opened| (opened, record.before)))
}

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, path: &str, which: Attribute) -> Result<Assessment, StepError> {
    let Some((opened, _)) = former(undoer, path, which)? else { return Ok(Assessment::Gone) };
    let is_declared = muster_cloudinit::items(undoer.wanted).contains(&Item::Folder(path.to_owned()));
    // A folder that stays because of its content also stays private.
    Ok(if is_declared || !Ledger::on(undoer.machine).has_created_folder(&opened.path)? {
        undoer.unless_shared(path, "it returns to its earlier value")
    } else if super::folder::has_wanted_content(undoer, path) {
        Assessment::OnRequest("it may protect the files that stay in the folder")
    } else {
        Assessment::WithFolder
    })
}

pub(in crate::apply) fn undo(undoer: &Undoer<'_>, path: &str, which: Attribute) -> Result<(), StepError> {
    former(undoer, path, which)?.map_or(Ok(()), |(opened, before)| opened.set(&[(which, before)].into()).map(drop))
}

pub(in crate::apply) fn key(path: &str, which: Attribute) -> String {
    format!("attribute {} of {path}", serde_json::json!(which))
}
