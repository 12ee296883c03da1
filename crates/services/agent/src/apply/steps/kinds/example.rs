//! Shows what the agent needs for a new kind. Its record, removal and revert come with `files::put`.

use async_trait::async_trait;
use muster_cloudinit::kinds::example::Sysctl;

use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Access, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

#[async_trait]
impl Applies for Sysctl {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let found = files::read(&resolve(machine, &self.path())?)?;
        Ok(unless(found == Some(line(self)), &self.path(), format!("{} becomes {}", self.name, self.value)))
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let path = resolve(context.machine, &self.path())?;
        files::put(context.machine, &path, &line(self), Access::public()).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: example, name: vm.swappiness, value: 1}]",
                "steps: [{kind: example, name: vm.swappiness, value: 2}]",
            ],
            setup: "",
            existing: "mkdir etc/sysctl.d; echo theirs > etc/sysctl.d/90-vm.swappiness.conf",
            by_hand: "echo edited > etc/sysctl.d/90-vm.swappiness.conf",
            probe: "cat etc/sysctl.d/*",
            shows: ["vm.swappiness = 1", "vm.swappiness = 2"],
            kept: &[],
        }
    }
}

fn line(setting: &Sysctl) -> Vec<u8> {
    format!("{} = {}\n", setting.name, setting.value).into_bytes()
}
