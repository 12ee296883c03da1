//! Reads the section `notify`, which says where the controller sends messages and heartbeats.

mod schema;

use std::fmt;
use std::time::Duration;

use muster_doc::read::{Field, Findings, MapReader, Read};
use muster_doc::{Diagnostic, Tree, codes, suggest};
use muster_spec::{ClusterSpec, Section};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const WEBHOOKS_MAX: usize = 16;
const HEARTBEAT_DEFAULT: Duration = Duration::from_mins(1);
const HEARTBEAT_MIN: Duration = Duration::from_secs(1);

/// The section, in the form in which the state keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notify {
    pub mail: Option<Mail>,
    pub webhooks: Vec<WebAddress>,
    pub heartbeat: Option<Heartbeat>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mail {
    pub to: Vec<String>,
    pub from: Option<String>,
    pub server: MailServer,
    pub login: Option<Login>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailServer {
    pub host: String,
    pub port: u16,
    /// `smtps://`: TLS begins before the first command.
    pub has_implicit_tls: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    pub user: String,
    /// The name of the secret with the password.
    pub secret: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebAddress {
    Url(String),
    /// The name of a secret that contains the URL.
    Secret(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub url: WebAddress,
    pub every: Duration,
}

struct MailAddress(String);

impl Section for Notify {
    const KEY: &'static str = "notify";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(mut map) = MapReader::new(field.tree, "`notify`", out) else { return Self::default() };
        let mail = map.optional("mail", out);
        let webhooks: Vec<WebAddress> = map.list("webhooks", true, out);
        if let Some(field) = map.field("webhooks").filter(|_| webhooks.len() > WEBHOOKS_MAX) {
            field.wrong(&format!("at most {WEBHOOKS_MAX} URLs"), "remove some", out);
        }
        let heartbeat = map.optional("heartbeat", out);
        map.finish(out);
        Self { mail, webhooks, heartbeat }
    }

    fn schema() -> Value {
        schema::notify()
    }
}

impl Notify {
    /// Reports the names of secrets that the file lacks.
    pub fn check(spec: &ClusterSpec) -> Vec<Diagnostic> {
        let Some(section) = spec.blocks.get(Self::KEY) else { return Vec::new() };
        let mut urls: Vec<&Tree> = Vec::new();
        if let Some(webhooks) = section.get("webhooks") {
            urls.extend(webhooks.as_seq().unwrap_or(std::slice::from_ref(webhooks)));
        }
        urls.extend(section.get("heartbeat").map(|heartbeat| heartbeat.get("url").unwrap_or(heartbeat)));
        urls.retain(|tree| tree.as_str().is_some_and(is_name_of_secret));
        let password = section.get("mail").and_then(|mail| mail.get("password"));

        let known: Vec<&str> = spec.secrets.iter().map(|secret| secret.name.value.as_str()).collect();
        let unknown = urls.into_iter().chain(password).filter_map(|tree| {
            let name = tree.as_str().filter(|name| !known.contains(name))?;
            // The text may be a password, so only the excerpt of the file shows it.
            let message = "`notify` needs the name of a secret here, and `secrets` has none of this name";
            let hint = match suggest::closest(name, known.iter().copied()) {
                Some(closest) => format!("did you mean `{closest}`?"),
                None => "define one, as in `secrets: { alerts: env:ALERTS }`, and write its name here".to_owned(),
            };
            Some(Diagnostic::error(codes::READ_CHOICE, message, hint).at(tree.span, "not a secret of the file"))
        });
        unknown.collect()
    }
}

impl Read for Mail {
    fn read(field: &Field<'_>, out: &mut Findings) -> Option<Self> {
        const RECIPIENTS: &str = "name the recipients, as in `to: admins@example.org`";
        let mut map = MapReader::new(field.tree, "`mail`", out)?;
        let to: Vec<MailAddress> = map.list("to", true, out);
        if map.get("to").is_none_or(|tree| tree.is_null() || tree.as_seq().is_some_and(<[Tree]>::is_empty)) {
            map.missing("to", RECIPIENTS, out);
        }
        let from: Option<MailAddress> = map.optional("from", out);
        let server = map.required("server", "name it, as in `server: smtp://mail.example.org`", out);

        let user: Option<String> = map.optional("user", out);
        let secret: Option<String> = map.optional("password", out);
        if user.is_some() != secret.is_some() {
            let missing = if user.is_some() { "password" } else { "user" };
            map.missing(missing, "give both `user` and `password`, or neither", out);
        }
        map.finish(out);
        Some(Self {
            to: to.into_iter().map(|address| address.0).collect(),
            from: from.map(|address| address.0),
            server: server?,
            login: user.zip(secret).map(|(user, secret)| Login { user, secret }),
        })
    }
}

impl Read for MailAddress {
    fn read(field: &Field<'_>, out: &mut Findings) -> Option<Self> {
        let text = String::read(field, out)?;
        let is_local_part = |local: &str| {
            let is_allowed = |letter: char| letter.is_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(letter);
            local.split('.').all(|word| !word.is_empty() && word.chars().all(is_allowed))
        };
        if text.split_once('@').is_some_and(|(local, domain)| is_local_part(local) && is_host_name(domain)) {
            return Some(Self(text));
        }
        field.wrong("a mail address", "write it without a name, as in `admins@example.org`", out);
        None
    }
}

impl Read for MailServer {
    fn read(field: &Field<'_>, out: &mut Findings) -> Option<Self> {
        let server = Self::parse(&String::read(field, out)?);
        if server.is_none() {
            let message = "`server` must be `smtp://HOST` or `smtps://HOST`, with an optional port";
            let hint = "write it as in `smtp://mail.example.org:587`; a log-in goes into `user` and `password`";
            out.push(Diagnostic::error(codes::READ_TYPE, message, hint).at(field.tree.span, "not a mail server"));
        }
        server
    }
}

impl MailServer {
    fn parse(text: &str) -> Option<Self> {
        let (has_implicit_tls, default_port, place) = match text.split_once("://")? {
            ("smtp", place) => (false, 25, place),
            ("smtps", place) => (true, 465, place),
            _ => return None,
        };
        let place = place.trim_end_matches('/');
        let (host, port) = match place.rsplit_once(':').filter(|_| !place.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
            None => (place, default_port),
        };
        let host = match host.strip_prefix('[') {
            Some(address) => address.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok()?.to_string(),
            None => is_host_name(host).then(|| host.to_owned())?,
        };
        Some(Self { host, port, has_implicit_tls })
    }
}

impl fmt::Display for MailServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, has_implicit_tls } = self;
        let scheme = if *has_implicit_tls { "smtps" } else { "smtp" };
        if host.contains(':') { write!(f, "{scheme}://[{host}]:{port}") } else { write!(f, "{scheme}://{host}:{port}") }
    }
}

impl Read for WebAddress {
    fn read(field: &Field<'_>, out: &mut Findings) -> Option<Self> {
        let text = String::read(field, out)?;
        if is_name_of_secret(&text) {
            return Some(Self::Secret(text));
        }
        if authority(&text).is_some_and(|host| !host.contains('@')) && text.chars().all(|it| it.is_ascii_graphic()) {
            return Some(Self::Url(text));
        }
        let message =
            format!("`{}` needs an http or https URL without a user name, or the name of a secret", field.name);
        let hint = "a URL that contains a token belongs into `secrets`";
        out.push(Diagnostic::error(codes::READ_TYPE, message, hint).at(field.tree.span, "not such a URL"));
        None
    }
}

/// Leaves out the path, which often contains a token.
impl fmt::Display for WebAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url(url) => f.write_str(authority(url).unwrap_or_default()),
            Self::Secret(name) => write!(f, "the URL in the secret `{name}`"),
        }
    }
}

impl Read for Heartbeat {
    fn read(field: &Field<'_>, out: &mut Findings) -> Option<Self> {
        if field.tree.as_map().is_none() {
            return Some(Self { url: WebAddress::read(field, out)?, every: HEARTBEAT_DEFAULT });
        }
        let mut map = MapReader::new(field.tree, "`heartbeat`", out)?;
        let url = map.required("url", "give a URL, or the name of a secret that contains one", out);
        let every = map.optional("every", out).unwrap_or(HEARTBEAT_DEFAULT);
        if let Some(field) = map.field("every").filter(|_| every < HEARTBEAT_MIN) {
            field.wrong("at least 1s", "write a longer time, as in `1m`", out);
        }
        map.finish(out);
        Some(Self { url: url?, every })
    }
}

fn is_name_of_secret(text: &str) -> bool {
    !text.contains(':')
}

fn is_host_name(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "-_".contains(letter);
    text.split('.').all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

/// The host and port of an http or https URL.
fn authority(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    rest.split(['/', '?', '#']).next().filter(|host| !host.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mail_servers_get_the_port_of_their_scheme() {
        let shown = |text| MailServer::parse(text).map(|server| server.to_string());
        assert_eq!(shown("smtp://mail").as_deref(), Some("smtp://mail:25"));
        assert_eq!(shown("smtps://[::1]/").as_deref(), Some("smtps://[::1]:465"));
        assert_eq!(shown("smtp://[::1]:587").as_deref(), Some("smtp://[::1]:587"));
        for wrong in ["mail", "http://mail", "smtp://", "smtp://mail:0", "smtp://ada:word@mail", "smtp://mail/path"] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}
