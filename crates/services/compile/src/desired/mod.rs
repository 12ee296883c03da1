//! Computes the desired nodes of a cluster file.

pub(crate) mod ids;
pub(crate) mod machine_hash;
pub(crate) mod ports;
pub(crate) mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use muster_api::GossipConfig;
use muster_doc::{Node, Tree};
use muster_provider::{HostFolder, Publication, Size, Tags};
use muster_spec::{Count, GroupSpec, PublishSpec, is_memory};
use muster_types::{GroupName, NodeName};

use super::{Compiled, DesiredNode};
use crate::GROUP_TAG;
use crate::desired::machine_hash::{MachineParts, part};
use crate::group::placement::Placement;
use crate::sections::gossip::GossipSettings;

/// The settings that define a machine.
struct Machine<'a> {
    choice: &'a Placement,
    settings: Option<&'a Tree>,
    shared_folders: &'a BTreeSet<PathBuf>,
    host_folders: &'a [HostFolder],
}

impl Compiled {
    /// The nodes that should exist, in the order of the file. If a group's count is a range, its number of nodes is what it
    /// was `scaled` to, or else the number of `existing` nodes, within that range.
    pub fn desired(
        &self,
        existing: &BTreeMap<GroupName, BTreeSet<NodeName>>,
        scaled: &BTreeMap<GroupName, u32>,
    ) -> Vec<DesiredNode> {
        let mut nodes = Vec::new();
        for group in &self.spec.groups {
            let hosts = self.groups.get(&group.name).filter(|found| found.has_hosts());
            let names = match hosts {
                Some(found) => {
                    let mut names: Vec<NodeName> = found.names.iter().flatten().cloned().collect();
                    let first = self.reading.first_nodes.get(&group.name);
                    names.sort_by_cached_key(|name| {
                        (Some(name) != first, name.group() != *group.prefix(), name.index())
                    });
                    names
                }
                None => names(group, existing.values().flatten(), scaled.get(&group.name).copied()),
            };
            for name in names {
                nodes.extend(self.node(group, name));
            }
        }
        nodes
    }

    fn node(&self, spec: &GroupSpec, name: NodeName) -> Option<DesiredNode> {
        let group = self.groups.get(&spec.name)?;
        let index = group.index_of(&name);
        let choice = group.choice(index);
        let settings = group.settings(index);
        let shared_folders = group.shared_folders(index);
        let parts = match group.host(index) {
            Some(host) => MachineParts::of_host(&choice.provider, host),
            None if let Some(text) = group.definition(index) => MachineParts::of_listed(&choice.provider, text),
            None => self.machine_parts(&Machine {
                choice,
                settings: settings.as_ref(),
                shared_folders: &shared_folders,
                host_folders: &group.host_folders,
            }),
        };
        let size = size(choice);
        let GossipSettings { port, metrics_port } = self.spec.section();
        Some(DesiredNode {
            name,
            group: spec.name.clone(),
            needs: spec.needs.iter().map(|need| need.value.clone()).collect(),
            provider: choice.provider.clone(),
            image: choice.image.clone(),
            packages: group.packages.clone(),
            machine_hash: parts.hash(&size),
            size,
            parts,
            shared_folders,
            host_folders: group.host_folders.clone(),
            settings,
            tags: choice.tags.clone(),
            place: GossipConfig { port, metrics_port, tags: member_tags(spec, choice) },
            on_failure: spec.on_failure.value,
            keep: group.keep,
            timeout: spec.timeout,
            recipes: Arc::clone(&group.for_owner),
        })
    }

    fn machine_parts(&self, machine: &Machine<'_>) -> MachineParts {
        let Machine { choice, settings, shared_folders, host_folders } = *machine;
        let size_text = choice.size.name.clone().filter(|name| is_memory(name));
        let mut parts = MachineParts { size_text, ..MachineParts::default() };
        part(&mut parts.before_size, "provider", Some(choice.provider.clone()));
        part(&mut parts.before_size, "image", choice.image.clone());
        let cluster = self.spec.blocks.get(&choice.provider).and_then(|block| without(block, choice.access_keys));
        let blocks = [settings.cloned(), cluster];
        let lacking = |keys: &[&str]| blocks.each_ref().map(|block| without_present(block.as_ref()?, keys));
        parts.settings = machine_hash::settings_text(&lacking(choice.updatable_keys));
        if choice.updatable_keys.contains(&"tags") {
            let newer: Vec<&str> = choice.updatable_keys.iter().copied().filter(|key| *key != "tags").collect();
            let mut earlier = lacking(newer.as_slice());
            // The blocks may have had nothing but tags.
            earlier[0].get_or_insert_with(|| Tree::null(self.spec.name.span));
            parts.earlier_settings = Some(Arc::new(earlier));
        }
        let after = &mut parts.folders;
        for folder in shared_folders {
            part(after, "shared folder", Some(folder.to_string_lossy().into_owned()));
        }
        for HostFolder { source, target, writable } in host_folders {
            part(after, "host folder", Some(format!("{}\n{}\n{writable}", source.display(), target.display())));
        }
        parts
    }

    /// The volumes of the file.
    pub fn volumes(&self) -> impl Iterator<Item = &muster_volume::Definition> {
        self.groups.values().flat_map(|group| &group.for_owner.volumes)
    }

    /// Ports of this machine that are forwarded to nodes.
    pub fn publications(&self) -> Vec<Publication> {
        let ports = self.spec.groups.iter().flat_map(|group| group.publish.iter().map(move |publish| (group, publish)));
        let publication = |(group, publish): (&GroupSpec, &PublishSpec)| Publication {
            port: publish.port,
            target: publish.target,
            anyone: publish.anyone,
            tags: Tags::from([(GROUP_TAG.to_owned(), group.prefix().to_string())]),
        };
        ports.map(publication).collect()
    }
}

/// Tags of a node in the gossip: its group, its first recipe and role, and the tags from the file.
fn member_tags(spec: &GroupSpec, choice: &Placement) -> BTreeMap<String, String> {
    let mut tags = choice.tags.clone();
    if let Some(recipe) = spec.recipes.first() {
        tags.entry("recipe".to_owned()).or_insert_with(|| recipe.value.name.clone());
        if let Some(role) = &recipe.value.role {
            tags.entry("role".to_owned()).or_insert_with(|| role.clone());
        }
    }
    tags.insert("group".to_owned(), spec.name.to_string());
    tags
}

fn size(choice: &Placement) -> Size {
    let name = choice.size.name.clone().filter(|name| !is_memory(name));
    Size { name, memory: choice.size.memory, cpus: choice.size.cpus }
}

/// Chooses the numbers of a group's nodes: existing ones are kept, and new ones get the lowest free numbers. If there are too
/// many, the highest are removed.
fn names<'a>(group: &GroupSpec, existing: impl Iterator<Item = &'a NodeName>, scaled: Option<u32>) -> Vec<NodeName> {
    let Count { min, max } = group.population.bounds();
    let there: BTreeSet<u32> = existing.filter_map(|name| group.number_of(name)).collect();
    let there_now = u32::try_from(there.len()).unwrap_or(u32::MAX);
    let wanted = scaled.unwrap_or(there_now).clamp(min, max) as usize;
    let mut indices: BTreeSet<u32> = there.into_iter().take(wanted).collect();
    let mut next = 1;
    while indices.len() < wanted {
        if !group.reserved_numbers.contains(&next) {
            indices.insert(next);
        }
        next += 1;
    }
    // Prefixes are short enough for any number, so these are valid names.
    indices.into_iter().filter_map(|index| NodeName::of(group.prefix(), index).ok()).collect()
}

/// `None` if the block has only these keys.
fn without(block: &Tree, keys: &[&str]) -> Option<Tree> {
    let Some(entries) = block.as_map().filter(|_| !keys.is_empty()) else { return Some(block.clone()) };
    let kept: Vec<_> = entries.iter().filter(|(key, _)| !keys.contains(&key.text.as_str())).cloned().collect();
    (!kept.is_empty()).then_some(Tree { node: Node::Map(kept), span: block.span })
}

/// Like `without`, but an empty block stays.
fn without_present(block: &Tree, keys: &[&str]) -> Option<Tree> {
    if keys.iter().any(|key| block.get(key).is_some()) { without(block, keys) } else { Some(block.clone()) }
}
