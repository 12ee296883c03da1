//! Names the laws of changes, and decides whether a plan or the report of `down` accounts for a difference.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;

use regex::Regex;
use serde::Serialize;
use serde_json::Value;

use crate::snapshot::{CLUSTER, Difference, DifferenceKind, Snapshot};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Law {
    /// After `up`, the cluster equals a fresh one from the same file.
    History,
    /// Nothing changes that a plan did not list, and a plan after `up` is empty.
    Plan,
    /// Protected data outlasts every edit.
    Data,
    /// A command either succeeds, or is refused for a reason before its first change.
    Refusal,
    /// A bad edit stops at the first node, and is taken back.
    Rollout,
    /// A ready node has what its file asks for, and a change by hand is reported.
    Effect,
    /// Access ends with the run that removes it, and does not return.
    Access,
    /// Removal stops services in order, and leaves only what it lists.
    Down,
    /// The sequence could not be completed.
    Aborted,
}

#[derive(Debug, Clone)]
pub(crate) struct Violation {
    /// The law and what has broken it, without node and values: `history: extra file /etc/motd`.
    pub(crate) summary: String,
    pub(crate) details: String,
    /// The number of steps that had begun.
    pub(crate) steps: usize,
    /// Words for what had happened until then, such as `removed:job.mode`.
    pub(crate) circumstances: BTreeSet<String>,
}

impl fmt::Display for Law {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "step {}: {} ({})", self.steps, self.summary, self.details)
    }
}

/// The starts of the paths that the commands of the features write.
const MADE_BY_COMMANDS: [&str; 3] = ["/srv/made-by", "/srv/undone", "/srv/marked"];

/// Patterns for entries of plans, each with a pattern for the facts that such an entry may change.
static EFFECTS: LazyLock<Vec<(Regex, String)>> = LazyLock::new(|| {
    let effects: std::collections::BTreeMap<String, Vec<String>> = crate::read_toml("plan-effects.toml");
    effects.into_iter().map(|(entry, facts)| (crate::anchored(&entry), facts.join("|"))).collect()
});

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The changes for which the JSON of `plan --diff` has no entry.
pub(crate) fn unplanned(plan: &Value, changes: Vec<Difference>) -> Vec<Difference> {
    unexplained(changes, |place| entries_for(plan, place))
}

/// The changes that no entry of the plan explains whose effect outlasts a revert.
pub(crate) fn reversible(plan: &Value, changes: Vec<Difference>) -> Vec<Difference> {
    static LASTING: LazyLock<Regex> = LazyLock::new(|| {
        let entries: std::collections::BTreeMap<String, String> = crate::read_toml("lasting-entries.toml");
        crate::anchored(&entries.into_keys().collect::<Vec<_>>().join("|"))
    });
    unexplained(changes, |place| entries_for(plan, place).into_iter().filter(|entry| LASTING.is_match(entry)).collect())
}

/// The differences from a fresh cluster that the list `kept` of a status does not explain. If the cluster `prunes`, only
/// what cannot be undone may be kept.
pub(crate) fn not_kept(status: &Value, prunes: bool, differences: Vec<Difference>) -> Vec<Difference> {
    const LASTING: &[&str] = &[
        "user:",
        "creation:",
        "group:",
        "home:",
        "package:",
        "package_file:",
        "command:",
        "ensure:",
        "reload:",
        "mount:",
        "hostname",
    ];
    unexplained(differences, |place| {
        let own =
            items(&status["kept"]).filter(|kept| place == CLUSTER || items(&kept["nodes"]).any(|node| node == place));
        let is_allowed = |kept: &&Value| {
            let [name, reason] = ["item", "reason"].map(|key| kept[key].as_str().unwrap_or_default());
            !prunes || LASTING.iter().any(|kind| name.starts_with(kind)) || reason.starts_with("the host had it")
        };
        own.filter(is_allowed).filter_map(|kept| Some(format!("item {}", kept["item"].as_str()?))).collect()
    })
}

/// Whether a service differs only in the value of its secret, and the status warns of that.
pub(crate) fn is_reported_secret(status: &Value, difference: &Difference) -> bool {
    static VALUE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(MODEL_(?:TOKEN|KEY)=)\S*").unwrap());
    let DifferenceKind::Field { name: "environment", found, expected } = &difference.kind else { return false };
    let warns = |condition: &Value| {
        condition["kind"] == "service"
            && condition["state"] == "warning"
            && condition["cause"].as_str().is_some_and(|cause| cause.ends_with("former value of the secret `token`"))
    };
    difference.fact.starts_with("process model-movable")
        && VALUE.replace_all(found, "$1") == VALUE.replace_all(expected, "$1")
        && items(&status["conditions"]).any(warns)
}

fn unexplained(changes: Vec<Difference>, entries: impl Fn(&str) -> Vec<String>) -> Vec<Difference> {
    let places: BTreeSet<&str> = changes.iter().map(|change| change.place.as_str()).collect();
    let mut planned = BTreeSet::new();
    for place in places {
        let mut patterns = BTreeSet::new();
        for entry in entries(place) {
            for (pattern, facts) in EFFECTS.iter() {
                let Some(found) = pattern.captures(&entry) else { continue };
                patterns.insert(facts.replace("$1", &regex::escape(found.get(1).map_or("", |name| name.as_str()))));
            }
        }
        let allowed = crate::anchored(&patterns.into_iter().collect::<Vec<_>>().join("|"));
        planned
            .extend(changes.iter().filter(|change| change.place == place && allowed.is_match(&change.fact)).cloned());
    }
    without(changes, &planned)
}

/// The entries of a plan that concern a place, in the form that `plan-effects.toml` describes.
pub(crate) fn entries_for(plan: &Value, place: &str) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut entries = Vec::new();
    for action in items(&plan["actions"]).filter(|action| action["verb"] != "keep") {
        // The third test host counts as `b-1`, also while it is a spare of the first group.
        if action["node"] == place || (plan["provider"] == "ssh" && action["node"] == "a-3" && place == "b-1") {
            entries.push(format!("node {}", text(&action["verb"])));
            entries.extend(text(&action["reason"]).contains("its size changes").then(|| "node resize".to_owned()));
            // The plan says that a node with failing checks runs all its reloads again.
            entries.extend(items(&action["failing"]).next().map(|_| "step reload[model-daemon and others]".to_owned()));
            entries.extend(items(&action["steps"]).map(|step| format!("step {}", text(step))));
        } else {
            entries.push(format!("other node {}", text(&action["verb"])));
        }
    }
    for file in items(&plan["files"]).filter(|file| items(&file["nodes"]).any(|node| node == place)) {
        entries.push(format!("path {}", text(&file["path"])));
    }
    entries.extend(items(&plan["changes"]).map(|change| format!("resource {}", text(&change["kind"]))));
    let removals = items(&plan["changes"]).filter(|change| change["kind"] == "configuration");
    entries.extend(removals.map(|change| format!("item {}", text(&change["name"]))));
    entries
}

pub(crate) fn is_empty(plan: &Value) -> bool {
    plan["actions"].is_array() && plan["changes"].is_array() && entries_for(plan, CLUSTER).is_empty()
}

/// What hosts have after `down` that they did not have at first, and that its report does not name as a whole word.
pub(crate) fn unlisted(report: &str, first: &Snapshot, last: &Snapshot) -> Vec<Difference> {
    let words: BTreeSet<&str> = report.split([' ', ',', ';', ':', '`', '"', '(', ')', '\n']).collect();
    let is_ended = |difference: &Difference| difference.fact.split(' ').nth(1) == Some("daemon");
    let is_listed = |difference: &&Difference| {
        let parts: Vec<&str> = difference.fact.split(' ').collect();
        let is_created = |fact: String| !first.has(&difference.place, &fact);
        match parts[..] {
            // Access that the host had stays ended.
            _ if difference.is_access() && difference.kind == DifferenceKind::Missing && is_ended(difference) => true,
            ["file" | "folder", path] if MADE_BY_COMMANDS.iter().any(|start| path.starts_with(start)) => {
                words.contains("commands")
            }
            ["file", path] if path.starts_with("/srv/ensured") => words.contains("ensure"),
            // A command makes this folder. Data in it must be named.
            ["folder", "/srv/rows"] if words.contains("commands") => true,
            ["file" | "folder", path] => {
                let created_users =
                    words.iter().map(|word| format!("user {word}")).filter(|user| is_created(user.clone()));
                let homes = created_users.filter_map(|user| last.field(&difference.place, &user, "home"));
                let mut listed = words.iter().copied().filter(|word| word.len() > 1).chain(homes);
                listed.any(|listed| std::path::Path::new(path).starts_with(listed))
            }
            ["user" | "group", name] => words.contains(name) && is_created(difference.fact.clone()),
            ["member", user, group] => is_created(format!("user {user}")) && is_created(format!("group {group}")),
            ["answer", "of", package @ ("model-tool" | "model-driver" | "vendor-licence"), _] => {
                words.contains(package)
            }
            // A site that was edited by hand stays, and so is still served.
            ["answer", "of", "nginx", "8081", _] | ["port", "tcp", "8081"] => {
                words.contains("/etc/nginx/conf.d/shop.conf")
            }
            ["mount", path] => words.contains(path),
            _ => false,
        }
    };
    let differences = last.differences_from(first);
    let listed = differences.iter().filter(is_listed).cloned().collect();
    without(differences, &listed)
}

/// Removes the accounted differences, and the folders that appear or vanish with them.
fn without(mut differences: Vec<Difference>, accounted: &BTreeSet<Difference>) -> Vec<Difference> {
    let is_parent = |folder: &Difference, inner: &Difference| {
        let Some(path) = folder.fact.strip_prefix("folder") else { return false };
        folder.place == inner.place && folder.kind == inner.kind && inner.fact.contains(&format!("{path}/"))
    };
    differences.retain(|difference| !accounted.iter().any(|other| other == difference || is_parent(difference, other)));
    differences
}

#[test]
fn a_plan_accounts_only_for_its_own_nodes_and_paths() {
    let action = serde_json::json!({ "node": "a-1", "verb": "configure", "steps": ["write_files[/etc/app/job]"] });
    let plan = serde_json::json!({ "actions": [action] });
    let extra = |place: &str, fact: &str| Difference {
        place: place.to_owned(),
        fact: fact.to_owned(),
        kind: crate::snapshot::DifferenceKind::Extra,
    };
    let planned = [extra("a-1", "file /etc/app/job"), extra("a-1", "folder /etc/app")];
    let others =
        [extra("a-2", "file /etc/app/job"), extra("a-1", "file /etc/app/job2"), extra("a-1", "folder /etc/ap")];
    assert_eq!(unplanned(&plan, [&planned[..], &others].concat()), others);
}
