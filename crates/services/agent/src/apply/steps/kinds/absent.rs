//! Deletes a file or link, and keeps a backup.

use async_trait::async_trait;
use muster_cloudinit::Absent;

use crate::apply::journal::StepDetails;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::{COPIES, Ledger, is_present};
use crate::apply::steps::{Applied, Context, Machine, StepError};

#[async_trait]
impl Applies for Absent {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(unless(!is_present(&machine.inside(&self.0))?, &self.0, "is deleted"))
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([is_present(&machine.inside(&self.0)).map(drop)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let copies = context.scratch.with_file_name(COPIES);
        Ledger::on(context.machine).delete(&context.machine.inside(&self.0), &copies).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["absent: [/srv/a]", "absent: [/srv/b]"],
            setup: "echo a > srv/a; echo b > srv/b",
            existing: "rm srv/a; ln -s c srv/a",
            by_hand: "echo edited > srv/b",
            probe: "ls srv",
            shows: ["b", "a"],
            kept: &[],
        }
    }
}
