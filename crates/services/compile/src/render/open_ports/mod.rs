//! Decides who may reach the ports of recipes that have no safe login, and lists those that stay open to other machines.

mod declared;
mod filter;

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::AGENT_PORT;
use muster_doc::read::Findings;
use muster_doc::{Diagnostic, codes, suggest};
use muster_plan::OpenPort;
use muster_types::GroupName;

use crate::context::ClusterView;
use crate::group::Group;
use crate::kept_defaults::PORT_FILTER;
use crate::sections::admissions::{Admissions, describe, is_everybody};
use crate::sections::gossip::GossipSettings;
use crate::types::PortAccess;
use crate::{Compiled, Members};
pub(super) use declared::entries;
use declared::{DeclaredPorts, SSH_PORT};
pub(super) use filter::move_checks_inside;

impl Compiled {
    /// By group, in the order of the file, and by number.
    pub fn open_ports(&self) -> Vec<OpenPort> {
        let groups = self.spec.groups.iter().filter_map(|spec| self.groups.get(&spec.name));
        groups.flat_map(|group| group.open_ports.iter().cloned()).collect()
    }

    /// The same without those that the surveys of recipes have ruled out for these members.
    pub fn open_ports_with(&self, members: &Members) -> Vec<OpenPort> {
        let mut ports = self.open_ports();
        for (name, group) in self.groups.iter().filter(|(_, group)| !group.open_ports.is_empty()) {
            let (view, mut out) = (self.view(members), Findings::default());
            let nodes = view.nodes_of(name.as_str());
            if nodes.iter().all(|node| node.values.surveyed.is_empty()) {
                continue;
            }
            let real: BTreeSet<Option<u16>> = nodes
                .iter()
                .flat_map(|node| self.open_ports_of(name, &self.declared_ports(node, group, &view, &mut out)))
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
        let mut found = Vec::new();
        for (name, group) in &self.groups {
            let nodes = view.nodes_of(name.as_str()).iter().zip(0..group.distinct());
            let declared: Vec<_> = nodes.map(|(node, _)| self.declared_ports(node, group, view, &mut out)).collect();
            let open: BTreeSet<OpenPort> = declared.iter().flat_map(|ports| self.open_ports_of(name, ports)).collect();
            found.push((open, declared));
        }

        let own = self.groups.keys().map(|name| self.own_ports(name));
        let own: Vec<Vec<(Option<u16>, String)>> = own.collect();
        for ((group, (open, declared)), own) in self.groups.values_mut().zip(found).zip(own) {
            let without_login = declared.iter().flat_map(DeclaredPorts::without_login).chain(own);
            let access = port_access(group, &declared, &open);
            let for_owner = Arc::make_mut(&mut group.for_owner);
            for_owner.origins.open_ports = without_login.filter_map(|(port, what)| Some((port?, what))).collect();
            for_owner.port_access = access;
            group.open_ports = open;
        }

        let needs_filter =
            |group: &Group| self.is_reachable(group) && !group.for_owner.port_access.unsafe_ports.is_empty();
        if !self.groups.values().any(needs_filter) {
            self.kept_defaults.remove(PORT_FILTER);
        }
        self.check_admissions(&mut out);
        out.diagnostics
    }

    /// The ports that other machines reach although they have no safe login.
    fn open_ports_of(&self, group: &GroupName, declared: &DeclaredPorts) -> Vec<OpenPort> {
        let mut open = self.own_ports(group);
        for entry in &declared.entries {
            let what = match entry.port.and_then(|port| declared.sources.get(&port)) {
                Some(sources) if sources.is_empty() => continue,
                Some(sources) if !is_everybody(sources) => format!("{}, from {}", entry.what, describe(sources)),
                Some(_) | None => entry.what.clone(),
            };
            open.push((entry.port, what));
        }
        open.retain(|(port, _)| port.is_none_or(|port| !declared.closed.contains(&port)));
        open.into_iter().map(|(port, what)| OpenPort { group: group.clone(), port, what }).collect()
    }

    /// The ports without a login that keys of the cluster file open.
    fn own_ports(&self, group: &GroupName) -> Vec<(Option<u16>, String)> {
        let metrics = self.spec.section::<GossipSettings>().metrics_port;
        let metrics = metrics.map(|port| (Some(port), "the metrics of the agent"));
        metrics.into_iter().chain(self.ports_of_volumes(group)).map(|(port, what)| (port, what.to_owned())).collect()
    }

    fn ports_of_volumes(&self, group: &GroupName) -> Vec<(Option<u16>, &'static str)> {
        let rpcbind = (Some(111), "the list of RPC services");
        if self.volumes().any(|volume| volume.group == *group && !volume.export.is_empty()) {
            let files = (Some(2049), "exported volumes, for the addresses of their clients");
            return vec![files, rpcbind, (None, "the exports and locks of NFS")];
        }
        Vec::from_iter(self.volumes().any(|volume| volume.export.contains(group)).then_some(rpcbind))
    }

    /// Refuses entries of `admit` that would have no effect, since their author relies on them.
    fn check_admissions(&self, out: &mut Findings) {
        let names: Vec<&str> = self.groups.keys().map(GroupName::as_str).collect();
        for admission in self.spec.section::<Admissions>().0.iter().flatten() {
            if let Some(unknown) = admission.groups.iter().find(|group| !names.contains(&group.value.as_str())) {
                let message = format!("`admit` names the group `{}`, which the file does not have", unknown.value);
                let hint = suggest::hint(&unknown.value, &names, "group");
                out.push(Diagnostic::error(codes::GROUP_UNKNOWN, message, hint).at(unknown.span, "no such group"));
                continue;
            }
            let groups = || self.groups.iter().filter(|(name, _)| admission.concerns(name));
            for port in admission.ports.iter().flatten() {
                if !groups().any(|(_, group)| group.for_owner.port_access.unsafe_ports.contains(port)) {
                    let message = format!("`admit` names the port {port}, which none of its groups filters");
                    let hint = "name a port of a recipe, or one under `ports` of its group; \
                                the ports of sshd and of Muster itself, and those behind a proxy, are not filtered";
                    out.push(Diagnostic::error(codes::READ_CHOICE, message, hint).at(admission.span, "this entry"));
                }
            }
        }
    }
}

fn port_access(group: &Group, declared: &[DeclaredPorts], open: &BTreeSet<OpenPort>) -> PortAccess {
    let sources = || declared.iter().flat_map(|ports| &ports.sources);
    let limited = sources().filter(|(_, sources)| !is_everybody(sources)).map(|(port, _)| *port);
    let limited: BTreeSet<u16> = limited.chain(declared.iter().flat_map(|ports| ports.closed.clone())).collect();

    let listening = &group.listening;
    let mut reachable = listening.declared.clone();
    reachable.extend(open.iter().filter_map(|open| open.port));
    reachable.extend(listening.own.iter().map(|(_, port)| *port).chain([AGENT_PORT, SSH_PORT]));

    let forgeable = declared.iter().flat_map(|ports| &ports.entries).filter(|entry| entry.is_forgeable);
    PortAccess {
        unsafe_ports: sources().map(|(port, _)| *port).collect(),
        for_everybody: &reachable - &limited,
        forgeable: forgeable.filter_map(|entry| Some((entry.port?, entry.what.clone()))).collect(),
        openings: declared.iter().flat_map(|ports| ports.openings.clone()).collect(),
    }
}
