//! Builds the part of a node's cloud-config that filters the ports of its recipes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use muster_api::port_filter::{FILE, PortFilter};
use muster_api::{Check, CheckKind};
use muster_cloudinit::Item;
use muster_doc::read::Findings;
use muster_doc::template::to_plain_value;
use muster_doc::{Diagnostic, Span, Tree};

use crate::context::{ClusterView, NodeValue};
use crate::desired::ports::port_of_url;
use crate::group::Group;
use crate::kept_defaults::PORT_FILTER;
use crate::sections::admissions::{Admissions, CAN_FILTER, is_everybody};
use crate::{Compiled, ExternalChecks, merge};

const COMMAND: &str = "/run/muster/bin/muster port-filter";
const UNIT_FILE: &str = "/etc/systemd/system/muster-port-filter.service";
/// A drop-in instead of a link, so that the unit comes and goes with the files of the configuration.
const WANTED_FILE: &str = "/etc/systemd/system/sysinit.target.d/muster-port-filter.conf";
const WANTED: &str = "[Unit]\nWants=muster-port-filter.service\n";

impl Compiled {
    /// Adds the filter to a node's configuration, if the node needs one. Returns the ports that only the cluster reaches.
    pub(crate) fn add_port_filter(
        &self,
        (node, view): (&Arc<NodeValue>, &Arc<ClusterView>),
        group: &Group,
        config: &mut Tree,
        out: &mut Vec<Diagnostic>,
    ) -> BTreeSet<u16> {
        if !self.is_reachable(group) || self.kept_defaults.contains_key(PORT_FILTER) {
            return BTreeSet::new();
        }
        let mut findings = Findings::default();
        let mut declared = self.declared_ports(node, group, view, &mut findings);
        out.append(&mut findings.diagnostics);
        for published in self.spec.group(&node.group).iter().flat_map(|spec| &spec.publish) {
            declared.admit_published(published.target);
        }

        let mut ports = declared.sources;
        let has_unsafe_ports = !ports.is_empty();
        ports.retain(|_, sources| !is_everybody(sources));
        if ports.is_empty() {
            if has_unsafe_ports && keeps_what_leaves(config) {
                // The agent unloads a filter whose settings are gone.
                let span = config.span;
                let absent = Tree::map([("absent", Tree::seq(vec![Tree::text(FILE, span)], span))], span);
                let rest = std::mem::replace(config, Tree::null(span));
                *config = merge::merge(Tree::map([("muster", absent)], span), rest, out);
            }
            return BTreeSet::new();
        }
        let nodes: BTreeSet<IpAddr> = view.joined_nodes().iter().flat_map(|node| node.source_addresses()).collect();
        let filter = PortFilter { ports, nodes };

        // A plan asks before an existing host goes without its filter.
        let is_optional = group.host(group.index_of(&node.name)).is_some() || is_on_this_machine(group);
        let span = config.span;
        let rest = std::mem::replace(config, Tree::null(span));
        *config = merge::merge(part(&filter, is_optional, span), rest, out);
        filter.ports.iter().filter(|(_, sources)| sources.is_empty()).map(|(port, _)| *port).collect()
    }

    /// No other machine reaches the network of nodes on the owner's machine. They have a filter only to try a file with `admit`.
    pub(super) fn is_reachable(&self, group: &Group) -> bool {
        !is_on_this_machine(group) || self.spec.section::<Admissions>().0.is_some()
    }
}

/// The owner's machine cannot connect to the closed ports, so the node runs their checks itself.
pub(crate) fn move_checks_inside(
    closed: &BTreeSet<u16>,
    outside: Option<&mut ExternalChecks>,
    checks: &mut Vec<Check>,
) {
    let Some(outside) = outside else { return };
    let milliseconds = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (timeout_ms, stable_ms) = (milliseconds(outside.timeout), milliseconds(outside.stable));

    let ports = outside.ports.extract_if(.., |port| closed.contains(port)).map(|port| CheckKind::Port { port });
    let urls = outside.urls.extract_if(.., |url| port_of_url(url).is_some_and(|port| closed.contains(&port)));
    let kinds = ports.chain(urls.map(|url| CheckKind::Url { url }));
    checks.extend(kinds.map(|kind| Check { kind, timeout_ms, stable_ms }));
}

fn keeps_what_leaves(config: &Tree) -> bool {
    config.get("muster").and_then(|own| own.get("prune")).is_some_and(|prune| !to_plain_value(prune).is_true())
}

fn is_on_this_machine(group: &Group) -> bool {
    group.for_owner.backups.is_local
}

fn part(filter: &PortFilter, is_optional: bool, span: Span) -> Tree {
    let text = |text: &str| Tree::text(text, span);
    let file = |path: &str, content: &str| {
        let keys = [("path", text(path)), ("content", text(content)), ("permissions", text("0644"))];
        // Packages may start their servers at once.
        Tree::map(keys.into_iter().chain([("defer", Tree::plain("false", span))]), span)
    };
    let settings = serde_json::to_string_pretty(filter).expect("the keys are numbers") + "\n";
    let files = vec![file(FILE, &settings), file(UNIT_FILE, include_str!("filter.service")), file(WANTED_FILE, WANTED)];

    let condition = if is_optional { format!("{CAN_FILTER}can_filter || exit 0\n") } else { String::new() };
    let command = |verb: &str| text(&format!("{condition}{COMMAND} {verb}"));
    let step = [
        ("kind", text("ensure")),
        ("name", text(Item::PORT_FILTER)),
        ("test", command("check")),
        ("command", command("load")),
        ("undo", command("unload")),
        ("before_packages", Tree::plain("true", span)),
    ];
    let steps = Tree::map([("reload", Tree::seq(vec![Tree::map(step, span)], span))], span);
    Tree::map([("write_files", Tree::seq(files, span)), ("muster", steps)], span)
}
