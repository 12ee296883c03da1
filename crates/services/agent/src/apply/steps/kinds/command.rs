//! Describes commands to general code. All commands of a list share one shell, which `apply::commands` drives.

use async_trait::async_trait;
use muster_cloudinit::Command;

use crate::apply::journal::StepDetails;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::{Applied, Context, Machine, StepError};

#[async_trait]
impl Applies for Command {
    fn observe(&self, _: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(Vec::new())
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, _: &mut Context<'_>) -> Result<Applied, StepError> {
        unreachable!("commands are run by a shell")
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "runcmd: [{command: touch srv/one, undo: rm -f srv/one}]",
                "runcmd: [{command: touch srv/two, undo: rm -f srv/two}]",
            ],
            setup: "",
            existing: "",
            by_hand: "",
            probe: "ls srv",
            shows: ["one", "two"],
            kept: &[],
        }
    }
}
