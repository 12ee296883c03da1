//! Reaches a controller through SSH, where an account of its host stands for the operator.

use std::path::PathBuf;

use muster_api::Health;
use muster_app::env::{OPERATOR, SSH_CONFIG};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::{self, Paths};
use muster_cluster::context::Context;
use muster_cluster::controller::installation::{ACCOUNTS_SOCKET, PROGRAM};
use muster_cluster::file::read::ReadOptions;
use muster_cluster::handover::orders::Order;
use muster_provider::HostLogin;
use muster_ssh::{Problem, Settings, SshError, Target};
use muster_sys::accounts::Database;
use muster_transport::{ControllerClient, TransportError};
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;

use crate::hosting::host::Host;
use crate::{connect, introduction};

pub const SCHEME: &str = "ssh://";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshAccess {
    pub target: Target,
    /// Replaces `~/.ssh/config`.
    pub config: Option<PathBuf>,
    /// Needed if several people share the account.
    pub operator: Option<String>,
}

impl SshAccess {
    /// If the host is among `known`, its settings there apply.
    pub fn parse(server: &str, known: &[HostLogin]) -> Result<Self, Failure> {
        let hint = "write ssh://HOST or ssh://ACCOUNT@HOST:PORT, with any name that `ssh` knows";
        let named: Target = server.parse().map_err(|error| Failure::usage(error, hint))?;
        let is_same =
            |login: &&HostLogin| login.host == named.host && named.port.is_none_or(|it| Some(it) == login.port);
        let Some(login) = known.iter().find(is_same) else {
            return Ok(Self { target: named, config: None, operator: None });
        };
        let listed = Target::of_login(login);
        let target = Target { user: named.user.or_else(|| listed.user.clone()), ..listed };
        Ok(Self { target, config: login.config.clone(), operator: None })
    }

    /// The same with the hosts of the cluster file in the current folder.
    pub fn parse_in_checkout(server: &str, context: &Context) -> Result<Self, Failure> {
        let compile = |file| context.quiet().compile(Some(file), &ReadOptions::default()).ok();
        let known = paths::default_file().and_then(compile).map(|compiled| introduction::logins_of(&compiled, context));
        Self::parse(server, &known.transpose()?.unwrap_or_default())
    }

    pub fn server(&self) -> String {
        format!("{SCHEME}{}", self.target)
    }

    /// The address for colleagues, who have their own accounts.
    pub fn public_server(&self) -> String {
        format!("{SCHEME}{}", Target { user: None, ..self.target.clone() })
    }

    pub fn client(&self) -> Result<ControllerClient, Failure> {
        let (settings, target) = (settings(self.config.clone(), &Paths::from_environment()?), self.target.clone());
        let open = move || {
            let (settings, target) = (settings.clone(), target.clone());
            Box::pin(async move {
                settings
                    .tunnel(&target, &format!("exec {PROGRAM} connect-controller"))
                    .await
                    .map_err(|error| tunnel_error(&error))
            }) as _
        };
        Ok(ControllerClient::of_account(Box::new(open), named_operator().or_else(|| self.operator.clone())))
    }

    /// Logs in anew whenever the controller asks, so that no edit of its host locks this computer out.
    pub async fn witness(&self, name: &str, paths: &Paths) -> Result<(), Failure> {
        let settings = settings(self.config.clone(), paths);
        let line = format!("exec {PROGRAM} connect-controller --witness {name}");
        let tunnel = settings.tunnel(&self.target, &line).await.map_err(|error| ssh_failure(&error))?;
        let client = muster_ssh::Client::new(settings)?;
        Ok(Box::pin(muster_ssh::witness::answer(tunnel, &client, &self.target)).await?)
    }

    /// Finds the operator that this person is. One who can become root on the host is added, with the role `admin`.
    pub async fn identify(mut self, context: &Context) -> Result<Self, Failure> {
        let resolving = muster_ssh::Client::new(settings(self.config.clone(), &context.paths))?;
        let account = resolving.resolve(&self.target).await.map_err(|error| ssh_failure(&error))?.user;
        let is_named = self.operator.is_some();
        let name = self.operator.take().unwrap_or_else(|| person(&account));
        let Err(refusal) = self.caller(Some(&name)).await? else { return Ok(Self { operator: Some(name), ..self }) };

        // The only operator of an account may also be a colleague who shares it.
        let only = if is_named { None } else { self.caller(None).await?.ok() };
        if only.as_ref() == Some(&account) {
            return Ok(Self { operator: only, ..self });
        }
        let named = Self { operator: Some(name.clone()), ..self.clone() };
        match Box::pin(Host::connect(&named, context)).await {
            Ok(host) => {
                host.order::<()>(&Order::Admit { account }).await?;
                context
                    .reporter
                    .notice(&format!("{name} can become root on {}, and was added as an operator.", self.target.host));
                Ok(named)
            }
            Err(_) if only.is_some() => Ok(Self { operator: only, ..self }),
            Err(failure) => {
                context.reporter.notice(&format!("You cannot add yourself: {}", failure.message()));
                Err(connect::failure(refusal))
            }
        }
    }

    /// The inner error says that there is no such operator.
    async fn caller(&self, operator: Option<&str>) -> Result<Result<String, TransportError>, Failure> {
        let client = Self { operator: operator.map(str::to_owned), ..self.clone() }.client()?;
        match client.get::<Health>("the health", "/api/v1/health").await {
            Ok(health) => Ok(Ok(health.caller)),
            Err(error) if error.refusal() == Some("no_operator") => Ok(Err(error)),
            Err(error) => Err(connect::failure(error)),
        }
    }
}

pub(crate) fn client_on_host() -> ControllerClient {
    let open = || {
        Box::pin(async {
            let place = ACCOUNTS_SOCKET.to_owned();
            UnixStream::connect(ACCOUNTS_SOCKET).await.map_err(|source| TransportError::NoController { place, source })
        }) as _
    };
    ControllerClient::of_account(Box::new(open), named_operator())
}

pub(crate) fn settings(config: Option<PathBuf>, paths: &Paths) -> Settings {
    let config = config.or_else(|| std::env::var_os(SSH_CONFIG).filter(|path| !path.is_empty()).map(Into::into));
    Settings { config, ..Settings::new(&paths.runtime) }
}

/// The name that this person gets as an operator, unless another one is given. `account` is that on the controller's host.
pub(crate) fn person(account: &str) -> String {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let author = variable("MUSTER_AUTHOR").or_else(|| variable("SUDO_USER"));
    let own = || Database::system().user_name(nix::unistd::getuid().as_raw());
    let name = named_operator().or(author).unwrap_or_else(own);
    let name = if name == "root" { account } else { &name };
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    name.split('@').next().unwrap_or_default().replace(|letter| !is_allowed(letter), "-")
}

fn named_operator() -> Option<String> {
    std::env::var(OPERATOR).ok().filter(|name| !name.is_empty())
}

pub(crate) fn ssh_failure(error: &SshError) -> Failure {
    let status = if error.problem.is_temporary() { ExitStatus::UNREACHABLE } else { ExitStatus::FAILED };
    Failure::new(error, error.problem.hint().replace("HOST", &error.host), status)
}

fn tunnel_error(error: &SshError) -> TransportError {
    let host = &error.host;
    if error.problem == Problem::Failed {
        return TransportError::Tunnel {
            message: format!("no controller responds on {host}: {}", error.detail),
            hint: format!(
                "see `ssh {host} systemctl status muster-controller`; if the host was reinstalled, run \
                 `muster --context local state restore BACKUP`"
            ),
            is_temporary: true,
        };
    }
    TransportError::Tunnel {
        message: format!("cannot reach the controller on {error}"),
        hint: error.problem.hint().replace("HOST", host),
        is_temporary: error.problem.is_temporary(),
    }
}
