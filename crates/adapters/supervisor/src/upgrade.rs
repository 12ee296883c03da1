//! Replaces a supervisor of an older release. Its machines end with it, so that waits until all of them have stopped.

use std::io;
use std::path::Path;

use muster_provider::{MachineState, Supervised};
use muster_types::upgrade::is_older;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::protocol::{Identity, Reply, Request};
use crate::{Client, running, wire};

impl Supervised for Client {
    fn needs_new_supervisor(&self) -> bool {
        self.older_supervisor()
            .is_some_and(|older| !older.program.speaks_protocol() || starts_another_program(&older, &self.program))
    }
}

impl Client {
    /// Ends an older supervisor whose machines have all stopped. The next request starts this program in its place.
    pub(crate) async fn end_idle_older_supervisor(&self) -> io::Result<()> {
        // Both providers of a cluster have the same supervisor.
        static ENDING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _one = ENDING.lock().await;
        let Some(older) = self.older_supervisor() else { return Ok(()) };
        let has_vms = older.program.speaks_protocol();
        let lists = [Some(Request::List), has_vms.then(|| Request::Vms(Box::new(Request::List)))];
        for list in lists.iter().flatten() {
            if !self.are_stopped(list).await? {
                return Ok(());
            }
        }

        kill(Pid::from_raw(older.pid.cast_signed()), Signal::SIGTERM)?;
        self.wait_end(&older).await
    }

    fn older_supervisor(&self) -> Option<Identity> {
        running::find(&self.layout).filter(|identity| is_older(&identity.program.release))
    }

    async fn are_stopped(&self, list: &Request) -> io::Result<bool> {
        let Some(stream) = running::connect(&self.layout).await? else { return Ok(false) };
        wire::send(&stream, list, &[]).await?;
        let Some((Reply::Machines(machines), _)) = wire::receive(&stream).await? else { return Ok(false) };
        Ok(machines.iter().all(|machine| matches!(machine.state, MachineState::Stopped | MachineState::Failed)))
    }
}

/// A supervisor starts its machines with whatever program is now at the path from which it was started itself.
fn starts_another_program(supervisor: &Identity, program: &Path) -> bool {
    let Ok(started_from) = fs_err::read_link(format!("/proc/{}/exe", supervisor.pid)) else { return true };
    Path::new(started_from.to_string_lossy().trim_end_matches(" (deleted)")) != program
}
