//! Runs the check of a service once.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::BorrowedFd;
use std::time::Duration;

use muster_api::CheckKind;
use muster_failover::Check;

use super::address;
use super::commands::{Job, shell};
use super::process::{End, finish, spawn};
use crate::checks::attempt::{Miss, attempt};

const TIMEOUT_MS: u64 = 10_000;
const PORT_TIMEOUT_MS: u64 = 1000;

pub(super) fn timeout_ms(job: &Job) -> u64 {
    job.program.options.check_timeout_ms.unwrap_or(TIMEOUT_MS)
}

/// A command is cancelled when `stop` is readable.
pub(super) fn run(job: &Job, stop: BorrowedFd<'_>) -> Result<(), End> {
    match (&job.program.check, &job.program.options.check_url) {
        (Some(Check::Command(command)), _) => script(job, command, stop, "its check failed"),
        (Some(Check::Port(port)), _) => Ok(connect(job, *port)?),
        (None, Some(url)) => {
            get(url, timeout_ms(job)).map_err(|reason| format!("its HTTP check failed: {reason}").into())
        }
        (None, None) => Ok(()),
    }
}

/// `meaning`: what it means if the script fails.
pub(super) fn script(job: &Job, script: &str, stop: BorrowedFd<'_>, meaning: &str) -> Result<(), End> {
    finish(spawn(job, &shell(script))?, timeout_ms(job), Some(stop))
        .map_err(|end| if end == End::Stopped { end } else { End::Failed(format!("{meaning}: {end}")) })
}

fn connect(job: &Job, port: u16) -> Result<(), String> {
    let limit = Duration::from_millis(job.program.options.check_timeout_ms.unwrap_or(PORT_TIMEOUT_MS));
    let mut addresses = job.program.address.into_iter().chain([Ipv4Addr::LOCALHOST]).chain(address::own());
    let is_open = addresses.any(|ip| TcpStream::connect_timeout(&SocketAddr::from((ip, port)), limit).is_ok());
    is_open.then_some(()).ok_or_else(|| format!("nothing listens on port {port}"))
}

fn get(url: &str, limit_ms: u64) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let (kind, limit) = (CheckKind::Url { url: url.to_owned() }, Duration::from_millis(limit_ms));
    let target = IpAddr::from(Ipv4Addr::LOCALHOST).into();
    let asking = Box::pin(attempt(&kind, &target));
    let result = runtime.block_on(async { tokio::time::timeout(limit, asking).await });
    muster_stdx::shut_down(runtime);
    let answer = result.map_err(|_| format!("no answer within {limit_ms} ms"))?;
    answer.map_err(|(Miss::NotYet(reason) | Miss::Never(reason))| reason)
}
