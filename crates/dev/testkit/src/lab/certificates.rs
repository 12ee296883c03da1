//! Gives the scripts of a lab the functions that check certificates.

use std::time::Duration;

use crate::stripped::built_program;
use crate::{Lab, Output, Running, Sandbox, guide};

const SCRIPT_TIMEOUT: Duration = Duration::from_mins(20);

pub struct Certificates;

impl Lab<Certificates> {
    pub fn new() -> Self {
        Self::with(Sandbox::new(built_program()), Certificates)
    }

    pub fn with_images() -> Self {
        Self::with(Sandbox::new(built_program()).with_images(), Certificates)
    }

    /// Runs a script, which must succeed.
    #[track_caller]
    pub fn run(&self, script: &str) -> Output {
        self.start_script(script).wait_within(SCRIPT_TIMEOUT).success()
    }

    pub fn start_script(&self, script: &str) -> Running {
        guide::shell(&self.sandbox, &(guide::scripts(&["certificates/functions"]) + script))
    }
}
