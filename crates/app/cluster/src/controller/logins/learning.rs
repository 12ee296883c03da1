//! Compares what an administrator's `ssh` knows about hosts with the log-ins of the controller, and adds what is missing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use futures_util::future::join_all;
use muster_app::error::Failure;
use muster_ssh::Target;
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Account, Login, Logins, Route, place, settings};
use crate::context::Context;
use crate::controller::installation::Installation;
use crate::controller::own_key;

const HOSTS_MAX: usize = 64;
const KEYS_MAX: usize = 32;
const CHECKED_MAX: usize = 256;

/// A host as the settings of an administrator describe it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HostView {
    /// The name and the port in the cluster file.
    pub host: String,
    pub listed_port: Option<u16>,
    /// Where `ssh` connects.
    pub host_name: String,
    pub port: u16,
    pub account: String,
    /// Whether the cluster file names the account. If not, the settings of `ssh` do.
    pub is_account_named: bool,
    /// From `known_hosts`: the type and the text of each.
    pub host_keys: BTreeSet<String>,
}

/// The hosts that the administrator should log in to.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CheckedHosts")]
pub struct Checked {
    /// The controller's key, as a line of `authorized_keys`.
    pub public_key: String,
    pub unknown: Vec<UnknownHost>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UnknownHost {
    /// Its position in the request.
    pub index: usize,
    /// The keys of the host, if the controller can log in there. Then only the administrator's account is new.
    pub host_keys: Option<BTreeSet<String>>,
}

/// The result of an administrator's log-in.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Introduction {
    pub view: HostView,
    /// Whether the controller can log in to the host already.
    pub is_known: bool,
    /// Whether the account has got the controller's key.
    pub has_key: bool,
    /// As the host has them.
    pub host_keys: BTreeSet<String>,
    /// The host's own address in the connection.
    pub address: Option<IpAddr>,
    /// A host that the controller knows, and through which it shall connect.
    pub jump: Option<String>,
}

/// Logs in only where a view is new. Changes nothing.
pub async fn check(views: &[HostView], operator: &str, context: &Context) -> Result<Checked, Failure> {
    require_few(views.len())?;
    let (public_key, logins) = (installation(context)?.public_key, &Logins::read(context)?);
    let mut checks = Vec::new();
    for (index, view) in views.iter().enumerate() {
        let login = logins.find(&view.place());
        if login
            .is_some_and(|login| login.checked.contains(&view.digest(operator)) && !refusal(login, context).exists())
        {
            continue;
        }
        checks.push(async move {
            let Some(login) = login else { return UnknownHost { index, host_keys: None } };
            let works = Box::pin(settings::run(logins, login, None, ":", context)).await.is_ok();
            UnknownHost { index, host_keys: works.then(|| login.host_keys.clone()) }
        });
    }
    Ok(Checked { public_key, unknown: join_all(checks).await })
}

/// Returns for each host why the controller cannot log in there, if so.
pub async fn add(all: &[Introduction], operator: &str, context: &Context) -> Result<Vec<Option<String>>, Failure> {
    require_few(all.len())?;
    installation(context)?;
    all.iter().try_for_each(Introduction::check)?;
    let logins = Logins::read(context)?;
    let mut trials = Vec::new();
    for introduction in all {
        trials.push(Box::pin(introduction.try_out(&logins, operator, context)));
    }
    let (learned, problems): (Vec<_>, Vec<_>) = join_all(trials).await.into_iter().unzip();
    Logins::change(context, |logins| {
        for login in learned.iter().flatten() {
            logins.put(login.clone());
        }
    })?;
    for file in learned.iter().flatten().map(|login| refusal(login, context)).filter(|file| file.exists()) {
        fs_err::remove_file(file)?;
    }
    Ok(problems)
}

/// The file that exists if the host has refused the key since its last introduction.
fn refusal(login: &Login, context: &Context) -> PathBuf {
    own_key::folder(&context.paths).join(own_key::REFUSALS).join(&login.host)
}

fn installation(context: &Context) -> Result<Installation, Failure> {
    let other = || Failure::usage("this controller was not installed by `muster state move`", "");
    Installation::here(context)?.ok_or_else(other)
}

fn require_few(count: usize) -> Result<(), Failure> {
    if count <= HOSTS_MAX {
        return Ok(());
    }
    Err(Failure::usage(format!("a request has at most {HOSTS_MAX} hosts"), "send several"))
}

impl HostView {
    pub fn place(&self) -> String {
        place(&self.host, self.listed_port)
    }

    fn digest(&self, operator: &str) -> String {
        hex::encode(&Sha256::digest(serde_json::json!([operator, self]).to_string())[..12])
    }
}

impl Introduction {
    /// Everything goes into settings of `ssh`, where other text could run commands.
    fn check(&self) -> Result<(), Failure> {
        let HostView { host, listed_port, host_name, port, account, host_keys, .. } = &self.view;
        let invalid = |error: muster_ssh::TargetError| Failure::usage(error, "");
        Target { port: *listed_port, ..Target::new(host) }.check().map_err(invalid)?;
        Target { user: Some(account.clone()), port: Some(*port), ..Target::new(host_name) }.check().map_err(invalid)?;
        self.jump.as_deref().map(str::parse::<Target>).transpose().map_err(invalid)?;

        let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=@.-".contains(&byte));
        let is_key = |key: &String| key.split_once(' ').is_some_and(|(kind, text)| is_word(kind) && is_word(text));
        if self.host_keys.len() + host_keys.len() <= KEYS_MAX && self.host_keys.iter().chain(host_keys).all(is_key) {
            return Ok(());
        }
        Err(Failure::usage(format!("the host keys of {host} are not valid"), "check `known_hosts`"))
    }

    /// Returns what is to be stored, and why the controller cannot log in.
    async fn try_out(&self, logins: &Logins, operator: &str, context: &Context) -> (Option<Login>, Option<String>) {
        let known = logins.find(&self.view.place());
        let account = Some(self.view.account.as_str());
        if let Some(known) = known.filter(|_| self.is_known) {
            // A log-in that works is never replaced: the name may lead to another host on this person's computer.
            let works = self.has_key && settings::run(logins, known, account, ":", context).await.is_ok();
            let login = if works { self.with_account(known.clone(), operator) } else { known.clone() };
            return (Some(self.confirmed(login, operator)), None);
        }

        let candidates = self.routes().into_iter().map(|route| self.login(route, known, operator)).collect::<Vec<_>>();
        let mut problem = None;
        for login in candidates.iter().filter(|_| self.has_key) {
            match settings::run(logins, login, account, ":", context).await {
                Ok(()) => return (Some(self.confirmed(login.clone(), operator)), None),
                Err(message) => problem = problem.or(Some(message)),
            }
        }
        // A password of the cluster file may still work, and a key that was added must be withdrawn one day.
        let untried = candidates.into_iter().next().filter(|login| known.is_none() && !login.host_keys.is_empty());
        (untried, problem)
    }

    /// The name may be known only on the person's computer.
    fn routes(&self) -> Vec<Route> {
        let first = Route { host_name: self.view.host_name.clone(), port: self.view.port, jump: self.jump.clone() };
        let address = self.address.map(|address| address.to_string()).filter(|address| *address != first.host_name);
        let second = address.map(|host_name| Route { host_name, ..first.clone() });
        std::iter::once(first).chain(second).collect()
    }

    fn login(&self, route: Route, known: Option<&Login>, operator: &str) -> Login {
        let host_keys = &self.host_keys | &self.view.host_keys;
        // A host that was reinstalled has lost the key in all accounts.
        let same = known.filter(|known| !known.host_keys.is_disjoint(&host_keys));
        let login = Login {
            host: self.view.host.clone(),
            listed_port: self.view.listed_port,
            route,
            host_keys,
            accounts: same.map(|known| known.accounts.clone()).unwrap_or_default(),
            checked: BTreeSet::new(),
            added_at: Timestamp::now(),
            was_used: known.is_some_and(|known| known.was_used),
            is_backup_target: known.is_some_and(|known| known.is_backup_target),
            holding: known.and_then(|known| known.holding.clone()),
        };
        let mut login = self.with_account(login, operator);
        // The account that was preferred does not work.
        login.accounts.rotate_right(1);
        login
    }

    fn with_account(&self, mut login: Login, operator: &str) -> Login {
        let account = Account {
            name: self.view.account.clone(),
            operator: operator.to_owned(),
            is_named: self.view.is_account_named,
            has_key: self.has_key,
        };
        login.accounts.retain(|other| *other != Account { has_key: other.has_key, ..account.clone() });
        login.accounts.push(account);
        login
    }

    /// With a CA for host keys, a view would not show that its host was reinstalled, so it is checked each time.
    fn confirmed(&self, mut login: Login, operator: &str) -> Login {
        if login.checked.len() >= CHECKED_MAX {
            login.checked.clear();
        }
        if !self.view.host_keys.is_empty() {
            login.checked.insert(self.view.digest(operator));
        }
        login
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn introduction(change: impl FnOnce(&mut Introduction)) -> Introduction {
        let view = HostView {
            host: "n1".to_owned(),
            listed_port: None,
            host_name: "10.0.0.1".to_owned(),
            port: 22,
            account: "ann".to_owned(),
            is_account_named: false,
            host_keys: ["ssh-ed25519 AAAA+/=".to_owned()].into(),
        };
        let host_keys = BTreeSet::new();
        let mut introduction =
            Introduction { view, is_known: false, has_key: true, host_keys, address: None, jump: None };
        change(&mut introduction);
        introduction
    }

    #[test]
    fn no_field_can_add_a_setting() {
        assert!(introduction(|_| {}).check().is_ok());
        let fields: [fn(&mut Introduction, String); 6] = [
            |it, text| it.view.host = text,
            |it, text| it.view.host_name = text,
            |it, text| it.view.account = text,
            |it, text| it.jump = Some(text),
            |it, text| it.view.host_keys = [format!("ssh-rsa {text}")].into(),
            |it, text| it.host_keys = [format!("ssh-rsa {text}")].into(),
        ];
        for set in fields {
            for text in ["a\nProxyCommand x", "a b", "*", "\"a"] {
                assert!(introduction(|it| set(it, text.to_owned())).check().is_err(), "{text}");
            }
        }
    }
}
