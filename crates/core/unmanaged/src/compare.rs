//! Compares the nodes of a group with each other, and adds what has changed on each since its last run.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{GroupName, NodeName};

use crate::finding::{Finding, Variant, Wording};
use crate::node::{Declaration, Extent, NodeState};
use crate::snapshot::{Aspect, Entry, Kind, Value};

/// A node, with the entries whose paths have its own name.
struct Member<'a> {
    name: &'a NodeName,
    state: &'a NodeState,
    by_portable_name: BTreeMap<&'a str, &'a Entry>,
}

/// One node's state of one subject.
struct Side<'a> {
    member: &'a Member<'a>,
    entry: Option<&'a Entry>,
    /// Its former entry, if it has changed since the node's last run.
    change: Option<&'a Option<Entry>>,
    declaration: Option<&'a Declaration>,
}

/// An aspect in which nodes differ, and the form of its values in which most of them agree.
#[derive(Clone, Copy)]
struct Criterion {
    aspect: Aspect,
    is_portable: bool,
}

/// Nodes of one class agree about the subject. `None` stands for its absence.
type Class<'a> = Option<Vec<Option<&'a str>>>;

/// The states of one subject on the nodes that could read it.
struct Comparison<'a> {
    kind: Kind,
    name: &'a str,
    sides: Vec<Side<'a>>,
}

/// The findings, by kind and name. `private_digest` must be keyed with a secret, since its results are shown.
pub fn compare_group(
    group: &GroupName,
    nodes: &[(NodeName, NodeState)],
    private_digest: &dyn Fn(&[u8]) -> String,
) -> Vec<Finding> {
    let members: Vec<Member<'_>> = nodes.iter().map(|(name, state)| Member::new(name, state)).collect();
    let mut subjects = BTreeSet::new();
    for (_, state) in nodes {
        subjects.extend(state.now.entries.iter().map(|(kind, name, _)| (kind, name)));
        subjects.extend(state.changes.iter().flat_map(|changes| changes.iter().map(|(kind, name, _)| (kind, name))));
    }
    let comparisons = subjects.into_iter().map(|(kind, name)| Comparison::new(&members, kind, name));
    comparisons.filter_map(|comparison| comparison.finding(group, private_digest)).collect()
}

impl<'a> Member<'a> {
    fn new(name: &'a NodeName, state: &'a NodeState) -> Self {
        let named = state.now.entries.iter().filter_map(|(_, _, entry)| Some((entry.portable_name.as_deref()?, entry)));
        Self { name, state, by_portable_name: named.collect() }
    }
}

impl<'a> Side<'a> {
    fn value(&self, criterion: Criterion) -> Option<&'a str> {
        let value = self.entry?.value(criterion.aspect)?;
        Some(if criterion.is_portable { value.portable() } else { &value.exact })
    }

    fn declared_digest(&self) -> Option<&'a str> {
        self.declaration.map(|declaration| declaration.digest.as_str())
    }
}

impl<'a> Comparison<'a> {
    fn new(members: &'a [Member<'a>], kind: Kind, name: &'a str) -> Self {
        let side = |member: &'a Member<'a>| Side {
            member,
            entry: member.state.now.entries.get(kind, name),
            change: member.state.changes.as_ref().and_then(|changes| changes.get(kind, name)),
            declaration: member.state.declaration(kind, name),
        };
        let mut sides: Vec<Side<'a>> = members.iter().filter(|it| it.state.now.knows(kind, name)).map(side).collect();

        // A file that is named after its node is compared with those that are named after the others.
        let entries: Vec<&Entry> = sides.iter().filter_map(|side| side.entry).collect();
        if let [Entry { portable_name: Some(portable), .. }] = entries.as_slice() {
            for side in sides.iter_mut().filter(|side| side.entry.is_none() && side.change.is_none()) {
                side.entry = side.member.by_portable_name.get(portable.as_str()).copied();
            }
        }
        Self { kind, name, sides }
    }

    fn finding(&self, group: &GroupName, private_digest: &dyn Fn(&[u8]) -> String) -> Option<Finding> {
        let criteria = self.criteria();
        let classes = self.classes(&criteria);
        let changed: Vec<&Side<'_>> = self.sides.iter().filter(|side| side.change.is_some()).collect();
        if classes.is_empty() && changed.is_empty() {
            return None;
        }

        let usual = self.usual_class(&classes);
        let deviates = |side: &Side<'_>| {
            side.change.is_some() || classes.get(side.member.name).is_some_and(|class| Some(class) != usual)
        };
        let aspects = shown_aspects(&criteria, &classes, &changed);
        let wording = Wording { kind: self.kind, name: self.name, aspects: &aspects, private_digest };

        let mut variants = BTreeMap::new();
        for side in self.sides.iter().filter(|side| side.change.is_some() || classes.contains_key(side.member.name)) {
            let state = wording.state(side.entry);
            let before = side.change.map(|former| wording.state(former.as_ref()));
            let change = before.clone().map(|before| (before, state.clone()));
            let key = (!deviates(side), classes.get(side.member.name), change);
            let variant = variants.entry(key).or_insert(Variant { nodes: Vec::new(), state, before });
            variant.nodes.push(side.member.name.clone());
        }
        let mut variants: Vec<_> = variants.into_iter().map(|((is_usual, ..), variant)| (is_usual, variant)).collect();
        variants.sort_by_key(|(is_usual, variant)| (*is_usual, variant.nodes.first().cloned()));

        let deviating: Vec<&Side<'_>> = self.sides.iter().filter(|side| deviates(side)).collect();
        let has_entry = |side: &&Side<'_>| side.declaration.is_some_and(|it| it.extent != Extent::Tree);
        Some(Finding {
            group: group.clone(),
            kind: self.kind,
            name: self.name.to_owned(),
            nodes: deviating.iter().map(|side| side.member.name.clone()).collect(),
            is_declared: deviating.iter().any(has_entry),
            variants: variants.into_iter().map(|(_, variant)| variant).collect(),
            aspects,
        })
    }

    fn holders(&self) -> impl Iterator<Item = &Side<'a>> {
        self.sides.iter().filter(|side| side.entry.is_some())
    }

    fn is_declared_differently(&self) -> bool {
        distinct(self.sides.iter().map(Side::declared_digest)) > 1
    }

    /// The aspects in which the nodes that have the subject differ without an explanation.
    fn criteria(&self) -> Vec<Criterion> {
        let entries = self.sides.iter().filter_map(|side| side.entry);
        let aspects: BTreeSet<Aspect> = entries.flat_map(|entry| &entry.aspects).map(|(aspect, _)| *aspect).collect();
        let forms = |aspect| [false, true].map(|is_portable| Criterion { aspect, is_portable });

        let unexplained = aspects.into_iter().filter(|aspect| !forms(*aspect).iter().any(|it| self.explains(*it)));
        unexplained.filter_map(|aspect| forms(aspect).into_iter().min_by_key(|form| self.values(*form))).collect()
    }

    /// The number of different values.
    fn values(&self, criterion: Criterion) -> usize {
        distinct(self.holders().map(|side| side.value(criterion)))
    }

    fn explains(&self, criterion: Criterion) -> bool {
        let values = self.values(criterion);
        let is_individual = |side: &Side<'_>| {
            side.entry.and_then(|entry| entry.value(criterion.aspect)).is_some_and(|it: &Value| it.is_individual)
        };
        if values == 1 || values == self.holders().count() && self.holders().all(is_individual) {
            return true;
        }
        if !self.is_declared_differently() {
            return false;
        }

        let extent = self.sides.iter().filter_map(|side| side.declaration).map(|it| it.extent).max();
        if [Aspect::Content, Aspect::Target].contains(&criterion.aspect) && extent >= Some(Extent::Whole) {
            return true;
        }
        // The values follow the documents if they divide the nodes in the same way.
        let documents = distinct(self.holders().map(Side::declared_digest));
        let pairs = distinct(self.holders().map(|side| (side.declared_digest(), side.value(criterion))));
        values == documents && values == pairs
    }

    /// Whether a node lacks the subject because of its document, its packages or another finding.
    fn explains_absence(&self, lacking: &Side<'_>) -> bool {
        let has_reason = |holder: &Side<'_>| {
            let Some(entry) = holder.entry else { return true };
            let version =
                |side: &Side<'_>| Some(side.member.state.now.version_of(entry.package.as_ref()?).map(str::to_owned));
            let is_of_other_version = version(holder) != version(lacking);
            entry.is_container || is_of_other_version
        };
        self.is_declared_differently() || self.sides.iter().all(has_reason)
    }

    /// The classes of the nodes that can be compared. It is empty if they all agree.
    fn classes(&self, criteria: &[Criterion]) -> BTreeMap<&'a NodeName, Class<'a>> {
        let compared = self.sides.iter().filter(|side| side.entry.is_some() || !self.explains_absence(side));
        let class = |side: &Side<'a>| side.entry.map(|_| criteria.iter().map(|it| side.value(*it)).collect());
        let classes: BTreeMap<_, Class<'a>> = compared.map(|side| (side.member.name, class(side))).collect();
        if distinct(classes.values()) > 1 { classes } else { BTreeMap::new() }
    }

    /// The class of most nodes that have not changed, unless another has as many.
    fn usual_class<'c>(&self, classes: &'c BTreeMap<&'a NodeName, Class<'a>>) -> Option<&'c Class<'a>> {
        let mut sizes: BTreeMap<&Class<'_>, usize> = BTreeMap::new();
        let unchanged = self.sides.iter().filter(|side| side.change.is_none());
        for class in unchanged.filter_map(|side| classes.get(side.member.name)) {
            *sizes.entry(class).or_default() += 1;
        }
        let largest = sizes.values().max().copied();
        sizes.retain(|_, size| Some(*size) == largest);
        sizes.keys().next().copied().filter(|_| sizes.len() == 1)
    }
}

/// It is empty if a node lacks the subject, or has lacked it.
fn shown_aspects(
    criteria: &[Criterion],
    classes: &BTreeMap<&NodeName, Class<'_>>,
    changed: &[&Side<'_>],
) -> Vec<Aspect> {
    if classes.values().any(Option::is_none) {
        return Vec::new();
    }
    let mut aspects: BTreeSet<Aspect> = criteria.iter().map(|criterion| criterion.aspect).collect();
    for side in changed {
        let (Some(now), Some(Some(former))) = (side.entry, side.change) else { return Vec::new() };
        aspects.extend(now.changed_aspects(former));
    }
    aspects.into_iter().collect()
}

fn distinct<T: Ord>(values: impl Iterator<Item = T>) -> usize {
    values.collect::<BTreeSet<T>>().len()
}
