//! Reads hosts that need not belong to a cluster, and says what will work on them. Changes nothing.

mod accounts;
mod findings;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use muster_app::env::{SSH_CONFIG, SUDO_PASSWORD};
use muster_app::error::Failure;
use muster_engine::compile::recipes;
use muster_files::Disk;
use muster_provider::Finding;
pub use muster_provider::Verdict;
use muster_recipe::Recipe;
pub use muster_ssh::Target;
use muster_ssh::{Client, Problem, Session, Settings, SshError};
use muster_types::{Redacted, host_facts};
use schemars::JsonSchema;
use serde::Serialize;

pub use self::accounts::{Account, Accounts, Expiry};
use self::findings::Answer;
use crate::context::Context;

const TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Serialize, JsonSchema)]
pub struct ExaminedHost {
    pub host: String,
    /// The worst verdict of its findings.
    pub verdict: Verdict,
    pub findings: Vec<Finding>,
    /// It has answered as root, and belongs to no cluster.
    pub is_free: bool,
    /// Not in reports, which have no names of people.
    #[serde(skip)]
    pub accounts: Accounts,
    /// It runs a firewall that Muster can open.
    #[serde(skip)]
    pub has_firewall: bool,
}

impl ExaminedHost {
    /// A host of which nothing else is known.
    pub fn new(host: String, findings: Vec<Finding>) -> Self {
        let verdict = findings.iter().map(|finding| finding.verdict).fold(Verdict::Good, Verdict::max);
        Self { host, verdict, findings, is_free: false, accounts: Accounts::default(), has_firewall: false }
    }
}

pub struct HostExamination {
    pub hosts: Vec<ExaminedHost>,
    pub login_password: Option<Redacted<String>>,
    pub sudo_password: Option<Redacted<String>>,
}

/// The hosts of a list such as `n[1-3],ops@n7`, each once.
pub fn host_names(list: &str) -> Result<Vec<String>, Failure> {
    Ok(targets(list)?.iter().map(ToString::to_string).collect())
}

pub fn targets(list: &str) -> Result<Vec<Target>, Failure> {
    let hint = "separate hosts by commas: 'n[01-16]', ops@10.0.0.7:2222";
    let mut targets = Target::parse_all(list).map_err(|error| Failure::usage(error, hint))?;
    let mut seen = BTreeSet::new();
    targets.retain(|target| seen.insert(target.clone()));
    if targets.is_empty() { Err(Failure::usage("no host given", hint)) } else { Ok(targets) }
}

/// Asks for the passwords that the hosts need, if somebody can answer.
pub async fn examine(list: &str, context: &Context) -> Result<HostExamination, Failure> {
    let recipes: Vec<Recipe> =
        recipes(&*Disk::within(None), Path::new(".")).into_iter().filter_map(|listed| listed.recipe.ok()).collect();
    examine_targets(&targets(list)?, &recipes, context).await
}

/// The same with findings about only these recipes.
pub async fn examine_targets(
    targets: &[Target],
    recipes: &[Recipe],
    context: &Context,
) -> Result<HostExamination, Failure> {
    let config = std::env::var_os(SSH_CONFIG).filter(|path| !path.is_empty()).map(Into::into);
    let client = Client::new(Settings { config, ..Settings::new(&context.paths.runtime) })?;
    context.reporter.detail("logging in to the hosts");

    let log_in = || join_all(targets.iter().map(|target| Box::pin(client.connect(target))));
    let mut sessions = log_in().await;
    if let Some(password) = ask("to log in to", &sessions, |error| error.password_method().is_some(), context)? {
        client.set_password(password);
        sessions = log_in().await;
    }

    let mut sudo_password = std::env::var(SUDO_PASSWORD).ok().map(Redacted::new).or_else(|| client.password());
    let mut roots = as_root(&sessions, sudo_password.as_ref()).await;
    if let Some(password) = ask("for sudo on", &roots, |error| error.problem == Problem::SudoPassword, context)? {
        roots = as_root(&sessions, Some(&password)).await;
        sudo_password = Some(password);
    }

    let logins = targets.iter().zip(sessions).zip(roots);
    let hosts = join_all(logins.map(|((target, own), root)| examine_host(target, own, root, recipes))).await;
    Ok(HostExamination { hosts, login_password: client.password(), sudo_password })
}

type Login = Result<Session, SshError>;

fn ask(
    purpose: &str,
    logins: &[Login],
    needs_it: fn(&SshError) -> bool,
    context: &Context,
) -> Result<Option<Redacted<String>>, Failure> {
    let lacking = logins.iter().filter_map(|login| login.as_ref().err()).find(|error| needs_it(error));
    let Some(error) = lacking.filter(|_| context.reporter.is_interactive()) else { return Ok(None) };
    let password = context.reporter.password(&format!("Password {purpose} {} and the other hosts", error.host))?;
    Ok(Some(password).filter(|password| !password.expose().is_empty()))
}

async fn as_root(sessions: &[Login], password: Option<&Redacted<String>>) -> Vec<Login> {
    join_all(sessions.iter().map(async |session| Box::pin(session.clone()?.as_root(password)).await)).await
}

/// Without root's rights, it reads what the account may.
async fn examine_host(target: &Target, own: Login, root: Login, recipes: &[Recipe]) -> ExaminedHost {
    let mut findings =
        vec![root.as_ref().map_or_else(findings::of_refusal, |_| Finding::good("log-in", "works, with root's rights"))];
    let (mut is_free, mut has_firewall) = (false, false);
    if let Ok(session) = root.as_ref().or(own.as_ref()) {
        match Box::pin(read(session)).await {
            Ok(answer) => {
                findings.extend(answer.findings(recipes));
                is_free = root.is_ok() && !answer.is_member();
                has_firewall = answer.has_firewall();
            }
            Err(error) => findings.push(findings::of_refusal(&error)),
        }
    }
    // Not as root, since the name of the log-in is among them.
    let mut listing = String::new();
    if let Ok(session) = &own {
        listing += &Box::pin(run(session, include_str!("accounts.sh"))).await.unwrap_or_default();
    }
    if let Ok(session) = &root {
        listing += "\n";
        listing += &Box::pin(run(session, accounts::EXPIRIES)).await.unwrap_or_default();
    }
    let accounts = Accounts::parse(&listing);
    ExaminedHost { is_free, accounts, has_firewall, ..ExaminedHost::new(target.to_string(), findings) }
}

async fn read(session: &Session) -> Result<Answer, SshError> {
    let script = muster_cloudinit::host::script(include_str!("read.sh")) + &host_facts::script();
    Ok(Answer::parse(&run(session, &script).await?))
}

async fn run(session: &Session, script: &str) -> Result<String, SshError> {
    let late = |_| SshError::new(session.target(), Problem::Failed, "no answer within a minute");
    tokio::time::timeout(TIMEOUT, session.run(script)).await.map_err(late)??.text()
}
