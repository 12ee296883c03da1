//! Hashes the definition of a machine. A machine whose hash differs from that of the file is replaced.

use std::sync::Arc;

use muster_doc::{Key, Node, Tree, emit};
use muster_provider::Size;
use sha2::{Digest, Sha256};

use crate::migrations::Blocks;

/// The definition of a machine without its size, in the form in which it is hashed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineParts {
    pub(crate) before_size: String,
    pub(crate) settings: String,
    pub(crate) folders: String,
    /// The settings with their `tags`, by which `migrations` recognises a machine.
    pub(crate) earlier_settings: Option<Arc<Blocks>>,
    /// The text in the file if the size is only an amount of memory, as in `size: 64M`.
    pub(crate) size_text: Option<String>,
    /// `size` has no effect.
    pub(crate) has_fixed_size: bool,
}

impl MachineParts {
    /// The definition of an existing machine, which does not depend on how to log in to it.
    pub(crate) fn of_host(provider: &str, host: &Tree) -> Self {
        let mut parts = Self::default();
        part(&mut parts.before_size, "provider", Some(provider.to_owned()));
        for key in ["address", "port"] {
            part(&mut parts.before_size, key, host.get(key).and_then(Tree::as_str).map(str::to_owned));
        }
        parts
    }

    /// The definition of a machine that boots from the network.
    pub fn of_listed(provider: &str, definition: &str) -> Self {
        let mut parts = Self::default();
        part(&mut parts.before_size, "provider", Some(provider.to_owned()));
        part(&mut parts.before_size, "definition", Some(definition.to_owned()));
        parts.has_fixed_size = true;
        parts
    }

    /// SHA-256 over the definition of a machine with this size.
    pub fn hash(&self, size: &Size) -> String {
        self.hash_with(size, &self.settings)
    }

    pub(crate) fn hash_with(&self, size: &Size, settings: &str) -> String {
        let size = if self.has_fixed_size { &Size::default() } else { size };
        let mut text = self.before_size.clone();
        part(&mut text, "size", size.name.clone());
        part(&mut text, "memory", size.memory.map(|memory| memory.0.to_string()));
        part(&mut text, "cpus", size.cpus.map(|cpus| cpus.to_string()));
        hex::encode(Sha256::digest(text + settings + &self.folders))
    }
}

pub(crate) fn settings_text(blocks: &Blocks) -> String {
    let (mut text, [group, cluster]) = (String::new(), blocks);
    part(&mut text, "settings", group.as_ref().filter(|block| !block.is_null()).map(canonical));
    part(&mut text, "cluster", cluster.as_ref().map(canonical));
    text
}

/// Appends a part with its name and length, so that different definitions never give the same text.
pub(crate) fn part(text: &mut String, name: &str, value: Option<String>) {
    if let Some(value) = value {
        text.extend([name, ":", &value.len().to_string(), ":", &value, "\n"]);
    }
}

/// Returns the same text for equal trees, regardless of the order of keys.
pub(crate) fn canonical(tree: &Tree) -> String {
    emit(&sorted(tree))
}

fn sorted(tree: &Tree) -> Tree {
    let node = match &tree.node {
        Node::Map(entries) => {
            let mut entries: Vec<(Key, Tree)> =
                entries.iter().map(|(key, value)| (key.clone(), sorted(value))).collect();
            entries.sort_by(|a, b| a.0.text.cmp(&b.0.text));
            Node::Map(entries)
        }
        Node::Seq(items) => Node::Seq(items.iter().map(sorted).collect()),
        node => node.clone(),
    };
    Tree { node, span: tree.span }
}
