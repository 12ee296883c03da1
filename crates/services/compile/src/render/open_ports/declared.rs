//! Reads what the recipes of a node say about its ports: `without_login`, `without_tls`, `closes`, `admit` and `opens_access`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_api::AGENT_PORT;
use muster_api::port_filter::Source;
use muster_doc::Tree;
use muster_doc::read::{Findings, MapReader};
use muster_doc::template::Value;

use crate::Compiled;
use crate::context::{ClusterView, NodeValue, noting};
use crate::group::Group;
use crate::sections::admissions::{Admission, Admissions, everybody, is_everybody};

pub(super) const SSH_PORT: u16 = 22;

/// A port under `without_login` or `without_tls`.
pub(crate) struct PortEntry {
    /// `None` if its program chooses the number at each start.
    pub(crate) port: Option<u16>,
    /// What others get there.
    pub(super) what: String,
    /// Whether single packets do harm, whose senders can be forged.
    pub(super) is_forgeable: bool,
    has_login: bool,
}

/// The ports of one node that have no safe login.
#[derive(Default)]
pub(super) struct DeclaredPorts {
    pub(super) entries: Vec<PortEntry>,
    /// The ports that a recipe closes with rules of its own.
    pub(super) closed: BTreeSet<u16>,
    /// The ports to filter, each with the networks that it admits besides the cluster.
    pub(super) sources: BTreeMap<u16, BTreeSet<Source>>,
    /// The texts of `opens_access`.
    pub(super) openings: Vec<String>,
}

impl Compiled {
    pub(super) fn declared_ports(
        &self,
        node: &Arc<NodeValue>,
        group: &Group,
        view: &Arc<ClusterView>,
        out: &mut Findings,
    ) -> DeclaredPorts {
        let mut declared = DeclaredPorts::default();
        let mut admissions = Vec::new();
        for part in group.declarations(group.index_of(&node.name)) {
            // No secrets, since plans are shown and saved. No node waits for the description of a port.
            let scope = Value::from_object(self.scope(Arc::clone(node), group, part.recipe, view).without_secrets());
            let (rendered, _) = noting(|| self.templates.render(&part.tree, &scope, &self.sources));
            let Ok(tree) = rendered.map_err(|mut found| out.diagnostics.append(&mut found)) else { continue };
            let Some(mut map) = MapReader::new(&tree, "the recipe", out) else { continue };

            declared.closed.extend(map.list::<u16>("closes", true, out));
            let opening = map.get("opens_access").and_then(Tree::as_str).map(str::trim);
            declared.openings.extend(opening.filter(|text| !text.is_empty()).map(str::to_owned));
            for tree in map.list::<Tree>("without_login", false, out) {
                declared.entries.extend(entries(&tree, out));
            }
            for tree in map.list::<Tree>("without_tls", false, out) {
                declared.entries.extend(entries(&tree, out).into_iter().map(PortEntry::with_plain_login));
            }
            for tree in map.list::<Tree>("admit", false, out) {
                admissions.extend(Admission::of_recipe(&tree, out));
            }
        }

        let section = self.spec.section::<Admissions>();
        let named = section.of_group(&node.group).flat_map(|admission| admission.ports.iter().flatten().copied());
        let mut ports: BTreeSet<u16> = named.filter(|port| group.listening.declared.contains(port)).collect();
        ports.extend(declared.entries.iter().filter_map(|entry| entry.port));
        ports.retain(|port| !declared.closed.contains(port) && !is_way_in(group, *port));

        for port in ports {
            let of_file: Vec<_> = section.of_group(&node.group).filter(|admission| admission.covers(port)).collect();
            // The file limits a port that a recipe opens to everybody.
            let counts = |admission: &&Admission| of_file.is_empty() || !is_everybody(&admission.sources);
            let of_recipes = admissions.iter().filter(|admission| admission.covers(port)).filter(counts);
            let sources = of_recipes.chain(of_file.iter().copied()).flat_map(|admission| &admission.sources);
            declared.sources.insert(port, sources.copied().collect());
        }
        declared
    }
}

impl DeclaredPorts {
    pub(super) fn without_login(&self) -> impl Iterator<Item = (Option<u16>, String)> {
        let is_open = |entry: &&PortEntry| entry.port.is_none_or(|port| !self.closed.contains(&port));
        self.entries
            .iter()
            .filter(|entry| !entry.has_login)
            .filter(is_open)
            .map(|entry| (entry.port, entry.what.clone()))
    }

    /// A published port has its own rule for who may use it.
    pub(super) fn admit_published(&mut self, port: u16) {
        self.sources.entry(port).and_modify(|sources| *sources = everybody());
    }
}

impl PortEntry {
    fn with_plain_login(self) -> Self {
        Self { what: format!("{}, whose login is not encrypted", self.what), has_login: true, ..self }
    }
}

/// One entry for each of its ports; none if a template has left `what` empty.
pub(crate) fn entries(tree: &Tree, out: &mut Findings) -> Vec<PortEntry> {
    let Some(mut map) = MapReader::new(tree, "an entry of `without_login` or `without_tls`", out) else {
        return Vec::new();
    };
    let ports: Vec<Option<u16>> = match map.field("port") {
        Some(field) => field.list(true, out).into_iter().map(Some).collect(),
        None => vec![None],
    };
    let what: Option<String> = map.required("what", "say what others get there, as in `what: all metrics`", out);
    let is_forgeable = map.optional("forgeable", out).unwrap_or(false);
    map.finish(out);

    let Some(what) = what.as_deref().map(str::trim).filter(|what| !what.is_empty()) else { return Vec::new() };
    ports.into_iter().map(|port| PortEntry { port, what: what.to_owned(), is_forgeable, has_login: false }).collect()
}

/// Whether the owner or a new node needs the port to reach the node.
fn is_way_in(group: &Group, port: u16) -> bool {
    [SSH_PORT, AGENT_PORT].contains(&port) || group.listening.own.iter().any(|(_, own)| *own == port)
}
