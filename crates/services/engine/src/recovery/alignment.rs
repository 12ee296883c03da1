//! Compares configurations that were rendered with random probe values to those on the nodes, and reads the real values from
//! the places of the probes. This works because generated values have a fixed length.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use muster_cloudinit::Document;
use muster_doc::{Node, Tree};
use muster_types::NodeName;

/// Shorter parts of a probe may occur by chance.
const PART_MIN: usize = 6;

/// The texts in the configurations of nodes, by node and place. The place of a file's content contains its path.
#[derive(Default)]
pub(super) struct Texts(pub(super) BTreeMap<String, String>);

/// The bytes that were found for each position of a value. More than one means that nodes disagree.
pub(super) type Found = Vec<BTreeSet<u8>>;

/// A position in a named probe.
type Source<'a> = (&'a str, usize);

impl Texts {
    pub(super) fn add(&mut self, node: &NodeName, document: &Document) {
        if let Some(tree) = document.tree() {
            self.add_tree(node.as_str(), &tree);
        }
    }

    fn add_tree(&mut self, place: &str, tree: &Tree) {
        match &tree.node {
            Node::Null => {}
            Node::Scalar(scalar) => self.0.entry(place.to_owned()).or_default().extend([scalar.text.as_str(), "\n"]),
            Node::Seq(items) => items.iter().for_each(|item| self.add_tree(place, item)),
            Node::Map(entries) => {
                let path = tree.get("path").and_then(Tree::as_str).unwrap_or_default();
                for (key, value) in entries {
                    self.add_tree(&format!("{place} {path} {}", key.text), value);
                }
            }
        }
    }

    /// The texts of both at each common place.
    pub(super) fn pairs<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.iter().filter_map(|(place, text)| Some((text.as_str(), other.0.get(place)?.as_str())))
    }

    /// Each line with its place.
    pub(super) fn lines(&self) -> BTreeSet<(&str, &str)> {
        self.0.iter().flat_map(|(place, text)| text.lines().map(|line| (place.as_str(), line))).collect()
    }
}

pub(super) fn align<'a>(
    probes: &BTreeMap<&'a str, &'a str>,
    probed: &Texts,
    applied: &Texts,
) -> BTreeMap<&'a str, Found> {
    let mut parts: HashMap<&[u8], Source<'a>> = HashMap::new();
    for (name, probe) in probes {
        parts.extend(probe.as_bytes().windows(PART_MIN).enumerate().map(|(at, part)| (part, (*name, at))));
    }
    let mut found: BTreeMap<&str, Found> = BTreeMap::new();
    for (probed, applied) in probed.pairs(applied).filter(|(probed, applied)| probed != applied) {
        let [probed, applied] = [probed, applied].map(|text| text.lines().map(str::as_bytes).collect::<Vec<_>>());
        for (number, line) in probed.iter().enumerate().filter(|(_, line)| !applied.contains(line)) {
            let sources = sources(line, probes, &parts);
            let fits = |other: &&&[u8]| {
                other.len() == line.len() && (0..line.len()).all(|at| sources[at].is_some() || other[at] == line[at])
            };
            // Lines of the same form correspond in their order.
            let candidates: Vec<_> = applied.iter().filter(fits).collect();
            if candidates.len() != probed.iter().filter(fits).count() {
                continue;
            }
            for (source, byte) in sources.iter().zip(*candidates[probed[..number].iter().filter(fits).count()]) {
                if let Some((name, at)) = *source {
                    found.entry(name).or_insert_with(|| vec![BTreeSet::new(); probes[name].len()])[at].insert(*byte);
                }
            }
        }
    }
    found
}

/// Where each byte of a line comes from, if it comes from a probe.
fn sources<'a>(
    line: &[u8],
    probes: &BTreeMap<&'a str, &'a str>,
    parts: &HashMap<&[u8], Source<'a>>,
) -> Vec<Option<Source<'a>>> {
    let mut sources = Vec::with_capacity(line.len());
    while sources.len() < line.len() {
        let rest = &line[sources.len()..];
        let whole = probes.iter().find(|(_, probe)| rest.starts_with(probe.as_bytes())).map(|(name, _)| (*name, 0));
        match whole.or_else(|| parts.get(rest.get(..PART_MIN)?).copied()) {
            Some((name, start)) => {
                let length = rest.iter().zip(&probes[name].as_bytes()[start..]).take_while(|(a, b)| a == b).count();
                sources.extend((start..start + length).map(|at| Some((name, at))));
            }
            None => sources.push(None),
        }
    }
    sources
}
