//! Finds the servers that the settings of apt, dnf and pip name.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::LazyLock;

use regex::Regex;

use crate::{SigningKey, Step, StepKind};

/// The files that list package sources, and the folders with such files.
pub const APT_SOURCES: [&str; 3] = ["/etc/apt/sources.list", "/etc/apt/sources.list.d/", "/etc/apt/mirrors/"];
pub const DNF_SOURCES: [&str; 1] = ["/etc/yum.repos.d/"];
pub const PIP_SETTINGS: [&str; 4] =
    ["/etc/pip.conf", "/etc/xdg/pip/pip.conf", "/root/.config/pip/pip.conf", "/root/.pip/pip.conf"];

static ADDRESS: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?i)\b(https?)://(?:[^/@\s]*@)?([a-z0-9._-]+|\[[0-9a-f:.]+\])(?::([0-9]{1,5}))?(?:[/?\s,'"]|$)"#)
        .expect("the pattern is valid")
});

/// A host, in lower case, with a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    pub host: String,
    pub port: u16,
}

impl Server {
    /// Reads `HOST:PORT`, in which an IPv6 address has brackets.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok());
        let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let host = address.map(|address| address.to_string()).or_else(|| is_name.then(|| host.to_ascii_lowercase()))?;
        Some(Self { host, port: port.parse().ok()? })
    }
}

impl std::fmt::Display for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Leaves out comments, and the sections that are switched off.
pub fn named_in(settings: &str) -> BTreeSet<Server> {
    let is_deb822 = settings.lines().any(|line| line.to_ascii_lowercase().starts_with("uris:"));
    let lines: Vec<&str> = settings.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])).collect();
    let sections = lines.split(|line| if is_deb822 { line.is_empty() } else { line.starts_with('[') });
    let switches_off = |line: &&str| {
        let line = line.to_ascii_lowercase().replace([' ', '\t'], "");
        ["enabled:no", "enabled=0", "enabled=no", "enabled=false"].contains(&line.as_str())
    };

    let used = sections.filter(|section| !section.iter().any(switches_off)).flatten();
    let addresses = used.flat_map(|line| ADDRESS.captures_iter(line.split(" #").next().unwrap_or_default()));
    let server = |found: regex::Captures<'_>| {
        let usual = if found[1].eq_ignore_ascii_case("https") { "443" } else { "80" };
        Server::parse(&format!("{}:{}", &found[2], found.get(3).map_or(usual, |port| port.as_str())))
    };
    addresses.filter_map(server).collect()
}

/// The texts of the files that these steps write at these places.
pub fn declared<'a>(steps: &'a [Step], places: &'a [&str]) -> impl Iterator<Item = (&'a str, String)> {
    steps.iter().filter_map(|step| match &step.kind {
        StepKind::File(file) if places.iter().any(|place| file.path.starts_with(place)) => {
            Some((file.path.as_str(), String::from_utf8_lossy(&file.content).into_owned()))
        }
        _ => None,
    })
}

pub fn of_repositories(steps: &[Step]) -> impl Iterator<Item = Server> {
    let repositories = steps.iter().filter_map(|step| match &step.kind {
        StepKind::Repository(repository) => Some(repository),
        _ => None,
    });
    repositories.flat_map(|repository| {
        let key = if let SigningKey::Url(url) = &repository.key { url.as_str() } else { "" };
        named_in(&format!("{}\n{key}", repository.source))
    })
}

/// All package servers that a document itself names.
pub fn of_document(steps: &[Step]) -> BTreeSet<Server> {
    let places = [&APT_SOURCES[..], &DNF_SOURCES, &PIP_SETTINGS].concat();
    let of_files = declared(steps, &places).flat_map(|(_, text)| named_in(&text));
    let of_pip = steps.iter().flat_map(|step| match &step.kind {
        StepKind::Pip(pip) => named_in(&pip.requirements),
        _ => BTreeSet::new(),
    });
    of_files.chain(of_pip).chain(of_repositories(steps)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sources_in_use_count() {
        for (settings, expected) in [
            (
                "deb [arch=amd64] HTTP://Deb.Example/debian x main # see http://other\r\n# deb http://old/ x",
                "deb.example:80",
            ),
            (
                "deb https://ann:pw@a.example:8443 x\ndeb file:/srv ./\ndeb http://[FD00::1]/ x",
                "a.example:8443 [fd00::1]:80",
            ),
            ("URIs: http://a/ https://b/\n\nEnabled: no\nURIs: http://c/", "a:80 b:443"),
            (
                "[a]\nmirrorlist=https://a?x=$y\n\n[b]\nbaseurl=http://b/\n\nenabled = 0\n[c]\nbaseurl=http://$host/",
                "a:443",
            ),
            ("--index-url http://a:99999/\n-f http://b:1", "b:1"),
        ] {
            let found: Vec<String> = named_in(settings).iter().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), expected, "{settings}");
        }
    }
}
