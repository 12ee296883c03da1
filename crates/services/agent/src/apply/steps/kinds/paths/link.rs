//! Creates a symbolic link in the place of any file or link, which returns when the link leaves.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::{Item, Link};
use serde::{Deserialize, Serialize};

use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Ids, make_folders};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::software::installed::{Content, copy, save};
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::is_present;
use crate::apply::steps::undo::takeover::{self, HostVersion, SetAside, Verdict};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

/// Later versions must be able to read it. What the link has replaced is beside it.
#[derive(Serialize, Deserialize)]
struct Record {
    /// The last target, and the one before it, in case of a kill.
    targets: Vec<PathBuf>,
    /// Whether the host had a link to one of its earlier targets.
    #[serde(default)]
    had_link: bool,
}

#[async_trait]
impl Applies for Link {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let path = machine.inside(&self.path);
        let text = match target_of(&path)? {
            Some(found) if found == Path::new(&self.target) => return Ok(Vec::new()),
            Some(found) => format!("leads to {} instead of {}", self.target, found.display()),
            None if is_present(&path)? => format!("becomes a link to {}; the node keeps the file", self.target),
            None => format!("new link to {}", self.target),
        };
        Ok(vec![Difference::new(&self.path, text)])
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let path = machine.inside(&self.path);
        let is_new =
            Ledger::of(machine).is_some_and(|ledger| matches!(ledger.record::<Record>(&key(&self.path)), Ok(None)));
        let has_link = matches!(target_of(&path), Ok(Some(found)) if found == Path::new(&self.target));
        let notice = (is_new && has_link).then(|| takeover::notice(&Item::Link(self.path.clone()), "the host's link"));
        Forecast { notices: notice.into_iter().collect(), ..Forecast::of_checks([is_present(&path).map(drop)]) }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        let ledger = Ledger::on(machine);
        let path = machine.inside(&self.path);
        let target = PathBuf::from(&self.target);
        let found = target_of(&path)?;
        let known = ledger.record::<Record>(&key(&self.path))?;
        if is_present(&path)? {
            if known.is_none() {
                let backup = backup_path(machine, &self.path);
                muster_stdx::create_private_dir(&backup.with_file_name("")).map_err(StepError::write(&backup))?;
                copy(&path, &backup)?;
            } else if found.is_none() && !is_same(&path, &backup_path(machine, &self.path))? {
                ledger.report_saved(&path, &save(machine, &path, &path)?)?;
            }
        }
        let had_link = known.as_ref().is_some_and(|known| link_of_host(machine, &self.path, known).is_some());
        let former = known.into_iter().flat_map(|known| known.targets).find(|own| Some(own) == found.as_ref());
        let targets = former.into_iter().chain([target.clone()]).collect();
        ledger.put_record(&key(&self.path), &Record { targets, had_link })?;
        if found.as_ref() == Some(&target) {
            return Ok(Applied::default());
        }

        make_folders(machine, &path, Ids::own())?;
        files::put_link(&SafePath::make(&path, Ids::own())?, &target)?;
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: links, name: /srv/d/now, link: one}]",
                "steps: [{kind: links, name: /srv/d/now, link: /two}]",
            ],
            setup: "",
            existing: "mkdir srv/d; echo theirs > srv/d/now; chmod 600 srv/d/now",
            by_hand: "rm srv/d/now; echo edited > srv/d/now",
            probe: "readlink srv/d/now",
            shows: ["one", "/two"],
            kept: &[],
        }
    }
}

fn target_of(path: &Path) -> Result<Option<PathBuf>, StepError> {
    Ok(SafePath::find(path)?.and_then(|spot| fs_err::read_link(spot.folder.inside(&spot.name)).ok()))
}

fn is_same(path: &Path, backup: &Path) -> Result<bool, StepError> {
    Ok(Content::hashed(path)?.zip(Content::hashed(backup)?).is_some_and(|(found, saved)| found.is_same(&saved)))
}

/// Whether the path has the cluster's link, or nothing.
fn is_free(machine: &Machine, path: &str, record: &Record) -> Result<bool, StepError> {
    let path = machine.inside(path);
    Ok(Content::at(&path)?.is_none() || target_of(&path)?.is_some_and(|found| record.targets.contains(&found)))
}

/// The target of the host's link, if the cluster has taken that over.
fn link_of_host(machine: &Machine, path: &str, record: &Record) -> Option<PathBuf> {
    let target = fs_err::read_link(backup_path(machine, path)).ok();
    target.filter(|target| record.had_link || record.targets.contains(target))
}

/// With the host's target. `None` if the path becomes what the link had replaced.
fn verdict_on(undoer: &Undoer<'_>, path: &str, record: &Record) -> Result<Option<(Verdict, PathBuf)>, StepError> {
    let machine = undoer.machine;
    let target = link_of_host(machine, path, record).filter(|_| undoer.ends_takeover_of(path));
    if target.is_none() || !is_free(machine, path, record)? {
        return Ok(None);
    }
    Ok(target.map(|target| (Verdict::of_file(machine, &machine.inside(path), false), target)))
}

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, path: &str) -> Result<Assessment, StepError> {
    let machine = undoer.machine;
    let Some(record) = Ledger::on(machine).record::<Record>(&key(path))? else { return Ok(Assessment::Gone) };
    match verdict_on(undoer, path, &record)? {
        Some(_) if !is_present(&machine.inside(path))? => return Ok(Assessment::Gone),
        Some((Verdict::Delete, _)) => return Ok(undoer.take_out_unless_shared(path, takeover::DELETED)),
        Some((Verdict::Stay(reason), _)) => return Ok(Assessment::OnRequest(reason)),
        None => {}
    }
    let backup = backup_path(machine, path);
    let effect = match (is_free(machine, path, &record)?, is_present(&backup)?) {
        (_, true) if is_same(&machine.inside(path), &backup)? => return Ok(Assessment::Gone),
        (true, true) => "what it has replaced returns",
        (true, false) => "it is deleted",
        (false, true) => "somebody has changed it, so what it has replaced is saved in /var/backups/muster",
        (false, false) => return Ok(Assessment::Stays("it was changed after the cluster created it")),
    };
    Ok(undoer.unless_shared(path, effect))
}

pub(in crate::apply) async fn undo(undoer: &Undoer<'_>, name: &str) -> Result<(), StepError> {
    let machine = undoer.machine;
    let Some(record) = Ledger::on(machine).record::<Record>(&key(name))? else { return Ok(()) };
    let path = machine.inside(name);
    let backup = backup_path(machine, name);
    if !is_free(machine, name, &record)? {
        let saved = save(machine, &path, &backup)?;
        return Ledger::on(machine)
            .record_remaining(format!("{name}: the version from before the cluster is {}", saved.display()));
    }
    undoer.remove_temporary_files(&path);
    let mut returns = is_present(&backup)?;
    if let Some((Verdict::Delete, target)) = verdict_on(undoer, name, &record)? {
        let mut set_aside = SetAside::read(machine)?;
        set_aside.add_file(machine, &path, HostVersion::Link(target))?;
        set_aside.write(machine)?;
        returns = false;
    }
    if returns {
        copy(&backup, &path)?;
    } else if is_present(&path)?
        && let Some(spot) = SafePath::find(&path)?
    {
        spot.folder.remove(&spot.name).map_err(StepError::write(&path))?;
    }
    undoer.after_change(&path).await
}

fn backup_path(machine: &Machine, path: &str) -> PathBuf {
    Ledger::on(machine).record_folder(&key(path)).join("original")
}

pub(in crate::apply) fn key(path: &str) -> String {
    format!("link {path}")
}
