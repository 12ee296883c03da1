//! Saves the wait for hosts that are away: one brief attempt to connect decides for all callers.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use muster_api::AGENT_PORT;
use muster_provider::Dialer as _;
use muster_ssh::{Client, Problem, SshDialer, SshError, Target};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::record::{Record, Route};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a host that has not answered is not asked again.
const RESULT_KEPT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Absences(Mutex<Vec<Arc<AwayHost>>>);

struct AwayHost {
    record: Record,
    silent_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Absences {
    pub(crate) fn expect(&self, record: Record) {
        self.0.lock().push(Arc::new(AwayHost { record, silent_at: tokio::sync::Mutex::default() }));
    }

    /// Fails for a host that is away, and does not answer.
    pub(crate) async fn check(&self, client: &Client, target: &Target) -> Result<(), SshError> {
        let host = self.0.lock().iter().find(|host| host.record.is_at(target)).cloned();
        let Some(host) = host else { return Ok(()) };
        let mut silent_at = host.silent_at.lock().await;
        if silent_at.is_none_or(|at| at.elapsed() > RESULT_KEPT) {
            if Box::pin(answers(client, &host.record)).await {
                return Ok(());
            }
            *silent_at = Some(Instant::now());
        }
        Err(SshError::new(target, Problem::Unreachable, "it is marked as away"))
    }
}

async fn answers(client: &Client, record: &Record) -> bool {
    let attempt = match (&record.route, record.login_address.or(record.address)) {
        (Some(Route::Direct(ip)), _) => timeout(CONNECT_TIMEOUT, TcpStream::connect((*ip, AGENT_PORT))).await,
        (Some(Route::Jump(jump)), Some(ip)) => {
            let Ok(session) = client.connect_jump(jump).await else { return false };
            timeout(LOGIN_TIMEOUT, SshDialer::new(session).connect((ip, AGENT_PORT).into())).await
        }
        _ => return matches!(timeout(LOGIN_TIMEOUT, client.connect(&record.target)).await, Ok(Ok(_))),
    };
    attempt.is_ok_and(|result| result.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused))
}
