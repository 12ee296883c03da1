//! The address of a controller, given directly or found as the program `muster` finds it.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;

use muster_types::Redacted;
use serde::Deserialize;

use crate::Error;

const LOCAL: &str = "local";

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Endpoint {
    #[non_exhaustive]
    Https {
        host: String,
        port: u16,
        /// The hosts and ports of other controllers of the same state, which are tried when one does not answer.
        #[serde(default)]
        others: Vec<(String, u16)>,
        /// Of the controller's CA, as `muster serve` prints it: `sha256:` and 64 hexadecimal digits.
        fingerprint: String,
        #[serde(flatten)]
        credentials: Credentials,
    },
    /// The Unix socket of a controller on this machine.
    Socket(PathBuf),
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Credentials {
    Token(Redacted<String>),
    /// An operator's certificate and its key, in PEM.
    Certificate(Redacted<String>),
}

/// The file of `muster context`.
#[derive(Default, Deserialize)]
struct Contexts {
    current: Option<String>,
    contexts: BTreeMap<String, Endpoint>,
}

impl Endpoint {
    /// A controller at this host and port. `others` are tried if it does not answer.
    pub fn https(address: (&str, u16), others: &[(&str, u16)], fingerprint: &str, credentials: Credentials) -> Self {
        let (host, port) = address;
        let others = others.iter().map(|(host, port)| ((*host).to_owned(), *port)).collect();
        Self::Https { host: host.to_owned(), port, others, fingerprint: fingerprint.to_owned(), credentials }
    }

    /// The context in `MUSTER_CONTEXT`, else the current one, else the controller of this machine.
    pub fn from_environment() -> Result<Self, Error> {
        let named = std::env::var("MUSTER_CONTEXT").ok().filter(|name| !name.is_empty());
        Self::context(&named.or(contexts()?.current).unwrap_or_else(|| LOCAL.to_owned()))
    }

    /// A controller that `muster context add` has stored; `local` is that of this machine.
    pub fn context(name: &str) -> Result<Self, Error> {
        let (found, missing) = if name == LOCAL {
            (local_socket().map(Self::Socket), "no controller is running on this machine".to_owned())
        } else {
            (contexts()?.contexts.remove(name), format!("unknown context `{name}`"))
        };
        found.ok_or(Error::Settings { message: missing })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Https { host, port, .. } => write!(f, "{host}:{port}"),
            Self::Socket(path) => write!(f, "{}", path.display()),
        }
    }
}

fn folder(variable: &str, in_home: &str) -> Option<PathBuf> {
    let named = std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    named.or_else(|| Some(std::env::home_dir()?.join(in_home)))
}

fn local_socket() -> Option<PathBuf> {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let without_session = folder("XDG_STATE_HOME", ".local/state").map(|state| state.join("run"));
    let is_root = std::env::home_dir().is_some_and(|home| home.as_os_str() == "/root");
    let folders = [runtime, without_session, is_root.then(|| "/run".into())].into_iter().flatten();
    folders.map(|folder| folder.join("muster/controller.sock")).find(|socket| socket.exists())
}

fn contexts() -> Result<Contexts, Error> {
    let Some(path) = folder("XDG_CONFIG_HOME", ".config").map(|folder| folder.join("muster/contexts.json")) else {
        return Ok(Contexts::default());
    };
    match fs_err::read(&path) {
        // The parser's message could quote a token.
        Ok(text) => serde_json::from_slice(&text)
            .map_err(|_| Error::Settings { message: format!("{} cannot be read by this version", path.display()) }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Contexts::default()),
        Err(error) => Err(Error::Settings { message: error.to_string() }),
    }
}
