//! Formats the plan for the terminal.

use std::collections::BTreeMap;
use std::fmt;

use muster_types::{NodeName, ResourceKind, fold, fold_names};

use crate::{Action, CloudSummary, OpenPort, Plan, ResourceChange, ResourceVerb, Summary, Verb};

/// How many steps a line lists by name; the rest are only counted.
const STEPS_SHOWN_MAX: usize = 4;
/// The same for the phrases that say what they do.
const EFFECTS_SHOWN_MAX: usize = 6;
/// The same for a new node, whose effects get a line each.
const FIRST_EFFECTS_SHOWN_MAX: usize = 40;
/// Up to this many nodes that lose their machines for the same reason get a line each, with the machine.
const LOSSES_SHOWN_MAX: usize = 3;
/// Longer node sets do not widen the lines of other nodes.
const NAME_WIDTH_MAX: usize = 24;

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_entries(f)?;
        if let Some(kept) = self.newly_kept() {
            write!(f, "\n\n{kept}")?;
        }
        if self.new_ports().next().is_some() {
            f.write_str("\n\nThese ports answer other machines without a login:")?;
        }
        self.new_ports().try_for_each(|port| write!(f, "\n  !   {port}"))
    }
}

impl fmt::Display for OpenPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => write!(f, "@{} port {port}: {}", self.group, self.what),
            None => write!(f, "@{} changing ports: {}", self.group, self.what),
        }
    }
}

impl Plan {
    fn write_entries(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = || self.actions().iter().filter(|action| action.verb != Verb::Keep || action.spared.is_some());
        if shown().next().is_none() && self.changes().is_empty() {
            if self.is_partial() {
                return write!(f, "Nothing to do: none of the selected nodes needs a change.");
            }
            return match self.summary().keep {
                0 => write!(f, "Nothing to do: cluster {} has no nodes.", self.cluster()),
                1 => write!(f, "Nothing to do: the only node of cluster {} matches the file.", self.cluster()),
                n => write!(f, "Nothing to do: all {n} nodes of cluster {} match the file.", self.cluster()),
            };
        }
        write!(f, "Plan for cluster {} on {}: {}", self.cluster(), self.provider(), self.counts())?;
        match self.changes().len() {
            0 => writeln!(f, ".")?,
            1 => writeln!(f, "; 1 other change.")?,
            count => writeln!(f, "; {count} other changes.")?,
        }
        for cloud in self.clouds() {
            write!(f, "\n  *   {cloud}")?;
        }
        for image in self.images() {
            write!(f, "\n  *   image {image} is not built yet and will be built first")?;
        }
        let lines: Vec<(&Action, String, String)> =
            equal_actions(shown()).iter().map(|same| (same[0], nodes_of(same), line(same))).collect();
        let widths = lines.iter().map(|(_, nodes, _)| nodes.len());
        let width = widths.filter(|width| *width <= NAME_WIDTH_MAX).max().unwrap_or(0);
        for (action, nodes, text) in &lines {
            write!(f, "\n  {:<3} {nodes:<width$}  {text}", mark(action.verb))?;
            if action.verb == Verb::Create {
                for effect in effects(action, FIRST_EFFECTS_SHOWN_MAX) {
                    write!(f, "\n        {effect}")?;
                }
            }
        }
        for (verb, change) in self.folded_changes() {
            let mark = match verb {
                ResourceVerb::Add => '+',
                ResourceVerb::Update => '~',
                ResourceVerb::Remove => '-',
            };
            write!(f, "\n  {mark}   {change}")?;
        }
        self.rollouts().iter().try_for_each(|rollout| write!(f, "\n  *   {rollout}"))
    }

    /// `add 2, configure 1`.
    pub fn counts(&self) -> String {
        let words = ["create", "add", "start", "configure", "replace", "remove", "release", "keep"];
        let counts = words.map(|word| (word, self.actions().iter().filter(|action| verb(action) == word).count()));
        let counts: Vec<String> =
            counts.iter().filter(|(_, count)| *count > 0).map(|(word, count)| format!("{word} {count}")).collect();
        if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") }
    }

    /// A line for each change of a resource; the same change on several nodes has one line.
    pub fn folded_changes(&self) -> Vec<(ResourceVerb, String)> {
        let groups = grouped(self.changes(), |change| (change.node.is_some(), change.protected, change.text("")));
        let line = |same: Vec<&ResourceChange>| {
            let nodes: Vec<NodeName> = same.iter().filter_map(|change| change.node.clone()).collect();
            (same[0].verb, same[0].text(&fold(&nodes)))
        };
        groups.into_iter().map(line).collect()
    }
}

impl fmt::Display for ResourceChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(self.node.as_ref().map_or("", NodeName::as_str)))
    }
}

impl ResourceChange {
    /// `nodes` stands for its node, if it has one.
    fn text(&self, nodes: &str) -> String {
        let place = if self.node.is_some() { format!(" on {nodes}") } else { String::new() };
        let remark = match &self.node {
            Some(_) if self.protected => format!(" (needs `--allow-destroy={}`)", for_shell(nodes)),
            _ if self.irreversible => " (cannot be reverted)".to_owned(),
            _ if self.risk.is_none() => String::new(),
            _ => format!(" ({})", self.risk.describe()),
        };
        let Some(item) = self.item_in_words() else {
            return format!("{}{place}: {}{remark}", self.title(), self.reason);
        };
        // A package stays when its entry leaves, so its removal undoes nothing.
        let is_undone = self.verb == ResourceVerb::Remove && !self.name.starts_with("package:");
        let verb = if is_undone { "undo" } else { self.verb.as_str() };
        format!("{verb} {item}{place}: {}{remark}", self.reason)
    }

    /// `file /etc/motd` for the item of a configuration whose name is `file:/etc/motd`.
    fn item_in_words(&self) -> Option<String> {
        let (kind, name) = self.name.split_once(':').filter(|_| self.kind == ResourceKind::Configuration)?;
        match kind {
            "line" | "lines" => Some(format!("lines of {}", name.rsplit_once(':').map_or(name, |(path, _hash)| path))),
            "mode" | "owner" | "absence" | "hold" | "password" | "shell" => Some(format!("{kind} of {name}")),
            _ if kind.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_') => {
                Some(format!("{} {name}", kind.replace('_', " ")))
            }
            _ => None,
        }
    }
}

impl fmt::Display for CloudSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: account {}", self.provider, self.account.as_deref().unwrap_or("unknown"))?;
        self.region.iter().try_for_each(|region| write!(f, ", region {region}"))?;
        self.machines
            .iter()
            .try_for_each(|machines| write!(f, ", {} of type {}", machines.count, machines.machine_type))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            ("create", self.create),
            ("start", self.start),
            ("configure", self.configure),
            ("replace", self.replace),
            ("remove", self.remove),
            ("keep", self.keep),
        ];
        let words: Vec<String> =
            counts.iter().filter(|(_, count)| *count > 0).map(|(verb, count)| format!("{verb} {count}")).collect();
        if words.is_empty() { f.write_str("nothing") } else { f.write_str(&words.join(", ")) }
    }
}

fn mark(verb: Verb) -> &'static str {
    match verb {
        Verb::Keep => "=",
        Verb::Create => "+",
        Verb::Start => ">",
        Verb::Configure => "~",
        Verb::Replace => "-/+",
        Verb::Remove => "-",
    }
}

/// An existing host is neither created nor removed.
fn verb(action: &Action) -> &'static str {
    match action.verb {
        Verb::Create if action.host_name.is_some() => "add",
        Verb::Remove if action.host_name.is_some() => "release",
        verb @ (Verb::Keep | Verb::Create | Verb::Start | Verb::Configure | Verb::Replace | Verb::Remove) => {
            verb.as_str()
        }
    }
}

/// The items with equal keys, in the order in which the keys first appear.
fn grouped<'a, T, K: Ord>(items: impl IntoIterator<Item = &'a T>, key: impl Fn(&T) -> K) -> Vec<Vec<&'a T>> {
    let mut positions = BTreeMap::new();
    let mut groups: Vec<Vec<&T>> = Vec::new();
    for item in items {
        let position = *positions.entry(key(item)).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

/// The actions that share a line.
fn equal_actions<'a>(actions: impl Iterator<Item = &'a Action>) -> Vec<Vec<&'a Action>> {
    let key = |action: &Action| {
        let work = (action.steps.clone(), action.effects.clone(), action.failing.is_empty(), action.spared.clone());
        let order = (action.needs.clone(), action.waits_for.clone(), action.provider.clone());
        (verb(action), action.reason.clone(), action.protected, action.extra, work, order)
    };
    let mut lines = Vec::new();
    for same in grouped(actions, key) {
        if same[0].extra || same[0].verb.is_destructive() && same.len() <= LOSSES_SHOWN_MAX {
            lines.extend(same.into_iter().map(|action| vec![action]));
        } else {
            lines.push(same);
        }
    }
    lines
}

fn nodes_of(actions: &[&Action]) -> String {
    fold_names(actions.iter().map(|action| action.node.as_str()))
}

/// Shells expand brackets.
fn for_shell(nodes: &str) -> String {
    if nodes.contains('[') { format!("'{nodes}'") } else { nodes.to_owned() }
}

/// `same`: at least one action; they differ only in their nodes, machines and hosts.
fn line(same: &[&Action]) -> String {
    let action = same[0];
    let mut notes = Vec::new();
    if let ([_], true, None, Some(machine)) = (same, action.verb.is_destructive(), &action.host_name, &action.machine) {
        notes.push(format!("machine {machine}"));
    }
    if let Some(provider) = &action.provider {
        notes.push(format!("on {provider}"));
    }
    notes.extend(hosts(same));
    if !action.needs.is_empty() {
        notes.push(format!("after {}", join(&action.needs)));
    }
    if !action.waits_for.is_empty() {
        notes.push(format!("waits for the address of {}", join(&action.waits_for)));
    }
    notes.extend(work(action));
    if !action.failing.is_empty() && action.verb == Verb::Configure {
        notes.push("runs its reloads again".to_owned());
    }
    if let Some(reason) = &action.spared {
        notes.push(format!("keeps its machine, although {reason}"));
    }
    if action.protected {
        let done = match (action.verb, &action.host_name) {
            (Verb::Remove, Some(_)) => "is released",
            (Verb::Remove, None) => "is removed",
            _ => "gets a new machine",
        };
        notes.push(format!("it holds data: it {done} only with `--allow-destroy={}`", for_shell(&nodes_of(same))));
    }
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };
    format!("{}: {}{notes}", verb(action), action.reason)
}

/// The hosts whose names are not those of their nodes.
fn hosts(same: &[&Action]) -> Option<String> {
    let names = same.iter().filter_map(|action| {
        action.host_name.as_deref().or(action.host.as_deref()).filter(|host| *host != action.node.as_str())
    });
    let names: Vec<&str> = names.collect();
    match names[..] {
        [] => None,
        [host] => Some(format!("host {host}")),
        _ => Some(format!("hosts {}", fold_names(names))),
    }
}

fn work(action: &Action) -> Option<String> {
    if action.effects.is_empty() || action.verb == Verb::Create {
        return (!action.steps.is_empty()).then(|| format!("runs {}", join(&action.steps)));
    }
    Some(effects(action, EFFECTS_SHOWN_MAX).join("; "))
}

/// The first effects, and the number of the others.
fn effects(action: &Action, shown_max: usize) -> Vec<String> {
    let mut shown: Vec<String> = action.effects.iter().take(shown_max).cloned().collect();
    let rest = action.effects.len() - shown.len();
    shown.extend((rest > 0).then(|| format!("and {rest} more")));
    shown
}

fn join(names: &[impl fmt::Display]) -> String {
    let shown: Vec<String> = names.iter().take(STEPS_SHOWN_MAX).map(ToString::to_string).collect();
    let rest = names.len() - shown.len();
    let more = if rest > 0 { format!(" and {rest} more") } else { String::new() };
    format!("{}{more}", shown.join(", "))
}
