//! Plans which package servers nodes may reach through this machine, and tells a run about them.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::package_route::SERVERS_MAX;
use muster_cloudinit::kinds::software::servers::Server;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::{NodeName, ResourceKind, fold};

use crate::agents::package_route::{PackageRoute, Unserved};
use crate::planning::edits::Edits;

/// What the name of an entry begins with.
const ROUTE: &str = "route:";

/// The nodes that cannot reach each server, by whether this machine would connect them.
pub(super) type Wanted = BTreeMap<(Server, Result<(), Unserved>), Vec<NodeName>>;

pub(super) async fn observe(edits: &Edits) -> Wanted {
    let mut routes = Vec::new();
    for (node, planned) in edits.iter() {
        let unreachable = planned.answer.preview().into_iter().flat_map(|preview| &preview.reply.unreachable_servers);
        let servers: BTreeSet<Server> = unreachable.take(SERVERS_MAX).filter_map(|text| Server::parse(text)).collect();
        routes.push((node, PackageRoute::new(servers.clone(), &planned.rendered.document.steps), servers));
    }
    let verdicts = routes.iter().flat_map(|(node, route, servers)| {
        servers.iter().map(move |server| async move { (*node, server, route.addresses(server).await.map(drop)) })
    });

    let mut wanted = Wanted::new();
    for (node, server, verdict) in futures_util::future::join_all(verdicts.collect::<Vec<_>>()).await {
        wanted.entry((server.clone(), verdict)).or_default().push(node.clone());
    }
    wanted
}

/// A server that this machine does not know either may be gone, and the package manager says whether it needs that one.
pub(super) fn plan(wanted: Wanted) -> (Vec<ResourceChange>, Vec<String>) {
    let (mut changes, mut warnings) = (Vec::new(), Vec::new());
    for ((server, verdict), nodes) in wanted {
        match verdict {
            Ok(()) => {
                let reason = format!(
                    "{} cannot reach this package server, and will use this machine during the run",
                    fold(&nodes)
                );
                let name = format!("{ROUTE}{server}");
                let change = ResourceChange::new(ResourceVerb::Add, ResourceKind::Configuration, name, reason);
                changes.push(change.with_risk(Risk::OPENS_ACCESS));
            }
            Err(Unserved::Local) => warnings.push(format!(
                "{} cannot reach the package server {server}; this machine does not connect to its own loopback or \
                 link-local addresses for a node, unless the cluster file names the server",
                fold(&nodes)
            )),
            Err(Unserved::Unknown) => {}
        }
    }
    (changes, warnings)
}

/// The servers that these entries of a plan allow.
pub(crate) fn approved(changes: &[ResourceChange]) -> BTreeSet<Server> {
    let entries = changes.iter().filter(|change| change.kind == ResourceKind::Configuration);
    entries.filter_map(|change| Server::parse(change.name.strip_prefix(ROUTE)?)).collect()
}
