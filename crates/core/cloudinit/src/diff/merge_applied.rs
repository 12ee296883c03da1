//! Merges a new document with commands that the machine has already run, so that it need not be replaced.

use muster_doc::{Node, Tree};

use crate::diff::{Commands, align};
use crate::document::CloudConfig;
use crate::{Class, Section};

const RERUN: Class = Class::Once { rerun: true };

/// The wanted document, except that commands which can no longer be run on this machine are replaced by those it has run.
/// Commands marked `rerun` and everything else stay as wanted. Each tree is the source of the document next to it.
pub fn with_past(applied: &Tree, done: &CloudConfig, wanted: &Tree, new: &CloudConfig) -> Tree {
    let mut result = wanted.clone();
    for section in [Section::Boot, Section::Run] {
        if align(&Commands::of(done, section, new.prunes), new, section).is_ok() {
            continue;
        }
        let key = section.key();
        let items = |tree: &Tree| tree.get(key).and_then(Tree::as_seq).unwrap_or_default().to_vec();
        let (old, mut list) = (items(applied), items(wanted));
        if old.len() == list.len() {
            let again = |at: usize| new.step(&format!("{key}[{at}]")).is_some_and(|step| step.class == RERUN);
            let stays = list.iter_mut().zip(old).enumerate().filter(|(at, _)| !again(*at));
            stays.for_each(|(_, (item, old))| *item = old);
        } else {
            list = old;
        }
        let Node::Map(entries) = &mut result.node else { continue };
        let list = Tree::seq(list, wanted.span);
        match entries.iter_mut().find(|(name, _)| name.text == key) {
            Some((_, value)) => *value = list,
            None => entries.push((muster_doc::Key { text: key.to_owned(), span: wanted.span }, list)),
        }
    }
    result
}
