//! Reads the sources of apt in both formats of sources.list(5). Two entries for one suite with different keys make every
//! command of apt fail.

use std::collections::BTreeSet;
use std::path::Path;

use muster_cloudinit::Repository;

use crate::apply::steps::files::resolve;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError, files};

#[derive(Debug, PartialEq, Eq)]
struct Source {
    /// Without scheme, login and final slash, as apt compares them.
    place: String,
    suite: String,
    components: BTreeSet<String>,
    key: String,
    is_binary: bool,
}

/// The file in which the host has this repository with another key, if any. Fails if that entry cannot take its place.
pub(super) fn of_host(machine: &Machine, repository: &Repository) -> Result<Option<String>, StepError> {
    let own = repository.list_file();
    let Some(wanted) = one_line(&String::from_utf8_lossy(&own.content)) else { return Ok(None) };
    let mut paths = source_files(machine);
    paths.remove(&own.path);

    let mut found = None;
    let mut offered: Option<BTreeSet<String>> = None;
    for path in paths {
        let text = || {
            Ok::<_, StepError>(
                String::from_utf8_lossy(&files::read(&resolve(machine, &path)?)?.unwrap_or_default()).into_owned(),
            )
        };
        let sources = match path.rsplit('.').next() {
            Some("list") => text()?.lines().filter_map(one_line).collect(),
            Some("sources") => stanzas(&text()?),
            _ => continue,
        };
        for source in sources {
            if source.place == wanted.place && source.suite == wanted.suite && source.key != wanted.key {
                found = Some(path.clone());
                if source.is_binary {
                    offered.get_or_insert_default().extend(source.components);
                }
            }
        }
    }
    match found {
        Some(path) if !offered.is_some_and(|offered| offered.is_superset(&wanted.components)) => {
            Err(StepError::OtherSource { path })
        }
        found => Ok(found),
    }
}

/// Whether the file is a signing key that a source of the host needs.
pub(in crate::apply) fn is_key_of_others(machine: &Machine, file: &Path) -> bool {
    let key = machine.path_on_node(file);
    if !key.starts_with("/etc/apt/keyrings/") {
        return false;
    }
    let is_own = |path: &String| Ledger::on(machine).has_written(&machine.inside(path));
    let others = source_files(machine).into_iter().filter(|path| !is_own(path));
    let mut texts = others.filter_map(|path| fs_err::read_to_string(machine.inside(&path)).ok());
    texts.any(|text| text.lines().any(|line| !line.starts_with('#') && line.contains(&key)))
}

fn source_files(machine: &Machine) -> BTreeSet<String> {
    let entries = fs_err::read_dir(machine.inside("/etc/apt/sources.list.d")).into_iter().flatten().flatten();
    let mut paths: BTreeSet<String> = entries.map(|entry| machine.path_on_node(&entry.path())).collect();
    paths.insert("/etc/apt/sources.list".to_owned());
    paths.retain(|path| matches!(path.rsplit('.').next(), Some("list" | "sources")));
    paths
}

fn one_line(line: &str) -> Option<Source> {
    let (kind, rest) = line.split('#').next()?.trim().split_once(char::is_whitespace)?;
    let (options, rest) = rest.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')).unwrap_or(("", rest));
    let key = options.split_whitespace().find_map(|option| option.strip_prefix("signed-by="));
    let mut words = rest.split_whitespace();
    Some(Source {
        place: place(words.next()?),
        suite: words.next()?.to_owned(),
        components: words.map(str::to_owned).collect(),
        key: key.unwrap_or_default().to_owned(),
        is_binary: kind == "deb",
    })
}

fn stanzas(text: &str) -> Vec<Source> {
    let lines: Vec<&str> = text.lines().map(str::trim_end).filter(|line| !line.starts_with('#')).collect();
    let mut sources = Vec::new();
    for stanza in lines.join("\n").replace("\n ", " ").replace("\n\t", " ").split("\n\n") {
        let words = |name: &str| -> Vec<&str> {
            let field =
                stanza.lines().filter_map(|line| line.split_once(':')).find(|(key, _)| key.eq_ignore_ascii_case(name));
            field.map(|(_, value)| value.split_whitespace().collect()).unwrap_or_default()
        };
        if matches!(words("Enabled").concat().to_lowercase().as_str(), "no" | "false" | "off" | "0") {
            continue;
        }
        for uri in words("URIs") {
            sources.extend(words("Suites").into_iter().map(|suite| Source {
                place: place(uri),
                suite: suite.to_owned(),
                components: words("Components").into_iter().map(str::to_owned).collect(),
                key: words("Signed-By").join(" "),
                is_binary: words("Types").contains(&"deb"),
            }));
        }
    }
    sources
}

fn place(uri: &str) -> String {
    let rest = uri.split_once(':').map_or(uri, |(_, rest)| rest);
    rest.rsplit('@').next().unwrap_or(rest).trim_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_give_the_same_source() {
        let line =
            one_line("deb\t[ arch=amd64 signed-by=/k.gpg ] https://a:b@example.org/apt/ stable main extra # ours");
        let text = "# A comment\r\ntypes: deb deb-src\r\nURIs: http://example.org/apt\r\nSuites: stable\r\n\
                    Components: extra\r\n main\r\nSigned-By: /k.gpg\r\n\r\nURIs: http://old\r\nSuites: x\r\nEnabled: No\r\n";
        assert_eq!(stanzas(text), [line.unwrap()]);
        assert_eq!(one_line("# deb http://example.org stable"), None);
    }
}
