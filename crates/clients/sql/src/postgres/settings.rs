//! Reads the settings of a connection as libpq does: from the URL, then a service file, then the environment.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use muster_http_api::{ClientCertificate, Trust};
use percent_encoding::percent_decode_str;

use super::timeline::NewestTimeline;
use crate::Error;

/// The known settings, each with its variable.
const KEYWORDS: [(&str, &str); 20] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("service", "PGSERVICE"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("requirepeer", "PGREQUIREPEER"),
    ("gssencmode", "PGGSSENCMODE"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
];
/// With `1`, it makes `require` the default of `sslmode`.
const REQUIRE_TLS: &str = "PGREQUIRESSL";
/// Variables that demand a check of the server which Muster does not make.
const UNSUPPORTED_VARIABLES: [&str; 3] = ["PGSSLCRL", "PGSSLCRLDIR", "PGREQUIREAUTH"];
/// Settings for which Muster has its own values.
const IGNORED: [&str; 10] = [
    "fallback_application_name",
    "load_balance_hosts",
    "ssl_max_protocol_version",
    "sslcompression",
    "sslnegotiation",
    "sslsni",
    "krbsrvname",
    "keepalives",
    "tcp_user_timeout",
    "client_encoding",
];
const SOCKET_FOLDER: &str = "/var/run/postgresql";
const SYSTEM_FOLDER: &str = "/etc/postgresql-common";
const PORT: u16 = 5432;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const EXAMPLE: &str = "write it like postgres://USER@HOST:5432/DATABASE?sslmode=verify-full";

type Values = BTreeMap<String, String>;

#[derive(Clone)]
pub struct Settings {
    /// The first one that accepts writes is used.
    pub(super) hosts: Vec<Host>,
    pub(super) user: String,
    pub(super) database: String,
    pub(super) options: Option<String>,
    pub(super) application: String,
    pub(super) connect_timeout: Duration,
    /// `None`: without TLS.
    pub(super) trust: Option<Trust>,
    pub(super) required: Required,
    /// The account under which the server behind a Unix socket must run.
    pub(super) peer: Option<String>,
    /// Shared by all clones.
    pub(super) newest: Arc<NewestTimeline>,
    /// Set by the first connection. A process that has read the older data of a replica must not write, and the reverse.
    pub(super) uses_replica: Arc<OnceLock<bool>>,
    /// Why the first connection has passed over other hosts.
    pub(super) first_refusals: Arc<OnceLock<Vec<String>>>,
    pub(super) certificate: Option<ClientCertificate>,
    password: Option<String>,
    password_file: PathBuf,
    /// Whether the URL itself contains a password.
    pub has_password_in_url: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Required {
    pub(super) tls: bool,
    pub(super) tls_1_3: bool,
    pub(super) channel_binding: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    /// The name in its certificate, or the folder of its socket.
    pub(super) name: String,
    pub(super) address: String,
    pub(super) port: u16,
}

impl Settings {
    pub fn from_environment(url: &str) -> Result<Self, Error> {
        Self::new(url, &|name| std::env::var(name).ok())
    }

    /// The variables that `new` reads, besides `HOME`.
    pub fn variables() -> impl Iterator<Item = &'static str> {
        KEYWORDS
            .into_iter()
            .map(|(_, name)| name)
            .chain(["PGSERVICEFILE", "PGSYSCONFDIR", REQUIRE_TLS])
            .chain(UNSUPPORTED_VARIABLES)
    }

    pub fn new(url: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let home = PathBuf::from(variable("HOME").unwrap_or_else(|| "/root".to_owned()));
        let mut values = super::keywords::parse(url).map_or_else(|| parse_url(url), Ok)?;
        let has_password_in_url = values.contains_key("password");
        if let Some(service) = values.get("service").cloned().or_else(|| variable("PGSERVICE")) {
            let file = variable("PGSERVICEFILE").map_or_else(|| home.join(".pg_service.conf"), PathBuf::from);
            let of_system =
                Path::new(variable("PGSYSCONFDIR").as_deref().unwrap_or(SYSTEM_FOLDER)).join("pg_service.conf");
            let found =
                read_service(&file, &service).or_else(|error| read_service(&of_system, &service).or(Err(error)));
            values = found?.into_iter().chain(values).collect();
        }
        for (keyword, name) in KEYWORDS {
            if let Some(value) = variable(name) {
                values.entry(keyword.to_owned()).or_insert(value);
            }
        }
        if variable(REQUIRE_TLS).is_some_and(|value| value.starts_with('1')) {
            values.entry("sslmode".to_owned()).or_insert_with(|| "require".to_owned());
        }
        refuse_unsupported(&values, &variable)?;
        let own_name = || muster_sys::accounts::Database::system().user_name(nix::unistd::geteuid().as_raw());
        let user = values.get("user").cloned().unwrap_or_else(own_name);
        let file = |keyword: &str, usual: &str| values.get(keyword).map_or_else(|| home.join(usual), PathBuf::from);
        let (trust, requires_tls) = trust(&values, file("sslrootcert", ".postgresql/root.crt"))?;
        let certificate = ClientCertificate {
            certificate: file("sslcert", ".postgresql/postgresql.crt"),
            key: file("sslkey", ".postgresql/postgresql.key"),
        };
        let seconds: Option<u16> =
            values.get("connect_timeout").map(|text| number("connect_timeout", text)).transpose()?;
        let timeout = seconds.filter(|seconds| *seconds > 0).map(|seconds| Duration::from_secs(seconds.into()));
        let has = |keyword: &str, value: &str| values.get(keyword).is_some_and(|own| own.eq_ignore_ascii_case(value));
        Ok(Self {
            hosts: hosts(&values)?,
            database: values.get("dbname").unwrap_or(&user).clone(),
            user,
            options: values.get("options").cloned(),
            application: values.get("application_name").map_or("muster", String::as_str).to_owned(),
            connect_timeout: timeout.unwrap_or(CONNECT_TIMEOUT),
            trust,
            required: Required {
                tls: requires_tls,
                tls_1_3: has("ssl_min_protocol_version", "TLSv1.3"),
                channel_binding: has("channel_binding", "require"),
            },
            peer: values.get("requirepeer").cloned(),
            newest: Arc::default(),
            uses_replica: Arc::default(),
            first_refusals: Arc::default(),
            certificate: (values.contains_key("sslcert") || certificate.certificate.exists()).then_some(certificate),
            password: values.get("password").cloned(),
            password_file: file("passfile", ".pgpass"),
            has_password_in_url,
        })
    }

    /// Keeps the newest timeline in this file, so that later processes refuse a former primary too.
    #[must_use]
    pub fn with_timeline_in(self, file: PathBuf) -> Self {
        let hosts = self.hosts.iter().map(|host| format!("{}:{}", host.address, host.port)).collect();
        Self { newest: Arc::new(NewestTimeline::in_file(file, hosts)), ..self }
    }

    #[must_use]
    pub fn without_replicas(self) -> Self {
        Self { uses_replica: Arc::new(false.into()), ..self }
    }

    /// For messages; it has no password.
    pub fn location(&self) -> String {
        let host = |Host { name, port, .. }: &Host| {
            if name.contains(':') { format!("[{name}]:{port}") } else { format!("{}:{port}", name.replace('/', "%2F")) }
        };
        format!("postgres://{}/{}", self.hosts.iter().map(host).collect::<Vec<_>>().join(","), self.database)
    }

    /// Reads the password file again, so that a running controller can use a changed password.
    pub(super) fn password(&self, host: &Host) -> Option<String> {
        if self.password.is_some() || self.ignored_password_file().is_some() {
            return self.password.clone();
        }
        let name = if host.name == SOCKET_FOLDER { "localhost" } else { host.name.as_str() };
        let text = fs_err::read_to_string(&self.password_file).ok()?;
        find_password(&text, [name, host.port.to_string().as_str(), self.database.as_str(), self.user.as_str()])
    }

    /// The password file, if others can access it.
    pub(super) fn ignored_password_file(&self) -> Option<&Path> {
        let is_open = fs_err::metadata(&self.password_file).is_ok_and(|found| found.permissions().mode() & 0o077 != 0);
        is_open.then_some(self.password_file.as_path())
    }
}

/// Its errors quote no value, which might be a part of a password.
fn parse_url(url: &str) -> Result<Values, Error> {
    let invalid = |reason: &str| Error::unusable(format!("the URL of the database {reason}"), EXAMPLE);
    let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
    if !["postgres", "postgresql"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
        return Err(invalid("does not begin with postgres://"));
    }
    // A password may contain a `?`, and a setting an `@`.
    let begins_query = |query: &str| !query.contains('@') || query.split_once('=').is_some_and(|it| is_known(it.0));
    let mut splits = rest.match_indices('?').map(|(at, _)| (&rest[..at], &rest[at + 1..]));
    let (rest, query) = splits.find(|(_, query)| begins_query(query)).unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    if database.contains('@') {
        return Err(invalid("has a `/` before its `@`, which must be written as %2F"));
    }
    let (login, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (mut names, mut ports) = (Vec::new(), Vec::new());
    for server in servers.split(',') {
        let (name, port) = server.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((server, ""));
        names.push(name.trim_matches(['[', ']']));
        ports.push(port);
    }
    let (names, ports) = (names.join(","), ports.join(","));
    let mut pairs = vec![("user", user), ("password", password), ("dbname", database), ("host", names.as_str())];
    pairs.extend(Some(("port", ports.as_str())).filter(|_| ports.contains(|letter: char| letter != ',')));
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        pairs.push(pair.split_once('=').ok_or_else(|| invalid("has a setting without `=`"))?);
    }
    let decode = |(keyword, value): (&str, &str)| -> Result<(String, String), Error> {
        let value = percent_decode_str(value).decode_utf8().map_err(|_| invalid("is not UTF-8"))?;
        Ok((keyword.to_owned(), value.into_owned()))
    };
    pairs.into_iter().filter(|(_, value)| !value.is_empty()).map(decode).collect()
}

fn read_service(file: &Path, service: &str) -> Result<Values, Error> {
    let hint = "define it in ~/.pg_service.conf, or in the file that PGSERVICEFILE names";
    let missing = |reason: String| Error::unusable(format!("there is no database service `{service}`: {reason}"), hint);
    let text = fs_err::read_to_string(file).map_err(|error| missing(error.to_string()))?;
    let (heading, mut lines) = (format!("[{service}]"), text.lines().map(str::trim));
    if !lines.any(|line| line == heading) {
        return Err(missing(format!("{} has no section of this name", file.display())));
    }
    let section = lines.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    let pairs = section.filter_map(|line| line.split_once('='));
    Ok(pairs.map(|(keyword, value)| (keyword.trim().to_owned(), value.trim().to_owned())).collect())
}

fn is_known(keyword: &str) -> bool {
    KEYWORDS.iter().any(|(known, _)| *known == keyword) || IGNORED.iter().any(|start| keyword.starts_with(start))
}

fn refuse_unsupported(values: &Values, variable: &dyn Fn(&str) -> Option<String>) -> Result<(), Error> {
    if let Some(name) = UNSUPPORTED_VARIABLES.into_iter().find(|name| variable(name).is_some()) {
        let hint = "unset it, and verify the server with sslmode=verify-full";
        return Err(Error::unusable(format!("the check of the database that {name} demands is not supported"), hint));
    }
    for (keyword, value) in values {
        if !is_known(keyword) {
            let hint = format!("the settings are: {}", KEYWORDS.map(|(known, _)| known).join(", "));
            return Err(Error::unusable(format!("the database setting `{keyword}` is not supported"), hint));
        }
        if keyword == "gssencmode" && value == "require" {
            let hint = "remove it, and verify the server with sslmode=verify-full";
            return Err(Error::unusable(format!("the database setting {keyword}=require is not supported"), hint));
        }
    }
    Ok(())
}

/// Also returns whether a server without TLS is refused.
fn trust(values: &Values, roots: PathBuf) -> Result<(Option<Trust>, bool), Error> {
    let is_system = roots == Path::new("system");
    let mode = values.get("sslmode").map_or(if is_system { "verify-full" } else { "prefer" }, String::as_str);
    let trust = match mode {
        "disable" => return Ok((None, false)),
        "allow" | "prefer" => return Ok((Some(Trust::Anyone), false)),
        "require" | "verify-ca" | "verify-full" if is_system => Trust::System,
        "require" if !roots.exists() && !values.contains_key("sslrootcert") => Trust::Anyone,
        "require" | "verify-ca" | "verify-full" if !roots.exists() => {
            let hint = "put the certificate of the server's CA there, or set sslrootcert to its file or to `system`";
            return Err(Error::unusable(
                format!("sslmode={mode} needs {}, which does not exist", roots.display()),
                hint,
            ));
        }
        "require" | "verify-ca" => Trust::Issuers(vec![roots]),
        "verify-full" => Trust::Files(vec![roots]),
        _ => {
            let hint = "use disable, allow, prefer, require, verify-ca or verify-full";
            return Err(Error::unusable(format!("`{mode}` is not an sslmode"), hint));
        }
    };
    Ok((Some(trust), true))
}

fn hosts(values: &Values) -> Result<Vec<Host>, Error> {
    let [names, addresses, ports] = ["host", "hostaddr", "port"]
        .map(|keyword| values.get(keyword).map_or("", String::as_str).split(',').map(str::trim).collect::<Vec<_>>());
    let mut hosts = Vec::new();
    for index in 0..names.len().max(addresses.len()) {
        let name = names.get(index).copied().filter(|name| !name.is_empty());
        let address = addresses.get(index).copied().filter(|address| !address.is_empty());
        let port = ports.get(if ports.len() == 1 { 0 } else { index }).filter(|port| !port.is_empty());
        hosts.push(Host {
            name: name.or(address).unwrap_or(SOCKET_FOLDER).to_owned(),
            address: address.or(name).unwrap_or(SOCKET_FOLDER).to_owned(),
            port: port.map_or(Ok(PORT), |port| number("port", port))?,
        });
    }
    Ok(hosts)
}

fn number(keyword: &str, text: &str) -> Result<u16, Error> {
    text.parse().map_err(|_| Error::unusable(format!("the {keyword} of the database is not a valid number"), EXAMPLE))
}

/// The lines are `HOST:PORT:DATABASE:USER:PASSWORD`, where `*` matches everything and `\` escapes.
fn find_password(text: &str, wanted: [&str; 4]) -> Option<String> {
    text.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let (mut fields, mut letters) = (vec![String::new()], line.chars());
        while let Some(letter) = letters.next() {
            match letter {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(letters.next().unwrap_or('\\')),
                _ => fields.last_mut()?.push(letter),
            }
        }
        let is_match = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
        fields.into_iter().nth(wanted.len()).filter(|_| is_match)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str, variables: &[(&str, &str)]) -> Result<Settings, String> {
        let all = [variables, &[("HOME", "/nonexistent")]].concat();
        let variable = |name: &str| all.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        Settings::new(url, &variable).map_err(|error| error.to_string())
    }

    #[test]
    fn urls_name_hosts_as_for_libpq() {
        for (url, location) in [
            ("postgres://ada@db/lab", "postgres://db:5432/lab"),
            ("postgres://ada:a?b=c@db/lab?ssl_min_protocol_version=TLSv1.2", "postgres://db:5432/lab"),
            ("postgres://db?user=ada@lab", "postgres://db:5432/ada@lab"),
            (r"host=a,b  port = 7 dbname='it\'s a'", "postgres://a:7,b:7/it's a"),
            (" PostgreSQL://ada:p%40ss@db:1,[::1],[::2]:3\n", "postgres://db:1,[::1]:5432,[::2]:3/ada"),
            ("postgres:///lab?host=/tmp&port=7", "postgres://%2Ftmp:7/lab"),
            ("postgres://%2Ftmp/lab?keepalives_idle=3", "postgres://%2Ftmp:5432/lab"),
        ] {
            assert_eq!(read(url, &[]).unwrap().location(), location);
        }
        assert_eq!(read("postgres://ada:p%40ss@db", &[]).unwrap().password.as_deref(), Some("p@ss"));
    }

    #[test]
    fn the_url_overrides_the_service_which_overrides_the_environment() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("services");
        fs_err::write(&file, "[other]\nport=1\n[lab]\r\n# port=2\r\nhost = a\r\ndbname=b\r\n[last]\nport=3\n").unwrap();
        let variables = [("PGSERVICEFILE", file.to_str().unwrap()), ("PGHOST", "c"), ("PGPORT", "4")];
        assert_eq!(read("postgres:///own?service=lab", &variables).unwrap().location(), "postgres://a:4/own");
        assert!(read("postgres://?service=none", &variables).err().unwrap().contains("no database service `none`"));
    }

    #[test]
    fn mistakes_are_named_without_the_password() {
        for (url, words) in [
            ("mysql://ada:secret@db", "does not begin with"),
            ("postgres://ada:secret/x@db", "%2F"),
            ("postgres://ada:a?secret=/x@db", "%2F"),
            ("host=db password='secret", "does not begin with"),
            ("postgres://ada:secret@db:x", "port"),
            ("postgres://ada:secret@db?sslmode=verify-full", "root.crt"),
            ("postgres://ada:secret@db?sslmode=on", "not an sslmode"),
            ("postgres://ada:secret@db?sslcrl=x", "`sslcrl` is not supported"),
        ] {
            let message = read(url, &[]).err().unwrap();
            assert!(message.contains(words) && !message.contains("secret"), "{message}");
        }
    }

    #[test]
    fn variables_that_protect_the_connection_are_followed_or_refused() {
        let requires_tls = |url, variables: &[(&str, &str)]| read(url, variables).unwrap().required.tls;
        assert!(requires_tls("postgres://db", &[("PGREQUIRESSL", "1")]));
        assert!(!requires_tls("postgres://db", &[("PGREQUIRESSL", "0")]));
        assert!(!requires_tls("postgres://db", &[("PGREQUIRESSL", "1"), ("PGSSLMODE", "prefer")]));
        assert!(read("postgres://db", &[("PGSSLCRL", "/crl")]).err().unwrap().contains("PGSSLCRL"));
    }

    #[test]
    fn the_first_matching_line_has_the_password() {
        let text = "# *:*:*:*:no\nshort\nother:*:*:*:no\r\n\\:\\:1:5432:*:ada:a\\:b\\\\\r\n*:*:*:*:last\n";
        assert_eq!(find_password(text, ["::1", "5432", "lab", "ada"]).as_deref(), Some("a:b\\"));
        assert_eq!(find_password(text, ["::1", "5432", "lab", "bob"]).as_deref(), Some("last"));
    }
}
