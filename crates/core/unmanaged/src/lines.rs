//! Puts findings into lines for people. Many findings with one cause share a line.

use std::collections::BTreeMap;

use muster_types::{NodeName, fold};

use crate::finding::{Finding, label};
use crate::snapshot::{Aspect, Kind};

/// Up to this many versions of packages, or new or missing files of one folder, get lines of their own.
const SINGLE_LINES_MAX: usize = 12;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// As a node set.
    pub nodes: String,
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause<'a> {
    /// Accounts were created in another order, and their passwords have other salts.
    Installation,
    Update,
    Folder(&'a str),
}

pub fn lines(findings: &[Finding]) -> Vec<Line> {
    let mut related: BTreeMap<_, Vec<&Finding>> = BTreeMap::new();
    for finding in findings {
        if let Some(key) = key_of(finding) {
            related.entry(key).or_default().push(finding);
        }
    }
    related.retain(|(cause, ..), found| found.len() > if *cause == Cause::Installation { 1 } else { SINGLE_LINES_MAX });

    let line = |finding: &Finding| {
        let text = match key_of(finding).and_then(|key| Some((key.0, related.get(&key)?))) {
            Some((cause, found)) if found[0] == finding => summary(cause, found),
            Some(_) => return None,
            None => format!("{} {}: {}", finding.kind.as_str(), finding.name, finding.difference()),
        };
        Some(Line { nodes: fold(&finding.nodes), text })
    };
    findings.iter().filter_map(line).collect()
}

fn key_of(finding: &Finding) -> Option<(Cause<'_>, Kind, &[NodeName])> {
    let is_of_installation = |aspect: &Aspect| [Aspect::Id, Aspect::PasswordHash].contains(aspect);
    let cause = match (finding.kind, finding.aspects.as_slice()) {
        (Kind::File, []) => Cause::Folder(finding.name.rsplit_once('/').filter(|(folder, _)| *folder != "/etc")?.0),
        (Kind::Package, [Aspect::Version]) => Cause::Update,
        (_, aspects @ [_, ..]) if aspects.iter().all(is_of_installation) && !finding.has_changed() => {
            Cause::Installation
        }
        _ => return None,
    };
    Some((cause, finding.kind, &finding.nodes))
}

fn summary(cause: Cause<'_>, findings: &[&Finding]) -> String {
    let subjects = format!("{} {}s", findings.len(), findings[0].kind.as_str());
    let list = |describe: fn(&Finding) -> String| findings.iter().map(|it| describe(it)).collect::<Vec<_>>().join(", ");
    match cause {
        Cause::Installation => {
            let with_aspects = |finding: &Finding| {
                let aspects: Vec<&str> = finding.aspects.iter().map(|aspect| label(*aspect)).collect();
                format!("{} ({})", finding.name, aspects.join(", "))
            };
            format!("{subjects} differ within the group: {}", list(with_aspects))
        }
        Cause::Update => format!("{subjects} have other versions: {}", list(|finding| finding.name.clone())),
        Cause::Folder(folder) => format!("{subjects} in {folder} are additional or missing; `--json` lists them"),
    }
}
