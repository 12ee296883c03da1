//! Runs the steps that have to follow the command of an `ensure`, although their place is before it.

use muster_cloudinit::{Step, StepKind};

use crate::apply::step_runner::{Stop, Worker};
use crate::apply::steps;
use crate::apply::steps::kinds::unit::watched_folders;

impl Worker {
    /// `late_attributes` are the steps whose paths a later command may create.
    pub(in crate::apply) async fn step_with_followers(
        &mut self,
        index: usize,
        late_attributes: &mut Vec<usize>,
    ) -> Result<(), Stop> {
        let has_later_command = |all: &[Step]| all[index + 1..].iter().any(|it| it.kind.has_test());
        if self.lacks_path(index) && has_later_command(&self.document.steps) {
            late_attributes.push(index);
            return Ok(());
        }
        self.step_with_accounts(index).await?;
        if !self.document.steps[index].kind.has_test() {
            return Ok(());
        }

        let is_last = !has_later_command(&self.document.steps);
        let mut due: Vec<usize> = late_attributes.extract_if(.., |at| is_last || !self.lacks_path(*at)).collect();
        if self.run.was_done(index) {
            let earlier = self.document.steps[..index].iter().enumerate();
            due.extend(
                earlier.filter(|(_, step)| watched_folders::is_stale(&self.shared.machine, step)).map(|(at, _)| at),
            );
        }
        for at in due {
            self.step_with_accounts(at).await?;
        }
        Ok(())
    }

    async fn step_with_accounts(&mut self, index: usize) -> Result<(), Stop> {
        steps::look_up_accounts(&self.shared.machine, &self.document.steps[index]).await;
        self.step(index).await
    }

    fn lacks_path(&self, index: usize) -> bool {
        let StepKind::Attributes(attributes) = &self.document.steps[index].kind else { return false };
        self.shared.machine.inside(&attributes.path).symlink_metadata().is_err()
    }
}
