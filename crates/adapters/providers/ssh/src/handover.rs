//! Remembers what hosts have kept when they left, for those that join the cluster again at once.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use muster_ssh::{Session, SshError, Target};
use muster_types::shell::quote;
use parking_lot::Mutex;

use crate::claim::FUNCTIONS;

/// Later, somebody may have given the host other accounts with the same names.
const VALIDITY: Duration = Duration::from_mins(10);

/// The output of the removal script of each host, with its time.
#[derive(Debug, Default)]
pub(crate) struct Handovers(Mutex<HashMap<Target, (Instant, String)>>);

impl Handovers {
    pub(crate) fn remember(&self, host: &Target, output: &str) {
        let mut all = self.0.lock();
        all.retain(|_, (time, _)| time.elapsed() < VALIDITY);
        all.insert(host.clone(), (Instant::now(), output.to_owned()));
    }

    /// For a host that has just been claimed.
    pub(crate) async fn deliver(&self, host: &Target, session: &Session) -> Result<(), SshError> {
        let recent = self.0.lock().remove(host).filter(|(time, _)| time.elapsed() < VALIDITY);
        let Some((_, output)) = recent else { return Ok(()) };
        session
            .run(&format!("{}{FUNCTIONS}inherit {}", muster_ssh::install::FUNCTIONS, quote(&output)))
            .await?
            .text()
            .map(drop)
    }
}
