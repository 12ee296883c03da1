//! Installs a downloaded file, the content of an archive, or the files of a commit.

use std::path::Path;

use async_trait::async_trait;
use muster_api::Notice;
use muster_cloudinit::{Checkout, Download, DownloadForm};

use super::installed::{Installed, Stage};
use super::next_commit;
use super::update::Installation;
use crate::apply::journal::StepDetails;
use crate::apply::shell::SHELL;
use crate::apply::steps::files::Ids;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::safe_path::{Folder, SafePath};
use crate::apply::steps::undo::{Ledger, takeover};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};
use crate::apply::subprocess;

#[async_trait]
impl Applies for Download {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        let installed = Installed::read(machine, &self.item(), &self.path)?;
        let mut differences = Vec::new();
        if done.is_some() || matches!(installed.manifest.stage, Stage::Complete(_)) {
            differences = installed.differences(&self.overridden)?;
        }
        differences.extend(unless(done.is_some(), &self.path, format!("gets the content of {}", self.source)));
        Ok(differences)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let path = machine.inside(&self.path);
        let is_first = Installed::read(machine, &self.item(), &self.path)
            .is_ok_and(|installed| installed.manifest.entries.is_empty());
        let is_used = path.is_file() || path.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        let notice = Notice::new(self.item().to_string(), Self::OVERWRITES.to_owned()).interrupting_if(true);
        let mut notices = if is_first && is_used { vec![notice] } else { Vec::new() };
        if self.form == DownloadForm::Commit && Ledger::of(machine).is_some() {
            notices
                .extend((is_first && is_used).then(|| takeover::notice(&self.item(), "the files that the commit has")));
            notices.extend(next_commit::notice(machine, self));
        }
        let place = match self.form {
            DownloadForm::File { .. } if path.is_dir() => Err(StepError::Folder { path }),
            DownloadForm::File { .. } => SafePath::find(&path).map(drop),
            DownloadForm::Archive { .. } | DownloadForm::Commit => Folder::find(&path).map(drop),
        };
        Forecast { notices, ..Forecast::of_checks([place, ids(machine, self).map(drop)]) }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let ids = ids(context.machine, self)?;
        let mut unpacker = subprocess::command(Path::new(SHELL), &["-c", include_str!("unpack.sh"), "unpack"]);
        match self.form {
            DownloadForm::File { mode } => {
                unpacker.args(["file", self.path.rsplit('/').next().unwrap_or_default(), &format!("{mode:o}")])
            }
            DownloadForm::Archive { strip, bytes_max } => {
                unpacker.args(["archive", &strip.to_string(), &bytes_max.0.to_string()])
            }
            DownloadForm::Commit => unpacker.args(["commit", "0", ""]),
        };
        let [user, group] =
            [ids.and_then(|ids| ids.user), ids.and_then(|ids| ids.group)].map(|id| id.map(|id| id.to_string()));
        unpacker.arg(muster_cloudinit::Owner { user, group }.to_string());

        let applied = Installation {
            item: self.item(),
            source: self.source.clone(),
            overridden: &self.overridden,
            unpacker,
            form: Some(self.form),
            ids,
        }
        .run(context)
        .await?;
        if self.form == DownloadForm::Commit && context.machine.inside(&self.path).join(".gitmodules").exists() {
            context.machine.warn("its submodules stay empty, unless each has an entry of its own".to_owned());
        }
        Ok(applied)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: downloads, name: /srv/d/tool, url: 'file://$PWD/1', sha256: $(sha256sum < 1 | cut -c-64), mode: '0750'}]",
                "steps: [{kind: downloads, name: /srv/d/tool, url: 'file://$PWD/2', sha256: $(sha256sum < 2 | cut -c-64), owner: root}]",
            ],
            setup: "echo one > 1; echo two > 2",
            existing: "mkdir srv/d; echo theirs > srv/d/tool",
            by_hand: "echo edited > srv/d/tool",
            probe: "cat srv/d/*; stat -c %a srv/d/*",
            shows: ["one 750", "two 644"],
            kept: &[],
        }
    }
}

#[async_trait]
impl Applies for Checkout {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        self.0.observe(machine, done)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        self.0.forecast(machine)
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        self.0.apply(context).await
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
documents: ["steps: [{kind: git, name: /srv/app, git: 'file://$PWD/code', commit: $(git -C code rev-parse HEAD~)}]", "steps: [{kind: git, name: /srv/app, git: 'file://$PWD/code', commit: $(git -C code rev-parse HEAD)}]"],
setup: "git init -q --template= code; cd code; commit() { git add -A; git -c maintenance.auto=false -c user.name=a -c user.email=a commit -qm a; }
                echo one | tee main > old; commit; rm old; echo two > main; commit",
existing: "mkdir srv/app; touch srv/app/.upload",
by_hand: "echo edited > srv/app/main",
probe: "cat srv/app/*",
shows: ["one one", "two"],
kept: &[],
}
    }
}

fn ids(machine: &Machine, step: &Download) -> Result<Option<Ids>, StepError> {
    step.owner.as_ref().map(|owner| files::ids(machine, owner)).transpose()
}
