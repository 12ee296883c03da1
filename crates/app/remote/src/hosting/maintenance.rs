//! Waits for an installed controller while its host reboots.

use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::controller::restart::{HostRestart, RestartResult};
use muster_stdx::Backoff;
use muster_transport::ControllerClient;
use muster_types::NodeName;

/// Servers with much memory take long to boot.
const RESTART_TIMEOUT: Duration = Duration::from_mins(20);

/// After the connection was lost: waits for the controller. `None` if no reboot of its host was the cause.
pub async fn await_restart(
    client: &ControllerClient,
    context: &Context,
) -> Result<Option<(NodeName, RestartResult)>, Failure> {
    context.reporter.notice("Waiting for the controller, whose host may be rebooting.");
    let mut backoff = Backoff::from_millis(1000, 5000).within(RESTART_TIMEOUT);
    while backoff.wait().await {
        // A host that boots refuses log-ins in many ways.
        match client.get::<Option<HostRestart>>("the reboot", "/api/v1/host/restart").await {
            Ok(None) => return Ok(None),
            Ok(Some(HostRestart { node, result: Some(result), .. })) => return Ok(Some((node, result))),
            Ok(Some(_)) | Err(_) => {}
        }
    }
    let message = format!(
        "the controller has not finished the reboot of its host within {} minutes",
        RESTART_TIMEOUT.as_secs() / 60
    );
    Err(Failure::new(message, "check the console of that host, then `muster status`", ExitStatus::TIMED_OUT))
}
