//! Recognises the hashes that releases up to 0.3 have given to machines.
//!
//! They included the provider's setting `tags`. Such a machine still has the tags that it was created with, so the
//! settings of that time can be reconstructed. The first releases also took `size: 64M` for a machine type.

use muster_doc::{Node, Tree};
use muster_provider::{Size, Tags};

use crate::MachineParts;
use crate::desired::machine_hash::settings_text;

const KEY: &str = "tags";
/// How many of a machine's other tags are tried as entries that the file has lost since.
const LOST_MAX: usize = 5;

/// The settings of a group and of the cluster.
pub(crate) type Blocks = [Option<Tree>; 2];

impl MachineParts {
    /// The other hashes that a machine with this definition and these tags may have been given.
    pub fn equivalent_hashes(&self, size: &Size, tags: &Tags) -> impl Iterator<Item = String> {
        let as_type = self.size_text.clone().map(|name| Size { name: Some(name), memory: None, cpus: size.cpus });
        let settings = self.earlier_settings.as_ref().map(|blocks| candidates(blocks, tags));
        let with_tags = settings.into_iter().flatten().map(move |blocks| self.hash_with(size, &settings_text(&blocks)));
        as_type.map(|size| self.hash(&size)).into_iter().chain(with_tags)
    }
}

/// The settings with which a machine with these tags may have been created. `blocks` are those of the file.
fn candidates(blocks: &Blocks, machine: &Tags) -> Vec<Blocks> {
    let Some(span) = blocks.iter().flatten().next().map(|block| block.span) else { return Vec::new() };
    let in_file = |at: usize, key: &str| blocks[at].as_ref().and_then(|block| block.get(KEY)?.get(key));
    let is_other = |key: &&String| {
        !key.starts_with("muster.") && !key.starts_with("aws:") && (0..2).all(|at| in_file(at, key).is_none())
    };
    let lost: Vec<&String> = machine.keys().filter(is_other).take(LOST_MAX).collect();
    let mut all = vec![blocks.clone()];
    for is_quoted in [false, true] {
        let value = |text: &str| if is_quoted { Tree::text(text, span) } else { Tree::plain(text, span) };
        let entry = |at: usize, key: &String, text: &String| {
            let written = in_file(at, key)?;
            let is_overridden = at == 1 && in_file(0, key).is_some();
            let is_same = is_overridden || written.as_str().unwrap_or_default() == text;
            Some((key.clone(), if is_same { written.clone() } else { value(text) }))
        };
        let kept = |at: usize| machine.iter().filter_map(|(key, text)| entry(at, key, text)).collect::<Vec<_>>();
        let mut variants = vec![[kept(0), kept(1)]];
        for key in &lost {
            for (variant, at) in variants.clone().iter().flat_map(|variant| [(variant, 0), (variant, 1)]) {
                let mut variant = variant.clone();
                variant[at].push(((*key).clone(), value(&machine[*key])));
                variants.push(variant);
            }
        }
        let restore = |[group, cluster]: [Vec<(String, Tree)>; 2]| {
            [(0, group), (1, cluster)].map(|(at, tags)| with_tags(blocks[at].as_ref(), &Tree::map(tags, span)))
        };
        all.extend(variants.into_iter().map(restore));
    }
    all
}

/// `None` if nothing is left of the block.
fn with_tags(block: Option<&Tree>, tags: &Tree) -> Option<Tree> {
    let others = block.and_then(Tree::as_map).unwrap_or_default().iter().filter(|(key, _)| key.text != KEY);
    let mut entries: Vec<(&str, Tree)> = others.map(|(key, value)| (key.text.as_str(), value.clone())).collect();
    if matches!(&tags.node, Node::Map(tags) if !tags.is_empty()) {
        entries.push((KEY, tags.clone()));
    }
    (!entries.is_empty()).then(|| Tree::map(entries, tags.span))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::machine_hash::canonical;

    fn blocks(texts: [&str; 2]) -> Blocks {
        texts
            .map(|text| muster_doc::parse(&mut muster_doc::SourceMap::default(), "", text).0.filter(|it| !it.is_null()))
    }

    #[test]
    fn the_settings_before_a_change_of_tags_are_among_the_candidates() {
        let shown = |blocks: &Blocks| blocks.each_ref().map(|block| block.as_ref().map(canonical));
        let before = shown(&blocks(["{ tags: { role: db } }", "{ spot: true, tags: { team: 7 } }"]));
        let machine = [("Name", "demo web-1"), ("muster.node", "web-1"), ("role", "db"), ("team", "7")];
        let machine: Tags = machine.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let is_found = |now| candidates(&blocks(now), &machine).iter().any(|candidate| shown(candidate) == before);
        assert!(is_found(["{ tags: { role: db } }", "{ spot: true, tags: { team: 7, new: x } }"]));
        assert!(is_found(["{ tags: { role: web } }", "{ spot: true, tags: { team: 8 } }"]));
        assert!(is_found(["~", "{ spot: true }"]));
        assert!(!is_found(["{ tags: { role: db } }", "{ spot: false, tags: { team: 7 } }"]));
    }
}
