//! Checks dependencies between groups: unknown groups and circular dependencies.

use std::collections::BTreeMap;

use muster_doc::read::Findings;
use muster_doc::{Diagnostic, Spanned, codes, suggest};
use muster_types::GroupName;

use crate::model::GroupSpec;

/// Reports unknown groups and circular dependencies in `needs`.
pub fn check_needs(groups: &[GroupSpec]) -> Vec<Diagnostic> {
    let mut out = Findings::default();
    check(groups, &mut out);
    out.diagnostics
}

pub(crate) fn check(groups: &[GroupSpec], out: &mut Findings) {
    unknown(groups, out);
    report_cycles(groups, out);
}

fn unknown(groups: &[GroupSpec], out: &mut Findings) {
    let known: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
    for group in groups {
        for (index, need) in group.needs.iter().enumerate() {
            if let Some(first) = group.needs[..index].iter().find(|other| other.value == need.value) {
                let message = format!("`{}` needs `{}` twice", group.name, need.value);
                let found = Diagnostic::warning(codes::GROUP_DUPLICATE_NEED, message, "remove one of the two");
                out.push(found.at(need.span, "again").related(first.span, "first"));
            }
            if !known.contains(&need.value.as_str()) {
                let others: Vec<&str> = known.iter().filter(|name| **name != group.name.as_str()).copied().collect();
                let message =
                    format!("`{}` needs the group `{}`, which the file does not have", group.name, need.value);
                let hint = suggest::hint(need.value.as_str(), &others, "group");
                out.push(Diagnostic::error(codes::GROUP_UNKNOWN, message, hint).at(need.span, "no such group"));
            }
        }
    }
}

/// Reports each cycle once, with all its steps.
fn report_cycles(groups: &[GroupSpec], out: &mut Findings) {
    let index: BTreeMap<&str, usize> = groups.iter().enumerate().map(|(at, group)| (group.name.as_str(), at)).collect();
    let edges = groups.iter().map(|group| {
        group.needs.iter().filter_map(|need| Some(((&group.name, need), *index.get(need.value.as_str())?))).collect()
    });
    for steps in find_cycles(&edges.collect::<Vec<_>>()) {
        out.push(cycle_error(&steps));
    }
}

/// Finds cycles in a directed graph, each as its edges in order. `edges[node]` lists the edges that leave a node, with
/// their targets. Depth-first search: an edge that leads back to a node on the current path closes a cycle.
pub fn find_cycles<E: Copy>(edges: &[Vec<(E, usize)>]) -> Vec<Vec<E>> {
    let mut cycles = Vec::new();
    let mut done = vec![false; edges.len()];
    let mut position_on_path: Vec<Option<usize>> = vec![None; edges.len()];
    for start in 0..edges.len() {
        if done[start] {
            continue;
        }
        // Each node with the number of its edges that were followed.
        let mut path: Vec<(usize, usize)> = vec![(start, 0)];
        position_on_path[start] = Some(0);
        while let Some((node, followed)) = path.last_mut() {
            let Some(&(_, target)) = edges[*node].get(*followed) else {
                done[*node] = true;
                position_on_path[*node] = None;
                path.pop();
                continue;
            };
            *followed += 1;
            if let Some(first) = position_on_path[target] {
                cycles.push(path[first..].iter().map(|&(node, followed)| edges[node][followed - 1].0).collect());
            } else if !done[target] {
                position_on_path[target] = Some(path.len());
                path.push((target, 0));
            }
        }
    }
    cycles
}

fn cycle_error(steps: &[(&GroupName, &Spanned<GroupName>)]) -> Diagnostic {
    let (first, need) = steps[0];
    if steps.len() == 1 {
        let message = format!("the group `{first}` needs itself");
        return Diagnostic::error(codes::GROUP_CYCLE, message, "remove the group from its own `needs`")
            .at(need.span, "itself");
    }
    let names: Vec<&str> = steps.iter().map(|(name, _)| name.as_str()).chain([first.as_str()]).collect();
    let message = format!("circular dependency between groups: {}", names.join(" → "));
    let hint = "remove one of these needs, so that one group can be created first";
    let found = Diagnostic::error(codes::GROUP_CYCLE, message, hint)
        .at(need.span, format!("1. `{first}` needs `{}`", need.value));
    steps[1..].iter().enumerate().fold(found, |found, (index, (name, need))| {
        found.related(need.span, format!("{}. `{name}` needs `{}`", index + 2, need.value))
    })
}
