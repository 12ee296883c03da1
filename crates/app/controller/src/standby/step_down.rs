//! Turns the active controller into a standby when another one has taken over, or may have.
//!
//! Without the database it stays active as long as every other controller shows that it is not. Its answers then renew the leases
//! of workers, so that their tasks continue.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use futures_util::future::join_all;
use muster_cluster::state::controllers::{Controllers, Member};
use muster_http_api::resolve_and_connect;
use muster_server::Controller;
use muster_sql::{HeldLease, Server};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::time::{sleep, timeout};

use super::Turn;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// After this time without a renewal, no standby forwards to this controller any more.
const UNCONFIRMED: Duration = Duration::from_secs(7);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// After an outage, the others get this many readings to announce themselves again before they are forgotten.
const READINGS_KEPT: u32 = 10;

pub(crate) fn add(controller: &mut Controller, turn: Turn) {
    controller.service("lease of the active controller", move |token| async move {
        let others = Mutex::new(Vec::new());
        tokio::select! {
            // None of them has anything to finish.
            () = token.cancelled() => Ok(()),
            never = list_others(&turn.server, &turn.me, &others) => match never {},
            reason = watch(&turn.lease, &others) => Err(restart(&reason)),
        }
    });
}

/// Replaces this process by a new one with the same arguments, so that no work of its turn can continue. Returns only if that
/// has failed.
pub(crate) fn restart(reason: &str) -> std::io::Error {
    tracing::warn!("{reason}: this controller becomes a standby");
    let mut words = std::env::args_os();
    // The running program, even if its file has been replaced meanwhile.
    std::process::Command::new("/proc/self/exe").arg0(words.next().unwrap_or_default()).args(words).exec()
}

/// Returns why this controller must not stay active.
async fn watch(lease: &HeldLease, others: &Mutex<Vec<(Member, u32)>>) -> String {
    loop {
        if lease.is_lost() {
            return "another controller has taken over".to_owned();
        }
        if lease.since_renewal() > UNCONFIRMED {
            let others: Vec<Member> = others.lock().iter().map(|(member, _)| member.clone()).collect();
            let answers = join_all(others.iter().map(is_inactive)).await;
            if let Some((other, _)) = others.iter().zip(answers).find(|(_, is_inactive)| !is_inactive)
                && lease.since_renewal() > UNCONFIRMED
            {
                return format!("the database is unavailable, and the controller at {other} may have taken over");
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Keeps each of the others with the number of readings that have lacked it.
async fn list_others(server: &Server, me: &Member, others: &Mutex<Vec<(Member, u32)>>) -> Infallible {
    loop {
        let server = server.clone();
        if let Ok(Ok(Controllers { present, .. })) =
            tokio::task::spawn_blocking(move || Controllers::read(&server)).await
        {
            let mut others = others.lock();
            others.retain_mut(|(member, missed)| {
                *missed += 1;
                *missed < READINGS_KEPT && !present.contains(member)
            });
            others.extend(present.into_iter().filter(|member| member.id != me.id).map(|member| (member, 0)));
        }
        sleep(LIST_INTERVAL).await;
    }
}

/// A standby without an active controller closes the connection. An active one waits for the client, as does a frozen one.
async fn is_inactive(member: &Member) -> bool {
    let probe = async {
        match resolve_and_connect(member.host.clone(), member.port).await {
            Ok(mut stream) => stream.read_u8().await.is_err_and(|error| error.kind() == ErrorKind::UnexpectedEof),
            Err(error) => error.kind() == ErrorKind::ConnectionRefused,
        }
    };
    timeout(PROBE_TIMEOUT, probe).await.unwrap_or(false)
}
