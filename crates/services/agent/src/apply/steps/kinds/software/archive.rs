//! Installs the tar archive of a recipe.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Component;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::Archive;

use super::installed::{Installed, Stage};
use super::take_over;
use super::update::Installation;
use crate::apply::journal::StepDetails;
use crate::apply::shell::SHELL;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Applied, Context, Machine, StepError};
use crate::apply::subprocess;

#[async_trait]
impl Applies for Archive {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        if done.is_none() {
            return Ok(vec![Difference::new(&self.folder, format!("gets the files of {}", self.pinned()))]);
        }
        Installed::read(machine, &self.item(), &self.folder)?.differences(&self.overridden)
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        take_over(context)?;
        // In `--directory`, tar would take a backslash for the start of an escape sequence.
        let script = r#"cd "$2" && exec tar --extract --no-same-owner --strip-components="$0" --file "$1""#;
        let unpacker = subprocess::command(Path::new(SHELL), &["-c", script, &self.strip.to_string()]);
        Installation {
            item: self.item(),
            source: self.pinned(),
            overridden: &self.overridden,
            unpacker,
            form: None,
            ids: None,
        }
        .run(context)
        .await
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: archives, name: /srv/app, url: 'file://$PWD/1.tar', sha256: $(sha256sum < 1.tar | cut -c-64)}]",
                "steps: [{kind: archives, name: /srv/app, url: 'file://$PWD/2.tar', sha256: $(sha256sum < 2.tar | cut -c-64)}]",
            ],
            setup: "mkdir -p 1/lib 2; echo '#!one' > 1/run; touch 1/lib/old; echo '#!two' > 2/run; ln -s run 2/lib
                chmod +x */run; for v in 1 2; do tar cf $v.tar --mtime=@0 -C $v .; done",
            existing: "mkdir srv/app; echo theirs > srv/app/run; touch srv/app/.upload",
            by_hand: "echo edited > srv/app/run; rm srv/app/lib",
            probe: "cd srv/app && find * && cat run",
            shows: ["lib lib/old run #!one", "lib run #!two"],
            kept: &[],
        }
    }
}

/// `hash`: that of the step, if the script has unpacked this very archive. Only builders of images leave a `listing`.
pub(super) fn adopt(
    machine: &Machine,
    archive: &Archive,
    hash: Option<String>,
    listing: Option<&[u8]>,
) -> Result<(), StepError> {
    let mut installed = Installed::read(machine, &archive.item(), &archive.folder)?;
    if installed.manifest.stage != Stage::New {
        return Ok(());
    }
    installed.manifest.has_unrecorded = listing.is_none();
    installed.manifest.is_of_image = listing.is_some();
    for line in listing.iter().flat_map(|listing| listing.split(|byte| *byte == b'\n')) {
        let parts = Path::new(OsStr::from_bytes(line)).components();
        let listed: PathBuf = parts.filter(|part| matches!(part, Component::Normal(_))).collect();
        installed.add_existing(&listed, true)?;
    }
    if listing.is_some() {
        Ledger::on(machine).record_own_folder(&installed.folder)?;
    }
    installed.write(hash.map_or(Stage::Changing, Stage::Complete))
}
