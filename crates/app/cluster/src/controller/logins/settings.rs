//! Writes the log-ins of the controller as settings of `ssh`, and tries them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use muster_app::error::Failure;
use muster_ssh::{Client, Settings, Target, known_hosts_name};
use muster_stdx::{FileLock, LockMode, write_atomic};

use super::{Account, Login, Logins};
use crate::context::Context;
use crate::controller::own_key;
use crate::state::operators;
use crate::store::controller_dir::ControllerDir;

const KNOWN_HOSTS: &str = "known_hosts";
/// Several routes are tried while a client waits for the answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(6);
/// For hosts that are not listed, and for what the list does not set.
const OTHER_SETTINGS: &str = "Match all\n  Include ~/.ssh/config /etc/ssh/ssh_config\n";

/// Who logs in.
struct User<'a> {
    /// `None`: the controller itself.
    operator: Option<&'a str>,
    /// All present operators. The account of one who has left may be locked.
    present: &'a BTreeSet<String>,
}

/// Brings the files up to date.
pub(super) fn write(context: &Context) -> Result<(), Failure> {
    let folder = own_key::folder(&context.paths);
    let _one = FileLock::acquire(fs_err::File::open(&folder)?, LockMode::Exclusive)?;
    let (logins, present) = (Logins::read(context)?, present_operators(context)?);
    let accounts = logins.hosts.iter().flat_map(|login| &login.accounts);
    let operators: BTreeSet<_> = accounts.map(|account| Some(account.operator.as_str())).chain([None]).collect();

    let mut files =
        vec![(KNOWN_HOSTS.to_owned(), known_hosts(&logins)), (own_key::RESERVED.to_owned(), reserved(&logins))];
    for operator in operators {
        let name = operator.map_or_else(|| own_key::CONFIG.to_owned(), |name| format!("{}-{name}", own_key::CONFIG));
        files.push((name, config(&logins, &User { operator, present: &present }, &folder, &folder)));
    }
    for entry in fs_err::read_dir(&folder)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(own_key::CONFIG) && files.iter().all(|(wanted, _)| *wanted != name) {
            fs_err::remove_file(folder.join(name))?;
        }
    }
    for (name, text) in files {
        let path = folder.join(name);
        if !fs_err::read_to_string(&path).is_ok_and(|found| found == text) {
            write_atomic(&path, text.as_bytes(), 0o600)?;
        }
    }
    Ok(())
}

/// Runs a script on the host of `login`, which need not be stored yet. The error is a message.
pub(super) async fn run(
    logins: &Logins,
    login: &Login,
    account: Option<&str>,
    script: &str,
    context: &Context,
) -> Result<(), String> {
    let prepare = || -> Result<_, Failure> {
        let keys = own_key::folder(&context.paths);
        let trial = tempfile::Builder::new().prefix(".trial-").tempdir_in(&keys)?;
        let jump_hosts = logins.hosts.iter().filter(|other| other.place() != login.place()).cloned();
        let logins = Logins { hosts: std::iter::once(login.clone()).chain(jump_hosts).collect() };
        let user = User { operator: None, present: &present_operators(context)? };
        let file = trial.path().join(own_key::CONFIG);
        fs_err::write(&file, config(&logins, &user, &keys, trial.path()))?;
        fs_err::write(trial.path().join(KNOWN_HOSTS), known_hosts(&logins))?;
        let settings = Settings {
            config: Some(file),
            connect_timeout: CONNECT_TIMEOUT,
            login_timeout: LOGIN_TIMEOUT,
            ..Settings::new(&context.paths.runtime)
        };
        Ok((trial, Client::new(settings)?))
    };
    let (_trial, client) = prepare().map_err(|failure| failure.message())?;
    let target = Target { user: account.map(str::to_owned), port: login.listed_port, ..Target::new(&login.host) };
    let running = async { client.connect(&target).await?.run(script).await?.text() };
    Box::pin(running).await.map(drop).map_err(|error| error.to_string())
}

fn present_operators(context: &Context) -> Result<BTreeSet<String>, Failure> {
    let all = ControllerDir::of(&context.paths).operators().all().map_err(operators::failed)?;
    Ok(all.into_iter().filter(|operator| !operator.has_expired()).map(|operator| operator.name).collect())
}

impl User<'_> {
    fn account<'l>(&self, login: &'l Login) -> Option<&'l Account> {
        let unnamed = || login.accounts.iter().filter(|account| !account.is_named);
        let is_present = |account: &&Account| self.present.contains(&account.operator);
        let of = |operator: Option<&str>| unnamed().rfind(|account| Some(account.operator.as_str()) == operator);
        let password_owner = login.holding.as_ref().and_then(|holding| holding.password_owner.as_deref());
        of(self.operator)
            .or_else(|| of(password_owner).filter(is_present))
            .or_else(|| unnamed().find(is_present))
            .or_else(|| login.accounts.iter().find(is_present))
            .or_else(|| login.accounts.first())
    }
}

/// `keys` is the folder with the key, and `lists` that with the known hosts.
fn config(logins: &Logins, user: &User<'_>, keys: &Path, lists: &Path) -> String {
    let (key, known) = (keys.join(own_key::KEY), lists.join(KNOWN_HOSTS));
    let mut lines = vec!["# Written by Muster, which replaces this file.".to_owned()];
    for login in &logins.hosts {
        lines.extend([
            format!("Host {} {}", login.host, login.host.to_lowercase()),
            format!("  HostName {}", login.route.host_name.replace('%', "%%")),
            format!("  Port {}", login.route.port),
            format!("  ProxyJump {}", login.route.jump.as_deref().unwrap_or("none")),
            format!("  IdentityFile \"{}\"", key.display()),
            format!("  UserKnownHostsFile \"{}\"", known.display()),
            "  IdentitiesOnly yes\n  StrictHostKeyChecking yes\n  UpdateHostKeys no\n  CheckHostIP no".to_owned(),
        ]);
        lines.extend(user.account(login).map(|account| format!("  User {}", account.name)));
    }
    lines.push(OTHER_SETTINGS.to_owned());
    lines.join("\n")
}

fn reserved(logins: &Logins) -> String {
    let hosts = logins.reserved().map(|login| {
        // Naming an account that has the key already proves no access to it.
        let mut first = BTreeMap::new();
        for account in login.accounts.iter().filter(|account| account.has_key) {
            first.entry(&account.name).or_insert(&account.operator);
        }
        (login.host.to_lowercase(), first.into_values().collect::<Vec<_>>())
    });
    serde_json::json!(hosts.collect::<BTreeMap<_, _>>()).to_string()
}

fn known_hosts(logins: &Logins) -> String {
    let mut text = String::new();
    for login in &logins.hosts {
        let name = known_hosts_name(&login.route.host_name, login.route.port);
        for key in &login.host_keys {
            text.extend([name.as_str(), " ", key, "\n"]);
        }
    }
    text
}
