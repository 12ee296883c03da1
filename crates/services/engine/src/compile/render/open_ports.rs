//! Finds the ports that answer other machines without a login, from `without_login` and `closes` of recipes.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_doc::read::{Findings, MapReader};
use muster_doc::template::Value;
use muster_doc::{Diagnostic, Tree};
use muster_plan::OpenPort;
use muster_types::GroupName;

use crate::compile::context::{ClusterView, NodeValue};
use crate::compile::group::Group;
use crate::compile::{Compiled, Members};
use crate::members::settings::GossipSettings;

impl Compiled {
    /// By group, in the order of the file, and by number.
    pub fn open_ports(&self) -> Vec<OpenPort> {
        let groups = self.spec.groups.iter().filter_map(|spec| self.groups.get(&spec.name));
        groups.flat_map(|group| group.open_ports.iter().cloned()).collect()
    }

    /// The same without those that the surveys of recipes have ruled out for these members.
    pub(crate) fn open_ports_with(&self, members: &Members) -> Vec<OpenPort> {
        let mut ports = self.open_ports();
        for (name, group) in self.groups.iter().filter(|(_, group)| !group.open_ports.is_empty()) {
            let (view, mut out) = (self.view(members), Findings::default());
            let nodes = view.nodes_of(name.as_str());
            if nodes.iter().all(|node| node.values.surveyed.is_empty()) {
                continue;
            }
            let real: BTreeSet<Option<u16>> = nodes
                .iter()
                .flat_map(|node| self.open_ports_of(node, group, &view, &mut out))
                .map(|open| open.port)
                .collect();
            if out.diagnostics.is_empty() {
                ports.retain(|open| open.group != *name || real.contains(&open.port));
            }
        }
        ports
    }

    /// Hosts have variables of their own, so a group has the ports of all its hosts.
    pub(super) fn record_open_ports(&mut self, view: &Arc<ClusterView>) -> Vec<Diagnostic> {
        let mut out = Findings::default();
        let of_group = |(name, group): (&GroupName, &Group)| {
            let nodes = view.nodes_of(name.as_str()).iter().zip(0..group.distinct());
            nodes.flat_map(|(node, _)| self.open_ports_of(node, group, view, &mut out)).collect()
        };
        let found: Vec<BTreeSet<OpenPort>> = self.groups.iter().map(of_group).collect();
        for (group, ports) in self.groups.values_mut().zip(found) {
            let numbered = ports.iter().filter_map(|open| Some((open.port?, open.what.clone())));
            Arc::make_mut(&mut group.for_owner).origins.open_ports = numbered.collect();
            group.open_ports = ports;
        }
        out.diagnostics
    }

    fn open_ports_of(
        &self,
        node: &Arc<NodeValue>,
        group: &Group,
        view: &Arc<ClusterView>,
        out: &mut Findings,
    ) -> Vec<OpenPort> {
        let metrics = self.spec.section::<GossipSettings>().metrics_port;
        let mut open = Vec::from_iter(metrics.map(|port| (Some(port), "the metrics of the agent".to_owned())));
        open.extend(self.ports_of_volumes(&node.group).into_iter().map(|(port, what)| (port, what.to_owned())));
        let mut closed: Vec<u16> = Vec::new();
        for part in group.declarations(group.index_of(&node.name)) {
            // No secrets, since plans are shown and saved.
            let scope = Value::from_object(self.scope(Arc::clone(node), group, part.recipe, view).without_secrets());
            let rendered = self.templates.render(&part.tree, &scope, &self.sources);
            let Ok(tree) = rendered.map_err(|mut found| out.diagnostics.append(&mut found)) else { continue };
            let Some(mut map) = MapReader::new(&tree, "the recipe", out) else { continue };
            closed.extend(map.list::<u16>("closes", true, out));
            let entries: Vec<Tree> = map.list("without_login", false, out);
            open.extend(entries.iter().filter_map(|tree| entry(tree, out)));
        }
        open.retain(|(port, _)| port.is_none_or(|port| !closed.contains(&port)));
        open.into_iter().map(|(port, what)| OpenPort { group: node.group.clone(), port, what }).collect()
    }

    fn ports_of_volumes(&self, group: &GroupName) -> Vec<(Option<u16>, &'static str)> {
        let rpcbind = (Some(111), "the list of RPC services");
        if self.volumes().any(|volume| volume.group == *group && !volume.export.is_empty()) {
            let files = (Some(2049), "exported volumes, for the addresses of their clients");
            return vec![files, rpcbind, (None, "the exports and locks of NFS")];
        }
        Vec::from_iter(self.volumes().any(|volume| volume.export.contains(group)).then_some(rpcbind))
    }
}

/// `None` if a template has left `what` empty.
pub(super) fn entry(tree: &Tree, out: &mut Findings) -> Option<(Option<u16>, String)> {
    let mut map = MapReader::new(tree, "an entry of `without_login`", out)?;
    let port = map.optional("port", out);
    let what: Option<String> = map.required("what", "say what others get there, as in `what: all metrics`", out);
    map.finish(out);
    Some((port, what?.trim().to_owned())).filter(|(_, what)| !what.is_empty())
}
