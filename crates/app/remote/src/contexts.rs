//! Stores the known controllers by name, with address and credentials, in a private file of the user.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::{Paths, config_folder};
use muster_cluster::controller::installation::ACCOUNTS_SOCKET;
use muster_cluster::store::backend;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_transport::{ControllerAddress, ControllerClient, Proof};
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::over_ssh::{self, SshAccess};

/// The name of the context for this machine.
pub const LOCAL: &str = "local";
/// The name of the context that people have on the host of an installed controller.
const ON_HOST: &str = "controller";
const VERSION: u32 = 1;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Contexts {
    version: u32,
    /// The controller that commands go to; `None`: this machine.
    pub current: Option<String>,
    #[serde(rename = "contexts")]
    pub known: BTreeMap<String, RemoteAccess>,
    #[serde(skip)]
    path: PathBuf,
}

/// The address and credentials of a controller.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemoteAccess {
    Https {
        host: String,
        port: u16,
        /// The hosts and ports of other controllers of the same state.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        others: Vec<(String, u16)>,
        fingerprint: String,
        #[serde(flatten)]
        key: Key,
    },
    /// A controller of another user on this machine, whose socket is open to our group.
    Socket(PathBuf),
    /// A controller that knows us by the account to which we log in on its host.
    Ssh(SshAccess),
    /// The same for people who work on that host.
    ThisHost,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Key {
    Token(Redacted<String>),
    /// Certificate and key in PEM format, concatenated.
    Certificate(Redacted<String>),
}

impl Contexts {
    /// Reads the file, which need not exist.
    pub fn read() -> Result<Self, Failure> {
        let path = path()?;
        let text = match fs_err::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::initial(path)),
            Err(error) => return Err(error.into()),
        };
        let read: Option<Self> = serde_json::from_slice(&text).ok().filter(|found: &Self| found.version == VERSION);
        let Some(read) = read else {
            let message = format!("{} cannot be read by this version", path.display());
            return Err(Failure::new(
                message,
                "remove it, and add the contexts again: `muster context add`",
                ExitStatus::FAILED,
            ));
        };
        Ok(Self { path, ..read })
    }

    /// On the host of an installed controller, commands go there unless this user has a state. Root has that of the controller.
    fn initial(path: PathBuf) -> Self {
        let has_no_state = || Paths::from_environment().is_ok_and(|paths| !backend::exists(&paths));
        let is_on_host = Path::new(ACCOUNTS_SOCKET).exists() && !nix::unistd::geteuid().is_root() && has_no_state();
        let current = is_on_host.then(|| ON_HOST.to_owned());
        let known = current.iter().map(|name| (name.clone(), RemoteAccess::ThisHost)).collect();
        Self { version: VERSION, current, known, path }
    }

    pub fn write(&self) -> Result<(), Failure> {
        if let Some(folder) = self.path.parent() {
            muster_stdx::create_private_dir(folder)?;
        }
        let text = serde_json::to_vec_pretty(self).map_err(anyhow::Error::from)?;
        Ok(muster_stdx::write_atomic(&self.path, &text, 0o600)?)
    }

    /// Makes a context the current one, and saves the list.
    pub fn select(&mut self, name: &str) -> Result<(), Failure> {
        self.choose(Some(name))?;
        self.current = (name != LOCAL).then(|| name.to_owned());
        self.write()
    }

    /// Forgets a context, and saves the list.
    pub fn remove(&mut self, name: &str) -> Result<(), Failure> {
        self.known.remove(name).ok_or_else(|| self.unknown(name))?;
        self.current.take_if(|current| current == name);
        self.write()
    }

    /// Returns the named context, else the current one. `None`: this machine.
    pub fn choose(&self, named: Option<&str>) -> Result<Option<&RemoteAccess>, Failure> {
        match named.or(self.current.as_deref()) {
            None | Some(LOCAL) => Ok(None),
            Some(name) => self.known.get(name).map(Some).ok_or_else(|| self.unknown(name)),
        }
    }

    /// The same, if it is reached by SSH.
    pub fn over_ssh(&self, named: Option<&str>) -> Result<Option<&SshAccess>, Failure> {
        Ok(match self.choose(named)? {
            Some(RemoteAccess::Ssh(access)) => Some(access),
            _ => None,
        })
    }

    /// A client of the named or current controller, which may be that of this machine.
    pub fn client(&self, named: Option<&str>, paths: &Paths) -> Result<ControllerClient, Failure> {
        self.choose(named)?
            .map_or_else(|| Ok(ControllerClient::local(ControllerDir::of(paths).socket)), RemoteAccess::client)
    }

    /// Finds a context by name or by the address of its controller.
    pub fn called(&self, server: &str) -> Result<String, Failure> {
        if server == LOCAL || self.known.contains_key(server) {
            return Ok(server.to_owned());
        }
        let address = server.trim_start_matches("https://").trim_end_matches('/');
        let is_there = |access: &RemoteAccess| match access {
            RemoteAccess::Https { host, port, others, .. } => {
                let is_named = |host: &str, port: u16| address == host || address == format!("{host}:{port}");
                is_named(host, *port)
                    || others.iter().any(|(host, port)| is_named(host, *port))
                    || server == access.server()
            }
            RemoteAccess::Socket(_) | RemoteAccess::Ssh(_) | RemoteAccess::ThisHost => server == access.server(),
        };
        let found = self.known.iter().find(|(_, access)| is_there(access));
        found.map(|(name, _)| name.clone()).ok_or_else(|| {
            let hint = format!(
                "add it with `muster context add NAME --server {server}`, using credentials with the role `work`"
            );
            Failure::usage(format!("unknown controller {server}"), hint)
        })
    }

    pub fn unknown(&self, name: &str) -> Failure {
        let names: Vec<&str> = std::iter::once(LOCAL).chain(self.known.keys().map(String::as_str)).collect();
        Failure::usage(format!("unknown context `{name}`"), format!("known contexts: {}", names.join(", ")))
    }
}

impl RemoteAccess {
    /// The address in the form that `--server` takes.
    pub fn server(&self) -> String {
        match self {
            Self::Https { host, port, others, .. } => {
                let url = |host: &str, port: u16| {
                    if host.contains(':') {
                        format!("https://[{host}]:{port}")
                    } else {
                        format!("https://{host}:{port}")
                    }
                };
                let others = others.iter().map(|(host, port)| url(host, *port));
                std::iter::once(url(host, *port)).chain(others).collect::<Vec<_>>().join(",")
            }
            Self::Socket(path) => format!("unix:{}", path.display()),
            Self::Ssh(access) => access.server(),
            Self::ThisHost => format!("unix:{ACCOUNTS_SOCKET}"),
        }
    }

    /// Whether `muster state move` has installed the controller.
    pub fn is_installed(&self) -> bool {
        matches!(self, Self::Ssh(_) | Self::ThisHost)
    }

    pub fn fingerprint(&self) -> &str {
        match self {
            Self::Https { fingerprint, .. } => fingerprint,
            Self::Socket(_) | Self::Ssh(_) | Self::ThisHost => "",
        }
    }

    pub fn client(&self) -> Result<ControllerClient, Failure> {
        let (address, others, key) = match self {
            Self::Socket(path) => return Ok(ControllerClient::local(path.clone())),
            Self::Ssh(access) => return access.client(),
            Self::ThisHost => return Ok(over_ssh::client_on_host()),
            Self::Https { host, port, others, fingerprint, key } => {
                (ControllerAddress { host: host.clone(), port: *port, fingerprint: fingerprint.clone() }, others, key)
            }
        };
        let proof = match key {
            Key::Token(token) => Proof::Token(token.clone()),
            // The certificate and the key are each read from the same text by their type of PEM block.
            Key::Certificate(both) => {
                Proof::Certificate { certificate_pem: both.expose().clone(), key_pem: both.clone() }
            }
        };
        Ok(ControllerClient::any_of(address, others, proof).map_err(anyhow::Error::from)?)
    }
}

fn path() -> Result<PathBuf, Failure> {
    let folder = config_folder().ok_or_else(|| {
        Failure::usage("no folder for settings: neither HOME nor XDG_CONFIG_HOME is set", "set HOME or XDG_CONFIG_HOME")
    })?;
    Ok(folder.join("contexts.json"))
}
