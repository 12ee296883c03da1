//! Finds the package servers that some steps need, and that the node cannot reach.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use muster_api::package_route::SERVERS_MAX;
use muster_cloudinit::kinds::software::servers::{self, APT_SOURCES, DNF_SOURCES, PIP_SETTINGS, Server};
use muster_cloudinit::{Pip, Step, StepKind};
use muster_http_api::resolve_and_connect;

use crate::apply::steps::Machine;
use crate::apply::steps::kinds::software::packages::{self, database::uses_rpm};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const USUAL_INDEX: &str = "https://pypi.org https://files.pythonhosted.org";

/// `running` are those of the document's `steps` that will run.
pub(in crate::apply) fn needed(machine: &Machine, steps: &[Step], running: &[&Step]) -> BTreeSet<Server> {
    let mut needed = BTreeSet::new();
    if running.iter().any(|step| installs(machine, step)) {
        let (sources, settings): (&[&str], &[&str]) = if uses_rpm(machine) {
            (&DNF_SOURCES, &["/etc/dnf/dnf.conf"])
        } else {
            (&APT_SOURCES, &["/etc/apt/apt.conf", "/etc/apt/apt.conf.d/"])
        };
        if !names_proxy(&read(machine, steps, settings).join("\n")) {
            needed.extend(read(machine, steps, sources).iter().flat_map(|text| servers::named_in(text)));
            needed.extend(servers::of_repositories(steps));
        }
    }
    for step in running {
        // Only root may use the route.
        if let StepKind::Pip(pip @ Pip { owner: None, .. }) = &step.kind {
            needed.extend(of_pip(pip, &read(machine, steps, &PIP_SETTINGS).join("\n")));
        }
    }
    if !needed.is_empty() {
        needed.extend(machine.package_route.missed());
    }
    needed
}

pub(in crate::apply) async fn unreachable(servers: BTreeSet<Server>) -> Vec<String> {
    let results = futures_util::future::join_all(servers.into_iter().take(SERVERS_MAX).map(name_if_unreachable)).await;
    results.into_iter().flatten().collect()
}

async fn name_if_unreachable(server: Server) -> Option<String> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, resolve_and_connect(server.host.clone(), server.port)).await;
    (!matches!(connected, Ok(Ok(_)))).then(|| server.to_string())
}

fn installs(machine: &Machine, step: &Step) -> bool {
    match &step.kind {
        StepKind::Packages(list) => packages::missing(machine, list).map_or(true, |missing| !missing.is_empty()),
        StepKind::PackageHold(_) => uses_rpm(machine),
        StepKind::UpdateIndex(_) | StepKind::Upgrade(_) | StepKind::Repository(_) | StepKind::PackageFile(_) => true,
        _ => false,
    }
}

fn of_pip(pip: &Pip, settings: &str) -> BTreeSet<Server> {
    if names_proxy(settings) {
        return BTreeSet::new();
    }
    let all = format!("{}\n{settings}", pip.requirements);
    let mut options = all.lines().filter_map(|line| line.split([' ', '=', ':']).find(|word| !word.is_empty()));
    let has_own_index = options.any(|option| ["i", "index-url", "no-index"].contains(&option.trim_start_matches('-')));
    servers::named_in(&format!("{}\n{all}", if has_own_index { "" } else { USUAL_INDEX }))
}

/// Whether the settings give the program a proxy for all servers. It then uses no other.
fn names_proxy(settings: &str) -> bool {
    settings.lines().map(|line| line.trim().to_ascii_lowercase()).any(|line| {
        let (key, value) = line.split_once(['=', ' ', '\t']).unwrap_or_default();
        let key = key.rsplit("::").next().unwrap_or_default();
        let is_set = value.contains("://") && key == "proxy" || key == "proxy-auto-detect";
        is_set && !line.starts_with(['#', '/'])
    })
}

/// The files at these places, as the steps will leave them. Package managers ignore backups and other files in their folders.
fn read(machine: &Machine, steps: &[Step], places: &[&str]) -> Vec<String> {
    let files_at = |place: &&str| -> Vec<PathBuf> {
        match fs_err::read_dir(machine.inside(place)) {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
            Err(_) => vec![machine.inside(place)],
        }
    };
    let is_used = |path: &PathBuf| {
        path.extension().is_none_or(|end| ["conf", "list", "repo", "sources"].iter().any(|known| end == *known))
    };
    let present = places.iter().flat_map(files_at).filter(is_used);
    let mut texts: BTreeMap<PathBuf, String> =
        present.filter_map(|path| Some((path.clone(), fs_err::read_to_string(path).ok()?))).collect();
    texts.extend(servers::declared(steps, places).map(|(path, text)| (machine.inside(path), text)));
    texts.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_of_the_host_is_recognised() {
        for text in [
            "Acquire::http::Proxy \"http://a:3142\";",
            "[main]\nproxy = http://a",
            "Acquire::http::Proxy-Auto-Detect \"/a\";",
        ] {
            assert!(names_proxy(text), "{text}");
        }
        for text in ["// Acquire::http::Proxy \"http://a\";", "Acquire::http::Proxy::a \"http://b\";", "proxy=_none_"] {
            assert!(!names_proxy(text), "{text}");
        }
    }
}
