//! Keeps the certificates of named CAs on the nodes of a cluster current.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use muster_app::error::Failure;
use muster_engine::AgentLinks as _;
use muster_engine::certificates::{Observed, Occasion};
use muster_stdx::chain;
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName, Phase};

use crate::context::Context;
use crate::open::Opened;
use crate::state::outdated;

pub(crate) const AT_ONCE: usize = 32;

/// The certificates of each node, or why it was not reached.
pub type Updates = BTreeMap<NodeName, Result<Vec<Observed>, String>>;

/// Revokes the certificates of machines that are gone, renews those that are due, and sends current revocation lists.
#[expect(clippy::disallowed_methods, reason = "renewals only maintain what an approved run has declared")]
pub async fn update(opened: &Opened, occasion: Occasion, context: &Context) -> Result<Updates, Failure> {
    if occasion == Occasion::Controller {
        outdated::refuse(&context.pki(&opened.name))?;
    }
    let certificates = &opened.certificates;
    // Read first: a machine has its record before it has certificates.
    let declared = certificates.all()?;
    let mut records = opened.nodes().await?;
    records.retain(|record| declared.get(&record.name).is_some_and(|it| it.machine == record.token));
    let gone = declared.into_iter().filter(|(node, _)| !records.iter().any(|record| record.name == *node));
    certificates.forget(&gone.map(|(node, declared)| (node, declared.machine)).collect())?;
    if records.is_empty() {
        return Ok(Updates::new());
    }
    let (links, redactor) = (&opened.links()?, &opened.redactor());
    // A run may have taken the lease since the cluster was opened.
    links.under(opened.store.generation(&opened.name).await?);
    let update = |record: NodeRecord| async move {
        let result = match record.addresses.first() {
            Some(address) if is_settled(record.phase) => {
                let link = links.node(&record.name, *address);
                let updated = Box::pin(certificates.update(&*link, &record.name, occasion)).await;
                updated.map_err(|error| redactor.cleaned(&chain(&error)))
            }
            _ => Err(format!("it is {}", record.phase)),
        };
        (record.name, result)
    };
    Ok(stream::iter(records).map(update).buffer_unordered(AT_ONCE).collect().await)
}

/// The nodes that were not reached, or whose certificates still need something, each with the reason.
pub fn problems(updates: &Updates, opened: &Opened) -> Vec<(NodeName, String)> {
    let redactor = opened.redactor();
    let of_certificate =
        |it: &Observed| Some(format!("certificate `{}`: {}", it.definition.name, it.need.as_ref()?.describe()));
    let of_node = |(node, result): (&NodeName, &Result<Vec<Observed>, String>)| {
        let reasons = result
            .as_ref()
            .map_or_else(|reason| vec![reason.clone()], |all| all.iter().filter_map(of_certificate).collect());
        (!reasons.is_empty()).then(|| (node.clone(), redactor.cleaned(&reasons.join("; "))))
    };
    updates.iter().filter_map(of_node).collect()
}

/// The clusters with nodes that have files of this CA.
pub async fn clusters_using(ca: &str, context: &Context) -> Result<Vec<ClusterName>, Failure> {
    let mut using = Vec::new();
    for cluster in context.store()?.clusters().await? {
        if context.certificates(&cluster.name).shared_cas()?.contains(ca) {
            using.push(cluster.name);
        }
    }
    Ok(using)
}

/// For a cluster that is removed, which a damaged CA must not prevent. Its CAs stay.
#[expect(clippy::disallowed_methods, reason = "the cluster has been removed or given up")]
pub(crate) fn revoke_all(cluster: &ClusterName, context: &Context) {
    let certificates = context.certificates(cluster);
    let gone = certificates.all().map(|all| all.into_iter().map(|(node, it)| (node, it.machine)).collect());
    if let Err(error) = gone.and_then(|gone| certificates.forget(&gone)) {
        let message = format!("the certificates of {cluster} were not revoked: {}", chain(&error));
        context.reporter.problem(&message, "find them with `muster ca show CA`, and run `muster ca revoke`");
    }
}

/// Whether its agent should answer, and no run is working on it.
pub(crate) fn is_settled(phase: Phase) -> bool {
    matches!(phase, Phase::Ready | Phase::Failed | Phase::Draining)
}
