//! Forwards TCP connections to the active controller. TLS ends there, so a standby checks and sees nothing.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_cluster::state::controllers::Member;
use muster_http_api::{resolve_and_connect, watch_connection};
use muster_stdx::{OnError, Supervisor};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

/// Each needs two descriptors, of which a process may have 1,024 by default.
const CONNECTIONS_MAX: usize = 400;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) member: Member,
    /// The end of its lease, as far as it is known here.
    pub(super) until: Instant,
}

/// Closes new connections at once while no controller is known to be active. That tells clients to try another address, and
/// other controllers that this one is not active.
pub(super) async fn run(
    listener: Arc<TcpListener>,
    targets: watch::Receiver<Option<Target>>,
) -> Result<(), Infallible> {
    let (supervisor, places) = (Supervisor::new(), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
    let _connections = supervisor.token().drop_guard();
    loop {
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let target = targets.borrow().clone().filter(|target| target.until > Instant::now());
        let (Some(Target { member, .. }), Ok(place)) = (target, Arc::clone(&places).try_acquire_owned()) else {
            continue;
        };
        let targets = targets.clone();
        supervisor.spawn("a forwarded connection", OnError::Log, async move {
            let _place = place;
            tokio::select! {
                // Either end closes the connection.
                result = relay(client, &member) => result,
                () = replaced(targets, &member) => Ok(()),
            }
        });
    }
}

async fn relay(mut client: TcpStream, to: &Member) -> io::Result<()> {
    let mut server = tokio::time::timeout(CONNECT_TIMEOUT, resolve_and_connect(to.host.clone(), to.port)).await??;
    watch_connection(&client)?;
    watch_connection(&server)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

async fn replaced(mut targets: watch::Receiver<Option<Target>>, member: &Member) {
    // An error means that this controller has stopped waiting.
    let _has_ended =
        targets.wait_for(|target| target.as_ref().is_some_and(|target| target.member != *member)).await.is_err();
}
