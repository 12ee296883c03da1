//! Finds the versions of other authors that a file or its secrets take back, as a checkout from before them does.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_doc::{Node, Tree};
use muster_engine::compile::files::{ContentSource, READ_BYTES_MAX};
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use super::history::History;
use super::index::{Index, Version};
use super::masking::parse_yaml;
use crate::context::Context;
use crate::versions::bundle::{Bundle, NamedFiles};
use crate::versions::listing::Listing;

/// A message names only the newest of the undone versions.
const NAMED_MAX: usize = 3;
/// So many bytes of copied files are read for one comparison. Further files are compared by their hashes.
const COPIED_BYTES_MAX: u64 = 8 << 20;

/// A version of another author whose changes a plan takes back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "UndoneVersion")]
pub struct Undone {
    number: u64,
    /// Null if it was not recorded.
    author: Option<String>,
    at: Option<Timestamp>,
    #[serde(skip)]
    title: String,
}

type Hash = [u8; 32];
type Settings = BTreeSet<Setting>;

/// A key or value of a YAML file, or a line of a text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Setting {
    place: Hash,
    line: Hash,
    /// Its place holds one value, and is no list or text.
    is_single: bool,
}

impl Undone {
    pub const QUESTION: &str = "The plan undoes somebody else's newer version. Carry it out?";

    pub(crate) fn of(version: &Version) -> Self {
        Self { number: version.number, author: version.author.clone(), at: version.at, title: version.title() }
    }

    pub fn warn(all: &[Self], context: &Context) {
        if let Some(message) = Self::describe(all) {
            let hint = format!("`muster history {}` shows what that version has changed", all[0].number);
            context.reporter.problem(&message, &hint);
        }
    }

    /// `None` if nothing is undone.
    pub(crate) fn describe(all: &[Self]) -> Option<String> {
        let mut titles: Vec<String> = all.iter().take(NAMED_MAX).map(|undone| undone.title.clone()).collect();
        if all.len() > NAMED_MAX {
            titles.push(format!("{} more", all.len() - NAMED_MAX));
        }
        (!all.is_empty()).then(|| format!("this undoes {}", titles.join(" and ")))
    }
}

/// Returns the newest first. `has_commit` says whether the checkout contains the commit of a version.
pub(crate) fn find(
    history: &History,
    new: &Version,
    (bundle, source): (&Bundle, &dyn ContentSource),
    has_commit: impl Fn(&Version) -> bool,
) -> Result<Vec<Undone>, Failure> {
    let ancestry: Vec<&Version> = history.index.ancestry().collect();
    let same_content = ancestry.iter().position(|version| version.digest == new.digest);
    let is_known = |version: &&Version| {
        let is_same_place = new.checkouts.iter().any(|checkout| version.checkouts.contains(checkout));
        is_same_place && version.author == new.author && has_commit(version)
    };
    let newer = same_content.or_else(|| ancestry.iter().position(is_known)).unwrap_or(ancestry.len());

    let mut undone = ancestry[..newer].to_vec();
    undone.retain(|version| version.author != new.author && history.index.get(version.base).is_some());
    if same_content.is_none() && !undone.is_empty() {
        let stored = history.content();
        let newest = history.listing(ancestry[0].number)?;
        let own = bundle.listing(source)?;

        // A checkout that lacks one version also lacks the later ones, even if they have changed the same value again.
        let mut lacks_earlier = false;
        for version in std::mem::take(&mut undone).into_iter().rev() {
            let (base, changed) = (history.listing(version.base)?, history.listing(version.number)?);
            let listings: [(&Listing, &dyn ContentSource); 4] =
                [(&base, &stored), (&changed, &stored), (&newest, &stored), (&own, source)];
            let [before, after, current, wanted] = differing_files(listings).each_ref().map(settings);
            let change = Change::new(&before, &after, &current);
            if change.is_undone_by(&wanted, &current) || (lacks_earlier && !change.added.is_subset(&wanted)) {
                undone.insert(0, version);
                lacks_earlier = true;
            }
        }
    }

    Ok(undone.into_iter().map(Undone::of).collect())
}

/// Adds the versions whose values of secrets `new` replaces by earlier ones. `returning` has the secrets that get a
/// former value, each with the number of values that it has had since.
pub(crate) fn add_for_secrets(
    undone: &mut Vec<Undone>,
    index: &Index,
    new: &Version,
    returning: &BTreeMap<String, usize>,
) {
    // The values of an unfinished rollout are on some nodes, but are not the stored ones yet.
    let unfinished = index.ancestry().take_while(|version| version.number > index.current);
    let lacks_value = |version: &&Version| version.secrets.iter().any(|name| !new.secrets.contains(name));
    let mut versions: Vec<&Version> = unfinished.filter(lacks_value).collect();
    for (name, count) in returning {
        versions.extend(index.changes_of_secret(name).take(*count));
    }

    undone.extend(versions.into_iter().filter(|version| version.author != new.author).map(Undone::of));
    undone.sort_by_key(|it| std::cmp::Reverse(it.number));
    undone.dedup();
}

/// What a version has changed, as far as that is still in force.
struct Change {
    added: Settings,
    removed: Settings,
}

impl Change {
    fn new(before: &Settings, after: &Settings, current: &Settings) -> Self {
        Self { added: &(after - before) & current, removed: &(before - after) - current }
    }

    /// One setting is enough. A third value in place of the old and the new one is an ordinary edit.
    fn is_undone_by(&self, wanted: &Settings, current: &Settings) -> bool {
        let missing = count_by_place(self.added.difference(wanted).filter(|setting| !setting.is_single));
        let replaced = count_by_place(self.removed.iter());
        let new = count_by_place(wanted.difference(current));
        let lacks_lines = missing.iter().any(|(place, count)| Some(count) > replaced.get(place).min(new.get(place)));
        let lacks_value = self.added.difference(wanted).any(|setting| !new.contains_key(&setting.place));

        lacks_lines || lacks_value || !self.removed.is_disjoint(wanted)
    }
}

fn count_by_place<'a>(settings: impl Iterator<Item = &'a Setting>) -> BTreeMap<Hash, usize> {
    let mut counts = BTreeMap::new();
    for setting in settings {
        *counts.entry(setting.place).or_default() += 1;
    }
    counts
}

/// The files that are not the same in all listings. A file that is too large or not at hand has its hash as its only line.
fn differing_files(listings: [(&Listing, &dyn ContentSource); 4]) -> [NamedFiles; 4] {
    let names: BTreeSet<&String> = listings.iter().flat_map(|(listing, _)| listing.contents.keys()).collect();
    let mut all: [NamedFiles; 4] = Default::default();
    let mut copied_bytes = 0;
    for name in names {
        let contents = listings.map(|(listing, _)| listing.contents.get(name));
        if contents.iter().all(|content| *content == contents[0]) {
            continue;
        }
        let size = contents.iter().flatten().map(|content| content.size).max().unwrap_or(0);
        let is_copied = listings
            .iter()
            .any(|(listing, _)| listing.contents.contains_key(name) && !listing.whole.contains_key(name));
        let is_read = !is_copied || size <= READ_BYTES_MAX && copied_bytes + size <= COPIED_BYTES_MAX;
        copied_bytes += if is_copied && is_read { size } else { 0 };

        let read = || -> Option<Vec<Option<Vec<u8>>>> {
            listings.iter().map(|(listing, source)| listing.bytes(name, *source).transpose().ok()).collect()
        };
        let hashes = || -> Vec<Option<Vec<u8>>> {
            contents.iter().map(|content| content.map(|content| content.hash.to_string().into_bytes())).collect()
        };
        for (files, bytes) in all.iter_mut().zip(is_read.then(read).flatten().unwrap_or_else(hashes)) {
            files.extend(bytes.map(|bytes| (name.clone(), bytes)));
        }
    }
    all
}

fn settings(files: &NamedFiles) -> Settings {
    let mut settings = Settings::new();
    for (name, content) in files {
        match parse_yaml(name, content) {
            Some(tree) => add_tree(&mut settings, name, &tree),
            None => add_lines(&mut settings, name, content),
        }
    }
    settings
}

fn add_tree(settings: &mut Settings, place: &str, tree: &Tree) {
    match &tree.node {
        Node::Null => {}
        Node::Scalar(scalar) => add_lines(settings, place, scalar.text.as_bytes()),
        Node::Seq(items) => {
            for item in items {
                // Positions shift with every insertion, so users and files are known by their names.
                let name = item.get("name").or_else(|| item.get("path")).and_then(Tree::as_str).unwrap_or_default();
                add_tree(settings, &format!("{place}[{name}]"), item);
            }
        }
        Node::Map(entries) => {
            for (key, value) in entries {
                let place = format!("{place}/{}", key.text);
                add_lines(settings, &format!("{place}:"), b"");
                add_tree(settings, &place, value);
            }
        }
    }
}

fn add_lines(settings: &mut Settings, place: &str, content: &[u8]) {
    let is_single = !place.contains("[]") && !content.contains(&b'\n');
    let place = Sha256::digest(place).into();
    for line in content.split(|byte| *byte == b'\n') {
        settings.insert(Setting { place, line: Sha256::digest(line).into(), is_single });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_value_undoes_the_versions_of_others_that_have_replaced_it() {
        let version = |number: u64, author: &str, secret: &str| Version {
            number,
            base: number - 1,
            author: Some(author.to_owned()),
            secrets: vec![secret.to_owned()],
            ..Version::default()
        };
        let versions = vec![version(1, "ann", "db"), version(2, "bob", "db"), version(3, "ann", "mail")];
        let undone = |current, values_since: Option<usize>| {
            let index = Index { versions: versions.clone(), current, ..Index::default() };
            let returning = values_since.map(|count| ("db".to_owned(), count)).into_iter().collect();
            let mut undone = Vec::new();
            add_for_secrets(&mut undone, &index, &version(4, "bob", "db"), &returning);
            undone.iter().map(|it| it.number).collect::<Vec<_>>()
        };
        assert!(undone(3, None).is_empty() && undone(3, Some(1)).is_empty());
        assert_eq!(undone(3, Some(2)), [1]);
        assert_eq!(undone(2, None), [3]);
    }

    #[test]
    fn an_older_file_undoes_a_change_also_with_edits_of_its_own() {
        let of = |text: &str| settings(&[("a.yaml".to_owned(), text.into())].into());
        for (before, after, wanted, is_undone) in [
            ("{a: 1, b: 1}", "{a: 2, b: 1}", "{a: 1, b: 2}", true),
            ("{a: 1, b: 1}", "{a: 2, b: 1}", "{a: 2, b: 2}", false),
            ("{a: 1}", "{a: 2}", "{a: 3}", false),
            ("{a: 1}", "{a: 1, b: 1}", "{a: 2}", true),
            ("{a: 1}", "{a: 1, b: 1}", "{a: 1, b: 2}", false),
            ("{a: [x, y]}", "{a: [x]}", "{a: [x, y, z]}", true),
            ("{a: [x, y]}", "{a: [x]}", "{a: [z, x]}", false),
            ("{a: 1}", "{a: 1, files: {x: 1}}", "{a: 1, files: {y: 1}}", true),
            ("{a: 1}", "{a: 2, b: 1}", "{a: 3}", true),
            ("{a: [x]}", "{a: [x, y]}", "{a: [x, z]}", true),
            ("{a: [w, x]}", "{a: [w, y]}", "{a: [w, z]}", false),
            ("{a: 1}", "a: 1 # note", "{a: 2}", false),
        ] {
            let change = Change::new(&of(before), &of(after), &of(after));
            assert_eq!(change.is_undone_by(&of(wanted), &of(after)), is_undone, "{before}, {after}, {wanted}");
        }
    }
}
