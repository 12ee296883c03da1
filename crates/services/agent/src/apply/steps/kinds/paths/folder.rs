//! Creates a folder, and deletes it again if it is empty. A link to a folder can take its place.

use std::io;
use std::path::Path;

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::Folder;
use muster_cloudinit::Item;

use super::attributes::{self, Opened};
use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Ids, make_folders, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer};
use crate::apply::steps::{Applied, Context, Machine, StepError};

#[async_trait]
impl Applies for Folder {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        match find(machine, &self.0.path)? {
            Some(opened) => attributes::differences(machine, &self.0, &opened),
            None => Ok(vec![Difference::new(&self.0.path, "new folder").lacking(&Item::Folder(self.0.path.clone()))]),
        }
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([find(machine, &self.0.path).map(drop), attributes::wanted(machine, &self.0).map(drop)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        attributes::wanted(machine, &self.0)?;
        let is_new = find(machine, &self.0.path)?.is_none();
        if is_new {
            make_folders(machine, &resolve(machine, &self.0.path)?.join("x"), Ids::own())?;
        }
        Ok(Applied::changed(attributes::set(machine, &self.0)? || is_new))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "write_files: [{path: /srv/a/b/c}], steps: [{kind: folders, name: /srv/a/b, mode: '0700'}]",
                "steps: [{kind: folders, name: /srv/a/b, mode: '1777'}]",
            ],
            setup: "",
            existing: "mkdir -m 750 srv/a srv/real; ln -s ../real srv/a/b",
            by_hand: "chmod 711 srv/a/b",
            probe: "stat -Lc %a srv/a/b",
            shows: ["700", "1777"],
            kept: &[],
        }
    }
}

fn find(machine: &Machine, path: &str) -> Result<Option<Opened>, StepError> {
    let target = resolve(machine, path)?;
    match attributes::open(&target)? {
        Some(opened) if !opened.found.is_dir() => Err(StepError::read(&target)(io::ErrorKind::NotADirectory.into())),
        opened => Ok(opened),
    }
}

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, path: &str) -> Result<Assessment, StepError> {
    let folder = resolve(undoer.machine, path)?;
    if !folder.exists() {
        return undoer.assess_folder(&folder);
    }
    // It then goes with the last item in it.
    let is_used = has_wanted_content(undoer, path);
    Ok(if !is_used && Ledger::on(undoer.machine).has_created_folder(&folder)? {
        undoer.unless_shared(path, "it is deleted if it is empty")
    } else {
        Assessment::Gone
    })
}

/// Whether the document has an item below this path.
pub(super) fn has_wanted_content(undoer: &Undoer<'_>, path: &str) -> bool {
    let is_inside = |item: &Item| match item {
        Item::Copy { path: tree, is_tree: true } if Path::new(path).starts_with(tree) => true,
        item => item.place().is_some_and(|other| other != path && Path::new(other).starts_with(path)),
    };
    muster_cloudinit::items(undoer.wanted).iter().any(is_inside)
}

pub(in crate::apply) fn undo(undoer: &Undoer<'_>, path: &str) -> Result<Option<&'static str>, StepError> {
    let folder = resolve(undoer.machine, path)?;
    undoer.remove_empty_folders(&folder)?;
    Ok(folder.exists().then_some("it is not empty"))
}
