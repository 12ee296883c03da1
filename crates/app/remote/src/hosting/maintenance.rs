//! Updates an installed controller, and waits for it while its host reboots.

use std::time::Duration;

use muster_api::Health;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::controller_dir::installation::PROGRAM;
use muster_cluster::controller_dir::orders::Order;
use muster_cluster::controller_dir::restart::{HostRestart, RestartResult};
use muster_ssh::Client;
use muster_ssh::install::Programs;
use muster_stdx::Backoff;
use muster_transport::ControllerClient;
use muster_types::NodeName;

use super::host::Host;
use crate::connect;
use crate::over_ssh::{self, SshAccess, ssh_failure};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Servers with much memory take long to boot.
const RESTART_TIMEOUT: Duration = Duration::from_mins(20);

/// Gives the controller this program, unless it has a newer one.
pub async fn upgrade(access: &SshAccess, context: &Context) -> Result<(), Failure> {
    let health: Health = access.client()?.get("the health", "/api/v1/health").await.map_err(connect::failure)?;
    let name = &access.target.host;
    let order = muster_types::natural_order(&health.version, VERSION);
    if order.is_gt() {
        context
            .reporter
            .notice(&format!("The controller on {name} has version {}, which is newer than this one.", health.version));
        return Ok(());
    }
    if order.is_eq() && Box::pin(has_same_build(access, context)).await? {
        return Ok(());
    }

    let host = match Box::pin(Host::connect(access, context)).await {
        Ok(host) => host,
        Err(failure) if order.is_eq() => {
            context.reporter.notice(&format!("The controller keeps its own build of {VERSION}: {}", failure.message()));
            return Ok(());
        }
        Err(failure) => {
            let message = format!("nothing was upgraded, because the controller comes first: {}", failure.message());
            return Err(Failure::new(message, failure.hint(), failure.status()));
        }
    };
    host.order::<()>(&Order::RequireIdle).await?;
    context.reporter.notice(&format!("Updating the controller on {name} from {} to {VERSION}.", health.version));
    Box::pin(host.install_program()).await?;
    host.text("start restart").await.map(drop)
}

/// For a controller that this program cannot update. An older one would give the agents its own version.
pub async fn require_current(client: &ControllerClient, hint: &str) -> Result<(), Failure> {
    let health: Health = client.get("the health", "/api/v1/health").await.map_err(connect::failure)?;
    require_version(&health.version, VERSION, hint)
}

fn require_version(of_controller: &str, own: &str, hint: &str) -> Result<(), Failure> {
    if muster_types::natural_order(of_controller, own).is_ge() {
        return Ok(());
    }
    let message = format!("nothing was upgraded, because the controller comes first, and has version {of_controller}");
    Err(Failure::usage(message, hint))
}

/// Needs no root.
async fn has_same_build(access: &SshAccess, context: &Context) -> Result<bool, Failure> {
    let client = Client::new(over_ssh::settings(access.config.clone(), &context.paths))?;
    let reading =
        async { client.connect(&access.target).await?.run(&format!("uname -m; sha256sum <{PROGRAM}")).await?.text() };
    let text = Box::pin(reading).await.map_err(|error| ssh_failure(&error))?;
    let (machine, hash) = text.split_once('\n').unwrap_or_default();
    let own = Programs::new(std::env::current_exe()?).for_machine(machine).await;
    // Without a build for that processor, there is nothing to compare.
    Ok(own.map_or(true, |own| hash.starts_with(own.sha256())))
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_are_not_upgraded_by_an_older_controller() {
        let accepted = ["0.9.0", "0.10.0", "0.11.0"].map(|version| require_version(version, "0.10.0", "").is_ok());
        assert_eq!(accepted, [false, true, true]);
    }
}
