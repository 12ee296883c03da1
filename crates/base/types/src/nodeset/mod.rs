//! Node sets in `ClusterShell`'s notation: `web-[1-3,7]`, `cn[01-20/2]`, `r[1-2]n[1-8]`, `@group`, `role=worker`,
//! `place="a, b"`, `~regex`, `web-*`, combined from left to right with `,` (union), `!` (difference), `&` (intersection)
//! and `^` (symmetric difference).

mod aliases;
mod expand;
mod fold;
mod glob;
mod parse;
mod quote;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::iter;

pub use aliases::Aliases;
pub use fold::{fold, fold_names};
pub use glob::matches_wildcards;
pub use parse::split_cluster;
pub use quote::quoted;

use crate::{GroupName, NodeName, natural_order};
use glob::Glob;

/// Most names that one expression may expand to, before operators remove any.
pub const NODE_SET_NAMES_MAX: usize = 1_000_000;

/// A parsed node set that has not been matched against existing nodes yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSet {
    first: Term,
    rest: Vec<(Operator, Term)>,
    /// `key=value` where the value contains operators: they may belong to the value.
    whole: Option<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Union,
    Difference,
    Intersection,
    SymmetricDifference,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Term {
    All,
    Names(Vec<String>),
    /// Patterns for names; each selects the nodes that match.
    Globs(Vec<Glob>),
    Groups(Vec<Glob>),
    Attribute {
        key: String,
        values: Vec<Glob>,
    },
    Regex(Regex),
}

/// Matches whole names, so that `~web-1` does not select `web-10`.
#[derive(Debug, Clone)]
struct Regex {
    /// The expression as written.
    text: String,
    whole: regex::Regex,
}

/// A node that a set can select.
#[derive(Debug, Clone, Default)]
pub struct Candidate<'a> {
    pub name: &'a str,
    pub group: &'a str,
    /// The attributes for `key=value`, besides `name` and `group`.
    pub attributes: Vec<(&'a str, &'a str)>,
}

/// Why a text is not a valid node set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} (at character {})", position + 1)]
pub struct NodeSetError {
    /// The number of characters before the error.
    pub position: usize,
    pub message: String,
    /// What to write instead; never empty.
    pub hint: String,
}

/// Parts of an expression that match no node, as written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no {}", names.join(", no "))]
pub struct Unknown {
    pub names: Vec<String>,
}

impl NodeSet {
    /// The set of all nodes.
    pub fn all() -> Self {
        Self { first: Term::All, rest: Vec::new(), whole: None }
    }

    pub fn parse(text: &str) -> Result<Self, NodeSetError> {
        parse::set(text)
    }

    /// Selects nodes from those that exist, given with their groups: each once, in natural order. An empty group is unknown, as
    /// is a group that does not exist.
    pub fn select<'a>(
        &self,
        nodes: impl Iterator<Item = (&'a NodeName, &'a GroupName)>,
    ) -> Result<Vec<NodeName>, Unknown> {
        let nodes: Vec<_> = nodes.collect();
        let by_name: HashMap<&str, &NodeName> = nodes.iter().map(|(name, _)| (name.as_str(), *name)).collect();
        let candidates = nodes.iter().map(|(name, group)| Candidate {
            name: name.as_str(),
            group: group.as_str(),
            attributes: Vec::new(),
        });
        let selected = self.select_from(&candidates.collect::<Vec<_>>())?;
        Ok(selected.into_iter().filter_map(|name| by_name.get(name).map(|name| (*name).clone())).collect())
    }

    /// As `select`, for nodes with attributes. `role=a,b` without quotes means the value `a,b` if there is no node `b` and
    /// nodes have that value.
    pub fn select_from<'a>(&self, nodes: &[Candidate<'a>]) -> Result<Vec<&'a str>, Unknown> {
        let known: HashSet<&str> = nodes.iter().map(|node| node.name).collect();
        let mut unknown = Vec::new();
        let mut selected = self.first.among(nodes, &known, &mut unknown);
        for (operator, term) in &self.rest {
            let right = term.among(nodes, &known, &mut unknown);
            selected = operator.apply(selected, right);
        }
        if unknown.is_empty() {
            return Ok(sorted(selected));
        }
        let meant: Vec<&str> = match &self.whole {
            Some((key, value)) => {
                let has = |node: &&Candidate<'a>| node.attributes.contains(&(key, value));
                nodes.iter().filter(has).map(|node| node.name).collect()
            }
            None => Vec::new(),
        };
        if meant.is_empty() { Err(Unknown { names: each_once(unknown) }) } else { Ok(sorted(meant)) }
    }

    /// The names that the expression lists: each once, in natural order. `None` if the expression can only be evaluated
    /// against the nodes of a cluster.
    pub fn names(&self) -> Option<Vec<&str>> {
        let mut left: HashSet<&str> = self.first.own()?.collect();
        for (operator, term) in &self.rest {
            left = operator.apply(left, term.own()?.collect());
        }
        // Ranges are written in order, and sorting sorted input takes almost no time.
        let written = iter::once(&self.first).chain(self.rest.iter().map(|(_, term)| term)).filter_map(Term::own);
        let mut names: Vec<&str> = written.flatten().filter(|name| left.remove(name)).collect();
        names.sort_by(|one, other| natural_order(one, other));
        Some(names)
    }
}

impl Operator {
    /// Takes time proportional to the right side where possible, since there may be thousands of operators.
    fn apply<'a>(self, mut left: HashSet<&'a str>, right: HashSet<&'a str>) -> HashSet<&'a str> {
        match self {
            Self::Union => left.extend(right),
            Self::Difference => {
                for name in right {
                    left.remove(name);
                }
            }
            Self::Intersection => left.retain(|name| right.contains(name)),
            Self::SymmetricDifference => {
                for name in right {
                    if !left.remove(name) {
                        left.insert(name);
                    }
                }
            }
        }
        left
    }
}

impl Term {
    /// The names that are written out.
    fn own(&self) -> Option<impl Iterator<Item = &str>> {
        if let Self::Names(names) = self { Some(names.iter().map(String::as_str)) } else { None }
    }

    fn among<'a>(
        &self,
        nodes: &[Candidate<'a>],
        known: &HashSet<&'a str>,
        unknown: &mut Vec<String>,
    ) -> HashSet<&'a str> {
        match self {
            Self::All => known.clone(),
            Self::Names(names) => {
                let found = |name: &String| {
                    let found = known.get(name.as_str()).copied();
                    if found.is_none() {
                        unknown.push(name.clone());
                    }
                    found
                };
                names.iter().filter_map(found).collect()
            }
            Self::Globs(globs) => fitting(nodes, globs, "", unknown, |node, glob| glob.fits(node.name)),
            Self::Groups(globs) => fitting(nodes, globs, "@", unknown, |node, glob| glob.fits(node.group)),
            Self::Attribute { key, values } => {
                let prefix = format!("{key}=");
                fitting(nodes, values, &prefix, unknown, |node, glob| node.has(key, glob))
            }
            Self::Regex(regex) => {
                let fits = nodes.iter().filter(|node| regex.whole.is_match(node.name));
                let found: HashSet<&str> = fits.map(|node| node.name).collect();
                if found.is_empty() {
                    unknown.push(format!("node whose whole name matches ~{}", regex.text));
                }
                found
            }
        }
    }
}

/// The nodes that match one of several patterns. A pattern without a match is recorded with its prefix, as it was written.
fn fitting<'a>(
    nodes: &[Candidate<'a>],
    globs: &[Glob],
    prefix: &str,
    unknown: &mut Vec<String>,
    fits: impl Fn(&Candidate<'a>, &Glob) -> bool,
) -> HashSet<&'a str> {
    let mut found = HashSet::new();
    for glob in globs {
        let mut fitting = nodes.iter().filter(|node| fits(node, glob)).map(|node| node.name).peekable();
        if fitting.peek().is_none() {
            unknown.push(format!("{prefix}{glob}"));
        }
        found.extend(fitting);
    }
    found
}

impl Candidate<'_> {
    fn has(&self, key: &str, value: &Glob) -> bool {
        match key {
            "name" => value.fits(self.name),
            "group" => value.fits(self.group),
            key => self.attributes.iter().any(|(own, given)| *own == key && value.fits(given)),
        }
    }
}

impl PartialEq for Regex {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Regex {}

fn sorted<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let mut names: Vec<&str> = names.into_iter().collect();
    names.sort_unstable_by(|left, right| natural_order(left, right));
    names
}

/// Removes duplicates and keeps the order.
fn each_once(names: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.into_iter().filter(|name| seen.insert(name.clone())).collect()
}

#[cfg(test)]
mod tests;
