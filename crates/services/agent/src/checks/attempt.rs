//! Makes a single attempt at a health check.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::process::{Command, Stdio};
use std::time::Duration;

use muster_api::check_text::{one_line, reason_in};
use muster_api::{CheckKind, MysqlLogin};
use muster_http_api::{UrlError, http_get, resolve_and_connect};
use muster_program::{Finished, Program, RunError};
use muster_stdx::chain;
use muster_sys::session::End;
use muster_transport::{LoginError, mysql_login};
use tokio::net::TcpStream;

use crate::exec::Account;

const NETWORK_LONGEST: Duration = Duration::from_secs(5);
/// Commands may query databases and queues, which takes longer.
const COMMAND_LONGEST: Duration = Duration::from_secs(30);
/// Exit code of `getent` for an unknown name.
const NAME_NOT_FOUND: i32 = 2;

/// What the checks know about their node.
pub(crate) struct Target {
    pub(super) address: IpAddr,
    /// The units that systemd may skip for their conditions.
    pub(super) resting_units: BTreeSet<String>,
}

impl From<IpAddr> for Target {
    fn from(address: IpAddr) -> Self {
        Self { address, resting_units: BTreeSet::new() }
    }
}

/// Why an attempt failed.
#[derive(Debug)]
pub(crate) enum Miss {
    NotYet(String),
    /// Another attempt would not help.
    Never(String),
}

pub(super) fn longest(kind: &CheckKind) -> Duration {
    match kind {
        CheckKind::Command { .. } | CheckKind::Unit { .. } => COMMAND_LONGEST,
        CheckKind::Ping | CheckKind::Agent | CheckKind::Port { .. } | CheckKind::Url { .. } | CheckKind::Mysql(_) => {
            NETWORK_LONGEST
        }
    }
}

pub(crate) async fn attempt(kind: &CheckKind, target: &Target) -> Result<(), Miss> {
    let address = target.address;
    match kind {
        CheckKind::Ping | CheckKind::Agent => Ok(()),
        CheckKind::Port { port } => match TcpStream::connect(SocketAddr::new(address, *port)).await {
            Ok(_) => Ok(()),
            Err(error) => Err(Miss::NotYet(describe_error(&error))),
        },
        CheckKind::Url { url } => ask(url).await,
        CheckKind::Command { command } => execute(command).await,
        CheckKind::Unit { name } => check_unit(name, &target.resting_units).await,
        CheckKind::Mysql(login) => log_in(login, address).await,
    }
}

/// Fails with the state of the unit or of its part, and the last lines of that log.
async fn check_unit(name: &str, resting: &BTreeSet<String>) -> Result<(), Miss> {
    let Some(unit) = super::units::fault(name, resting).await.map_err(Miss::NotYet)? else { return Ok(()) };
    let words = ["journalctl", "--quiet", "--output=cat", "--lines=2", &format!("_SYSTEMD_UNIT={}", unit.id)];
    let log = run(&words.map(str::to_owned)).await.map(|log| log.text()).unwrap_or_default();
    let log = if unit.is_skipped() { "a condition was not met at its last start".to_owned() } else { log };
    let separator = if log.trim().is_empty() { "" } else { ": " };
    Err(Miss::NotYet(one_line(&format!("{} is {}{separator}{log}", unit.id, unit.activity))))
}

async fn log_in(MysqlLogin { database, user, password }: &MysqlLogin, address: IpAddr) -> Result<(), Miss> {
    let stream = TcpStream::connect(SocketAddr::new(address, MysqlLogin::PORT)).await;
    let stream = stream.map_err(|error| Miss::NotYet(describe_error(&error)))?;
    match mysql_login(stream, user, password.expose(), database).await {
        Ok(()) => Ok(()),
        Err(error @ LoginError::Method { .. }) => Err(Miss::Never(one_line(&error.to_string()))),
        // Users and databases may be created after the server has started.
        Err(error) => Err(Miss::NotYet(one_line(&chain(&error)))),
    }
}

async fn ask(url: &str) -> Result<(), Miss> {
    match http_get(url, connect).await {
        Ok(200..=399) => Ok(()),
        Ok(status) => Err(Miss::NotYet(format!("it responds with status {status}"))),
        Err(error @ UrlError::Url) => Err(Miss::Never(error.to_string())),
        Err(UrlError::Connect { source, .. }) => Err(Miss::NotYet(describe_error(&source))),
        Err(error) => Err(Miss::NotYet(one_line(&chain(&error)))),
    }
}

/// Names are resolved by the node's own `getent`, which uses the node's libc and its modules. Resolving them inside this
/// static program could load the modules of another libc, and would block a thread without a time limit.
async fn connect(host: String, port: u16) -> io::Result<TcpStream> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return TcpStream::connect((address, port)).await;
    }
    if host.starts_with('-') {
        // `getent` would treat it as an option, and it is not a valid name.
        return Err(io::Error::other(format!("`{host}` is not a host name")));
    }
    let words = ["getent", "ahosts", &host].map(str::to_owned);
    let ran = match run(&words).await {
        // Images without `getent` are small and have no such modules either.
        Err(RunError::Start(error)) if error.kind() == io::ErrorKind::NotFound => {
            return resolve_and_connect(host, port).await;
        }
        Err(error) => return Err(error.into()),
        Ok(ran) => ran,
    };
    let mut addresses: Vec<IpAddr> = Vec::new();
    for line in ran.text().lines() {
        let address = line.split_whitespace().next().and_then(|word| word.parse().ok());
        // `getent` lists each address once per socket type.
        addresses.extend(address.filter(|address| !addresses.contains(address)));
    }
    let targets: Vec<SocketAddr> = addresses.into_iter().map(|address| (address, port).into()).collect();
    match ran.end {
        End::Code(0) if !targets.is_empty() => TcpStream::connect(&targets[..]).await,
        End::Code(0 | NAME_NOT_FOUND) => Err(io::Error::other(format!("no address is known for the name `{host}`"))),
        end => Err(io::Error::other(format!("looking up the name `{host}` failed: getent {}", ended(end)))),
    }
}

/// A single string is run by the shell; several are a program and its arguments.
async fn execute(words: &[String]) -> Result<(), Miss> {
    let shell;
    let words = match words {
        [] => return Err(Miss::Never("no command was given".to_owned())),
        [line] => {
            shell = ["/bin/sh", "-c", line].map(str::to_owned);
            &shell[..]
        }
        words => words,
    };
    let ran = run(words).await.map_err(|error| Miss::NotYet(one_line(&chain(&error))))?;
    if ran.end == End::Code(0) {
        return Ok(());
    }
    Err(Miss::NotYet(reason_in(&ran.text()).unwrap_or_else(|| format!("it {}", ended(ran.end)))))
}

/// Runs a program as the agent's user. The caller limits the time of the whole attempt.
async fn run(words: &[String]) -> Result<Finished, RunError> {
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).env_clear().envs(Account::own().environment()).current_dir("/").stdin(Stdio::null());
    Program::new(command, Program::UNLIMITED).keeping_tail().run().await
}

fn ended(end: End) -> String {
    match end {
        End::Code(code) => format!("ended with code {code}"),
        End::Signal(signal) => format!("was killed by signal {signal}"),
    }
}

fn describe_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset".to_owned(),
        io::ErrorKind::HostUnreachable => "host unreachable".to_owned(),
        io::ErrorKind::NetworkUnreachable => "network unreachable".to_owned(),
        io::ErrorKind::TimedOut => "no answer".to_owned(),
        _ => one_line(&error.to_string()),
    }
}
