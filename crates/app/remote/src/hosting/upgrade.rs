//! Gives an installed controller this program, and refuses to send commands to a controller of another release.

use std::cmp::Ordering;

use muster_api::Health;
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::installation::PROGRAM;
use muster_cluster::handover::orders::Order;
use muster_ssh::Client;
use muster_ssh::install::Programs;
use muster_transport::{ControllerClient, TransportError};

use super::host::Host;
use crate::over_ssh::{self, SshAccess, ssh_failure};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The release of a controller.
pub struct Release(String);

/// How a controller runs, which decides how it gets another program.
#[derive(Debug, Clone, Copy)]
pub enum Placement {
    /// On this machine, with this process id.
    Local(i32),
    /// `muster state move` has installed it, and it is reached by SSH.
    InstalledBySsh,
    /// The same, but it is reached through its socket.
    InstalledHere,
    Elsewhere,
}

impl Release {
    pub async fn of(client: &ControllerClient) -> Result<Self, TransportError> {
        Ok(Self(client.get::<Health>("the health", "/api/v1/health").await?.version))
    }

    fn order(&self) -> Ordering {
        muster_types::natural_order(&self.0, VERSION)
    }

    /// A command line and its files mean the same only to programs of one release.
    pub fn require_same(&self, placement: Placement) -> Result<(), Failure> {
        let hint = match (self.order(), placement) {
            (Ordering::Equal, _) => return Ok(()),
            (Ordering::Greater, _) => format!("install Muster {} on this machine", self.0),
            (Ordering::Less, Placement::Local(process)) => {
                format!("restart `muster serve` (process {process}) with this program; nodes keep running")
            }
            (Ordering::Less, Placement::InstalledBySsh) => "run `muster upgrade`, which updates it".to_owned(),
            (Ordering::Less, Placement::InstalledHere) => {
                "run `muster context add NAME --server ssh://THIS_HOST` here, and then `muster upgrade`".to_owned()
            }
            (Ordering::Less, Placement::Elsewhere) => {
                "install this program on its machine, and restart `muster serve`; nodes keep running".to_owned()
            }
        };
        let message = format!("nothing was done: the controller has Muster {}, and this program is {VERSION}", self.0);
        Err(Failure::usage(message, hint).because(ErrorCode::OtherRelease))
    }
}

/// Updates a controller of an earlier release. Returns whether it was one.
pub async fn catch_up(access: &SshAccess, release: &Release, context: &Context) -> Result<bool, Failure> {
    if release.order().is_ge() {
        return Ok(false);
    }
    upgrade(access, release, context).await.map(|()| true)
}

/// Gives the controller this program, unless it has a newer one. The controller converts its state when it starts.
pub async fn upgrade(access: &SshAccess, release: &Release, context: &Context) -> Result<(), Failure> {
    let name = &access.target.host;
    let order = release.order();
    if order.is_gt() {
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
    context.reporter.notice(&format!("Updating the controller on {name} from {} to {VERSION}.", release.0));
    Box::pin(host.install_program()).await?;
    host.text("start restart").await.map(drop)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_of_another_release_is_refused_with_the_step_for_the_older_side() {
        let check = |version: &str| Release(version.to_owned()).require_same(Placement::Local(7));
        assert!(check(VERSION).is_ok());
        for (version, step) in [("0.5.0", "restart `muster serve` (process 7)"), ("99.0.0", "install Muster 99.0.0")] {
            let refusal = check(version).unwrap_err();
            assert_eq!(refusal.cause(), ErrorCode::OtherRelease);
            assert!(refusal.hint().starts_with(step), "{}", refusal.hint());
        }
    }
}
