//! Detects groups that would wait for each other forever, because of `needs` or because templates use each other's addresses.
//!
//! A node is created after the groups that it needs are ready, and becomes ready after the nodes whose addresses it uses were
//! created. A cycle in these dependencies would block every run, so it is reported before anything is created.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::{Diagnostic, Span, codes};
use muster_spec::GroupSpec;
use muster_types::GroupName;

use super::context::noting;
use super::{Compiled, Member, Members, NodeValues};

/// How many nodes of a group are rendered; all nodes of a group use the same templates.
const TRIED_MAX: u32 = 2;

/// For each group, the other groups whose addresses its templates use.
type Uses = BTreeMap<GroupName, BTreeSet<GroupName>>;

/// The file's groups by name.
type Groups<'a> = BTreeMap<&'a GroupName, &'a GroupSpec>;

/// A group that has to wait for another one.
struct Wait<'a> {
    group: &'a GroupName,
    /// The position of its entry in `needs`; `None` if it waits because of its templates.
    need: Option<Span>,
}

impl Compiled {
    pub(crate) fn cycles(&self) -> Vec<Diagnostic> {
        let uses = self.uses();
        let groups: Groups<'_> = self.spec.groups.iter().map(|group| (&group.name, group)).collect();
        // Only these can be in a cycle, and usually there are none.
        let blocked = blocked(&groups, &uses);
        let mut found = Vec::new();
        let mut reported = BTreeSet::new();
        for (user, used) in uses.iter().filter(|(user, _)| blocked.contains(user)) {
            for target in used.iter().filter(|target| blocked.contains(target)) {
                let Some(way) = dependency_chain(target, user, &groups, &uses) else { continue };
                let members: BTreeSet<&GroupName> = way.iter().map(|wait| wait.group).chain([user]).collect();
                if reported.insert(members) {
                    found.push(self.cycle_error(user, target, &way));
                }
            }
        }
        found
    }

    /// Renders nodes of each group to find out whose addresses their templates use.
    fn uses(&self) -> Uses {
        let mut members = Members::default();
        for spec in &self.spec.groups {
            for name in spec.first_nodes(spec.population.bounds().min.max(1)) {
                let member = Member {
                    group: spec.name.clone(),
                    addresses: Vec::new(),
                    facts: None,
                    values: NodeValues::default(),
                };
                members.0.insert(name, member);
            }
        }
        let mut uses = Uses::new();
        for spec in &self.spec.groups {
            let of_group = uses.entry(spec.name.clone()).or_default();
            for name in spec.first_nodes(spec.population.bounds().min.clamp(1, TRIED_MAX)) {
                // Errors were already reported by the trial rendering; only the requested addresses matter here.
                let (_, asked) = noting(|| self.node_config(&name, &self.view(&members)));
                let groups = asked.missing.into_iter().filter_map(|name| members.0.get(&name));
                of_group.extend(groups.map(|member| member.group.clone()).filter(|group| *group != spec.name));
            }
        }
        uses
    }

    fn cycle_error(&self, user: &GroupName, used: &GroupName, way: &[Wait<'_>]) -> Diagnostic {
        let span = self.spec.group(user).map_or(self.spec.name.span, |group| group.span);
        let message = format!(
            "`{user}` and `{used}` would wait for each other: templates of `{user}` use addresses of `{used}`, which is \
             created only after `{user}` is ready"
        );
        let hint = "remove the need, or use host names instead of addresses: nodes can resolve them";
        let found =
            Diagnostic::error(codes::ADDRESS_CIRCLE, message, hint).at(span, format!("uses addresses of `{used}`"));
        way.iter().fold(found, |found, wait| match wait.need {
            Some(span) => found.related(span, format!("`{}` needs this to be ready", wait.group)),
            None => found,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event<'a> {
    Created(&'a GroupName),
    Ready(&'a GroupName),
}

/// The groups that never become ready, although everything succeeds.
fn blocked<'a>(groups: &Groups<'a>, uses: &'a Uses) -> BTreeSet<&'a GroupName> {
    let mut next: BTreeMap<Event<'a>, Vec<Event<'a>>> = BTreeMap::new();
    // How many events have to come before each one.
    let mut missing: BTreeMap<Event<'a>, usize> = BTreeMap::new();
    let mut order = |first, then| {
        next.entry(first).or_default().push(then);
        *missing.entry(then).or_default() += 1;
    };
    for (name, group) in groups {
        order(Event::Created(name), Event::Ready(name));
        group.needs.iter().for_each(|need| order(Event::Ready(&need.value), Event::Created(name)));
        let used = uses.get(*name).into_iter().flatten();
        used.for_each(|used| order(Event::Created(used), Event::Ready(name)));
    }
    let first = groups.keys().map(|name| Event::Created(name));
    let mut happened: Vec<Event<'a>> = first.filter(|event| !missing.contains_key(event)).collect();
    while let Some(event) = happened.pop() {
        for then in next.remove(&event).into_iter().flatten() {
            let Some(left) = missing.get_mut(&then) else { continue };
            *left -= 1;
            if *left == 0 {
                missing.remove(&then);
                happened.push(then);
            }
        }
    }
    let groups = missing.into_keys().filter_map(|event| match event {
        Event::Ready(name) => Some(name),
        Event::Created(_) => None,
    });
    groups.collect()
}

/// The chain of dependencies by which creating `from` waits until `to` is ready.
fn dependency_chain<'a>(
    from: &'a GroupName,
    to: &GroupName,
    groups: &Groups<'a>,
    uses: &'a Uses,
) -> Option<Vec<Wait<'a>>> {
    let mut seen = BTreeSet::from([from]);
    // Every group that was reached, with the index of the one before it.
    let mut steps: Vec<(&GroupName, Option<usize>)> = vec![(from, None)];
    let mut ahead = vec![0];
    while let Some(at) = ahead.pop() {
        for need in &groups.get(steps[at].0)?.needs {
            let needed = steps.len();
            steps.push((&need.value, Some(at)));
            if need.value == *to {
                return Some(waits(&steps, groups));
            }
            // For the needed group to be ready, it and all groups whose addresses it uses must have been created.
            if seen.insert(&need.value) {
                ahead.push(needed);
            }
            for used in uses.get(&need.value).into_iter().flatten() {
                if seen.insert(used) {
                    ahead.push(steps.len());
                    steps.push((used, Some(needed)));
                }
            }
        }
    }
    None
}

/// The groups on the way to the last step, without it.
fn waits<'a>(steps: &[(&'a GroupName, Option<usize>)], groups: &Groups<'a>) -> Vec<Wait<'a>> {
    let mut way = Vec::new();
    let mut step = steps.last();
    while let Some((next, Some(before))) = step {
        let group = steps[*before].0;
        let needs = groups.get(group).map_or(&[][..], |group| &group.needs);
        let need = needs.iter().rfind(|need| need.value == **next).map(|need| need.span);
        way.push(Wait { group, need });
        step = steps.get(*before);
    }
    way.reverse();
    way
}
