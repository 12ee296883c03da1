//! Ends the removed access on the nodes that answer, but that a run has not given their configuration.

use futures_util::{StreamExt as _, stream};
use muster_app::error::Failure;
use muster_engine::Engine;
use muster_engine::missed::{Backlog, Missed};
use muster_store::NodeRecord;
use muster_types::NodeName;

use crate::context::Context;
use crate::guards::{Consent, DirectProposal};
use crate::open::ClusterFile;
use crate::run::upgrade::removed_access;
use crate::state::backlog;

const PARALLEL: usize = 32;

/// Stores the results in the backlog. The caller holds the lease. Returns false if access remains on a node because
/// its agent is of another release.
pub(super) async fn revoke(
    engine: &Engine,
    cluster: &ClusterFile,
    records: &[NodeRecord],
    (mut entries, is_due): (Backlog, impl Fn(&NodeName) -> bool),
    context: &Context,
) -> Result<bool, Failure> {
    let mut work = Vec::new();
    for (node, missed) in &mut entries {
        if missed.losing.is_some()
            && is_due(node)
            && let Some(record) = records.iter().find(|record| record.name == *node)
        {
            work.push(Box::pin(revoke_on(engine, cluster, record, missed, context)));
        }
    }
    if work.is_empty() {
        return Ok(true);
    }

    let results: Vec<_> = stream::iter(work).buffer_unordered(PARALLEL).collect().await;
    let take_orders = results.into_iter().collect::<Result<Vec<bool>, Failure>>()?;
    backlog::write(&context.pki(&cluster.opened.name), &entries)?;
    Ok(!take_orders.contains(&false))
}

async fn revoke_on(
    engine: &Engine,
    cluster: &ClusterFile,
    record: &NodeRecord,
    missed: &mut Missed,
    context: &Context,
) -> Result<bool, Failure> {
    let Some(status) = engine.status_for(record, missed).await else { return Ok(true) };
    if !missed.needs_revocation(&status) {
        missed.is_revoked = missed.is_confirmed_by(&status);
        return Ok(true);
    }
    if !status.speaks_protocol() {
        let access = removed_access(&missed.losing.clone().unwrap_or_default());
        let obstacle = format!("its agent has release {}", status.version);
        if missed.obstacle.replace(obstacle.clone()).as_ref() != Some(&obstacle) {
            let hint = "`muster up` without `--limit` upgrades an older agent; otherwise end the access there by hand";
            context.reporter.problem(&format!("{access} remains on {}: {obstacle}", record.name), hint);
        }
        return Ok(false);
    }

    let login = engine.owner_login(record, Some(&cluster.compiled)).await;
    let permit = DirectProposal::revocation(&cluster.opened.name).approve(&Consent::default())?;
    let problems = permit.revoke(engine, record, missed, login).await?.join("; ");
    missed.is_revoked = problems.is_empty();

    let node = &record.name;
    let users = missed.losing.iter().flatten().map(String::as_str).collect::<Vec<_>>().join(", ");
    if !missed.is_revoked {
        context.reporter.warning(&format!("{node}: removed access may not have ended: {problems}"));
        missed.obstacle = Some(problems);
    } else if !users.is_empty() {
        context
            .reporter
            .notice(&format!("{node} lacks its configuration, but the removed access of {users} has ended"));
    }
    Ok(true)
}
