//! Says with which credentials storage systems are used.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use muster_http_api::{ClientSettings, HeaderValue, HttpClient, Proxies, Trust};
use muster_types::Redacted;
use muster_types::text;
use serde::{Deserialize, Serialize};

use crate::Result;

/// The variables that lead to credentials, by the beginning of their names.
const PREFIXES: [&str; 13] = [
    "AWS_",
    "HOME",
    "KRB5CCNAME",
    "MUSTER_S3_",
    "MUSTER_SSH_CONFIG",
    "NETRC",
    "OPENDAL_",
    "OS_",
    "PATH",
    "SSH_AUTH_SOCK",
    "SSL_CERT_FILE",
    "ST_",
    "XDG_CONFIG_HOME",
];

/// It is independent of the process, so that another one can continue a transfer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Access {
    pub variables: BTreeMap<String, Redacted<String>>,
    /// The credentials of a guest, who must not use those of this machine's user.
    pub login: Option<Login>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Login {
    /// Empty for anonymous access.
    pub user: String,
    pub password: Redacted<String>,
}

/// The result of a log-in to Swift.
#[derive(Clone)]
pub struct SwiftSession {
    pub client: HttpClient,
    /// Of the account.
    pub url: String,
    pub token: HeaderValue,
}

impl Access {
    pub fn of_process() -> Self {
        let texts =
            std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let is_needed = |name: &str| {
            PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || name.to_ascii_lowercase().ends_with("_proxy")
        };
        let variables = texts.filter(|(name, _)| is_needed(name)).map(|(name, value)| (name, Redacted::new(value)));
        Self { variables: variables.collect(), login: None }
    }

    /// An empty variable counts as not set.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(|value| value.expose().as_str()).filter(|value| !value.is_empty())
    }

    pub fn exposed(&self) -> BTreeMap<String, String> {
        self.variables.iter().map(|(name, value)| (name.clone(), value.expose().clone())).collect()
    }

    pub(crate) fn http_client(&self) -> Result<HttpClient> {
        Ok(HttpClient::new(ClientSettings {
            trust: self.get("SSL_CERT_FILE").map_or(Trust::System, |file| Trust::Files(vec![file.into()])),
            proxies: Proxies::from_environment(|name| self.get(name).map(str::to_owned))?,
            ..ClientSettings::default()
        }))
    }

    /// The guest's credentials, or those for this host in `~/.netrc`.
    pub(crate) fn login_for(&self, host: &str) -> std::io::Result<Option<Login>> {
        if let Some(login) = &self.login {
            return Ok(Some(login.clone()).filter(|login| !login.user.is_empty()));
        }
        let file = self.get("NETRC").map(PathBuf::from).or_else(|| Some(Path::new(self.get("HOME")?).join(".netrc")));
        let Some(file) = file else { return Ok(None) };
        let Ok(bytes) = fs_err::read(&file) else { return Ok(None) };
        Ok(in_netrc(&text::decode(&file.display(), &bytes)?, host))
    }
}

/// The entry `default` is ignored: it would send a password to any server.
fn in_netrc(text: &str, host: &str) -> Option<Login> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let word = regex::Regex::new(r#""((?:[^"\\]|\\.)*)"|\S+"#).ok()?;
    let text = lines.collect::<Vec<_>>().join(" ");
    let mut words = word.captures_iter(&text).map(|found| {
        found
            .get(1)
            .map_or_else(|| found[0].to_owned(), |inner| inner.as_str().replace("\\\"", "\"").replace("\\\\", "\\"))
    });
    let (mut is_host, mut user, mut password) = (false, None, None);
    while let Some(key) = words.next() {
        match key.as_str() {
            "machine" | "default" if is_host => break,
            "machine" => is_host = words.next()?.eq_ignore_ascii_case(host),
            "login" => user = words.next().filter(|_| is_host),
            "password" => password = words.next().filter(|_| is_host),
            _ => {}
        }
    }
    Some(Login { user: user?, password: Redacted::new(password?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn netrc_gives_only_the_entry_of_the_host() {
        let text = "# machine b\r\nmachine a login x password y\r\nmachine B\n login me\n password \"a \\\"b\"\ndefault login z password z";
        let login = in_netrc(text, "b").unwrap();
        assert_eq!((login.user.as_str(), login.password.expose().as_str()), ("me", "a \"b"));
        assert!(in_netrc(text, "c").is_none());
    }
}
