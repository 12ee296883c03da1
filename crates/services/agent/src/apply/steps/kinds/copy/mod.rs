//! Copies a file or a tree from the node's store of content to its place. Each file is treated like one of `write_files`, but
//! the whole copy has one item and one record.

mod claims;
pub(in crate::apply) mod departure;
pub(in crate::apply) mod handover;
mod record;
pub(in crate::apply) mod removal;
mod survey;
mod update;
pub(in crate::apply) mod upkeep;
mod writer;

use async_trait::async_trait;
use muster_api::{Difference, Notice};
use muster_cloudinit::{Copied, Item};
use muster_types::host_facts::{HostFacts as _, Selinux};
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};

use self::removal::counted;
use self::survey::{Action, Survey, Task, Tolerance};
use crate::apply::journal::StepDetails;
use crate::apply::steps::context::blocking;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::undo::{Ledger, takeover};
use crate::apply::steps::{Applied, Context, Machine, StepError, labels};

/// The most entries that are named after the line for their tree.
const NAMED_MAX: usize = 99;
/// The most paths that one call of `restorecon` gets.
const LABELLED_MAX: usize = 500;

#[async_trait]
impl Applies for Copied {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(survey(machine, self)?.differences(self))
    }

    /// Content that the node lacks is no obstacle, since the owner sends it before the run.
    fn forecast(&self, machine: &Machine) -> Forecast {
        survey(machine, self).map_or_else(|_| Forecast::default(), |survey| survey.into_forecast(self))
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let tolerance = if context.spares_edits { Tolerance::Edits } else { Tolerance::Commands };
        let (machine, copy) = (context.machine.clone(), self.clone());
        let examine = move || {
            let mut survey = Survey::new(&machine, &copy, tolerance)?;
            survey.require_means().map(|()| Box::new(survey))
        };
        let survey = blocking(examine).await?;
        (context.before_change)(&survey.changed_paths()).map_err(StepError::Journal)?;

        let has_changes = survey.has_changes();
        let has_labels = context.machine.facts().selinux() != Selinux::Disabled;
        let new_paths = if has_labels { survey.new_paths() } else { Vec::new() };
        let copy = self.clone();
        let result = blocking(move || survey.carry_out(&copy)).await;
        // Also after a failure, since the next attempt finds what this one has created.
        for paths in new_paths.chunks(LABELLED_MAX) {
            labels::restore(paths.to_vec(), context).await?;
        }
        result?;
        if !new_paths.is_empty() {
            let (machine, copy) = (context.machine.clone(), self.clone());
            blocking(move || upkeep::renew_stamps(&machine, &copy)).await?;
        }
        Ok(Applied::changed(has_changes))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: copies, name: /srv/d/site, manifest: $(sha256sum < content/1 | cut -c-64), size: $(wc -c < content/1)}, {kind: copies, name: /srv/tool, sha256: $(sha256sum < content/one | cut -c-64), size: 4, mode: '0750'}]",
                "steps: [{kind: copies, name: /srv/d/site, manifest: $(sha256sum < content/2 | cut -c-64), size: $(wc -c < content/2)}, {kind: copies, name: /srv/tool, sha256: $(sha256sum < content/two | cut -c-64), size: 4}]",
            ],
            setup: r#"mkdir content; cd content; echo one > one; echo two > two
                entry() { printf '%s\0%s\0%s\0' "$@"; }; sum() { echo "$(sha256sum < $1 | cut -c-64) 4"; }
                { echo muster-tree-1; entry d lib ''; entry f lib/old "$(sum one)"; entry x run "$(sum one)"; } > 1
                { echo muster-tree-1; entry d empty ''; entry l lib run; entry f run "$(sum two)"; } > 2"#,
            existing: "mkdir -p srv/d/site; echo theirs > srv/d/site/run; touch srv/d/site/.upload; echo theirs > srv/tool",
            by_hand: "echo edited > srv/d/site/run; rm srv/d/site/lib",
            probe: "cd srv/d/site && find * && cat run ../../tool && stat -c %a run ../../tool",
            shows: ["lib lib/old run one one 755 750", "empty lib run two two 644 644"],
            kept: &[],
        }
    }
}

/// What the step would do now.
pub(in crate::apply) fn survey(machine: &Machine, copy: &Copied) -> Result<Survey, StepError> {
    Survey::new(machine, copy, Tolerance::Commands)
}

impl Survey {
    /// The first difference of a tree stands for all others.
    fn differences(&self, copy: &Copied) -> Vec<Difference> {
        let difference = |task: &Task| {
            let path = self.recorded.named_path(&task.name).to_string_lossy().into_owned();
            match task.action {
                Action::Create if task.entry.is_folder() => Difference::new(path, "new folder"),
                Action::Create => Difference::new(&path, "is written").lacking(&Item::File(path)),
                Action::ReplaceEdited => Difference::new(path, "was changed, and is restored; the node keeps a copy"),
                Action::SetAccess => Difference::new(path, "gets another mode or owner"),
                Action::Replace | Action::Nothing => Difference::new(path, "is written"),
            }
        };
        if !copy.is_tree() || !self.has_changes() {
            return self.changes().map(difference).collect();
        }

        let files = self.changes().filter(|task| !task.entry.is_folder());
        let count = |action: Action| files.clone().filter(|task| task.action == action).count();
        let folders = self.changes().count() - files.clone().count();
        let parts = [
            counted(count(Action::Create), "new file", "new files"),
            counted(count(Action::Replace), "file changes", "files change"),
            counted(count(Action::ReplaceEdited), "edited file is restored", "edited files are restored"),
            counted(count(Action::SetAccess), "file gets another mode or owner", "files get another mode or owner"),
            counted(folders, "new folder", "new folders"),
        ];
        let whole = Difference::new(&copy.path, parts.into_iter().flatten().collect::<Vec<_>>().join(", "));
        std::iter::once(whole).chain(files.take(NAMED_MAX).map(difference)).collect()
    }

    /// What a plan says if the host has some of the files by itself.
    pub(in crate::apply) fn takeover(&self, copy: &Copied) -> Option<Notice> {
        Ledger::of(&self.recorded.machine)?;
        let same = self.tasks.iter().filter(|task| task.is_of_host && task.action != Action::Replace);
        let files = counted(same.count(), "file", "files")?;
        let what = if copy.is_tree() { format!("{files} of the host") } else { "the host's file".to_owned() };
        Some(takeover::notice(&copy.item(), &what))
    }

    pub(in crate::apply) fn into_forecast(mut self, copy: &Copied) -> Forecast {
        let path = &self.recorded.place.path;
        let existing = path.ancestors().find(|above| above.exists()).filter(|_| self.has_changes());
        if existing.is_some_and(|existing| access(existing, AccessFlags::W_OK) == Err(Errno::EROFS)) {
            self.obstacles.push(StepError::write(path)(Errno::EROFS.into()));
        }

        let is_existing_host = Ledger::of(&self.recorded.machine).is_some();
        let replaced =
            self.changes().filter(|task| is_existing_host && task.is_of_host && task.action == Action::Replace);
        let notice = |files: String| {
            Notice::new(
                copy.item().to_string(),
                format!(
                    "it replaces {files} of the host; the node keeps a backup, which returns when the entry leaves"
                ),
            )
        };
        let mut notices: Vec<Notice> = counted(replaced.count(), "file", "files").map(notice).into_iter().collect();
        notices.extend(self.takeover(copy));
        Forecast { obstacles: self.obstacles, notices }
    }
}
