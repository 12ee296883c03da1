//! Rebuilds the state of a cluster from its machines. Existing hosts are taken over even if the keys are lost.

mod hosts;
mod refused_keys;
mod revocations;
mod survey;
mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join_all;
use muster_app::error::Failure;
use muster_cloudinit::Document;
use muster_engine::compile::{Compiled, kept_in_document};
use muster_engine::{Adopted, CLUSTER_TAG, Engine, owner_tag};
use muster_failover::Catalog;
use muster_pki::Secrets;
use muster_provider::{ExistingHosts, Handover};
use muster_store::{Drained, NodeRecord};
use muster_types::NodeName;
use tokio_util::sync::CancellationToken;

use crate::agents::gossip::recover_gossip_keys;
use crate::context::Context;
use crate::file::{saved_files, secrets};
use crate::guards::{DirectGoal, Permit};
use crate::hosts::unrecorded_hosts;
use crate::open::numbering::{number_as_recorded, number_booted};
use crate::open::{EngineOptions, Opened, lost_keys};
use crate::run::recording::{self, copied_content};
use crate::services::STORED;
use crate::state::outdated::{self, Outdated};
use crate::state::unrecovered::Unrecovered;
use crate::state::{backlog, lease, rollback};
use hosts::AllHosts;
use survey::Survey;
use takeover::Takeover;

pub struct Adoption {
    pub adopted: Adopted,
    /// Whether hosts have got new keys.
    pub has_new_keys: bool,
    /// Generated secrets that nodes use, and that are unknown.
    pub lost_secrets: BTreeSet<String>,
}

/// Adopts a cluster with the keys of this state. Looks for unrecorded hosts in the file that was last applied.
pub async fn without_file(opened: &Opened, command: &str, context: &Context) -> Result<Adoption, Failure> {
    let Some(tag) = own_tag(opened).await? else { return Err(lost_keys::lost(opened).await?) };
    let engine = opened.engine(command, EngineOptions::default())?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let permit = DirectGoal::Adopt.permit(&engine, opened, context).await?;
    if let Some(hosts) = opened.providers.existing_hosts()
        && let Some(record) = opened.store.cluster(&opened.name).await?
        && !unrecorded_hosts(opened).await?.is_empty()
    {
        let survey = survey(opened, &saved_files::compile(&record, context)?, context).await?;
        reconnect(&permit, &survey, &tag, hosts, context).await?;
    }
    let adopted = permit.adopt(&engine, &opened.name).await;
    engine.release().await?;
    let adopted = adopted?;
    let pki = context.pki(&opened.name);
    let unchecked = adopted.has_unchecked_nodes.then_some(Outdated::Possibly);
    outdated::set(&pki, if adopted.has_changed_nodes { Some(Outdated::Certainly) } else { unchecked })?;
    outdated::warn(&pki, context)?;
    if !adopted.silent.is_empty() && opened.providers.existing_hosts().is_some() {
        context.reporter.hint(
            "if the hosts have got new keys that this state lacks, take them over: `muster state adopt --file FILE`",
        );
    }
    Box::pin(recover_gossip_keys(opened, context)).await?;
    Box::pin(revocations::learn(opened, &adopted.silent, context)).await?;
    Ok(Adoption {
        adopted: with_unrecorded(adopted, opened).await?,
        has_new_keys: false,
        lost_secrets: BTreeSet::new(),
    })
}

/// Adopts the cluster that a file describes. `new_secrets`: secrets that cannot be recovered may be generated again.
pub async fn with_file(compiled: &mut Compiled, new_secrets: bool, context: &Context) -> Result<Adoption, Failure> {
    let mut opened = context.look_at(compiled).await?;
    let providers = opened.providers.clone();
    let lacks_keys = opened.authority.is_none() || Unrecovered::read(&context.pki(&opened.name))?.is_under_way;
    let hosts = if lacks_keys {
        AllHosts::with_booted(&providers, compiled, context).await?
    } else {
        AllHosts::existing(&providers)
    };
    let mut survey = survey_of(&hosts, &opened, compiled, context).await?;
    tag_booted(&mut survey, &opened);
    let applied = survey.applied()?;
    Box::pin(keep_defaults_of_nodes(compiled, &applied, context)).await?;
    compiled.keep_readable_files(&applied);
    let tag = own_tag(&opened).await?;
    let replaces_keys = refused_keys::are_refused(&survey, &opened, tag.as_ref())?;
    let is_foreign = |host: &&survey::Host| replaces_keys || tag.is_none() || host.owner_tag() != tag.as_ref();
    let foreign: Vec<_> = survey.claimed.iter().filter(is_foreign).collect();
    let has_new_keys = foreign.iter().any(|host| host.claim.node.is_some());
    if has_new_keys || tag.is_none() || !Unrecovered::of_file(&context.pki(&opened.name), compiled)?.secrets.is_empty()
    {
        survey.require_reachable()?;
    }
    if has_new_keys {
        let takeover = Takeover { context, opened: &opened, compiled, survey: &survey, foreign, replaces_keys };
        opened.authority = Some(Arc::new(Box::pin(takeover.run(&hosts)).await?));
    }
    let Some(tag) = own_tag(&opened).await? else {
        if (providers.existing_hosts().is_some() || hosts.has_booted()) && !providers.are_several() {
            let message = format!("no host in {} belongs to a cluster named {}", compiled.path, opened.name);
            let hint = "check `cluster` in the file; `muster up` creates a new cluster";
            return Err(Failure::new(message, hint, muster_app::exit::ExitStatus::FAILED));
        }
        return Err(lost_keys::lost(&opened).await?);
    };
    let engine = opened.engine("adopt", EngineOptions::default())?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let permit = DirectGoal::Adopt.permit(&engine, &opened, context).await?;
    let work = async {
        if let Some(hosts) = providers.existing_hosts() {
            reconnect(&permit, &survey, &tag, hosts, context).await?;
        }
        let has_booted = finish_booted(&permit, &survey, &tag, &hosts, context).await?;
        let mut adopted = permit.adopt(&engine, &opened.name).await?;
        // The agent of a machine that is still booting may be slow.
        let mut backoff = muster_stdx::Backoff::from_millis(2000, 10_000).tries(8);
        while has_booted && !adopted.silent.is_empty() && backoff.wait().await {
            adopted.silent = permit.adopt(&engine, &opened.name).await?.silent;
        }
        let adopted = with_unrecorded(adopted, &opened).await?;
        if unrecorded_hosts(&opened).await?.is_empty() {
            number_as_recorded(compiled, &providers)?;
        }
        number_booted(compiled, BTreeMap::new(), &providers)?;
        keep_drained(&opened, &adopted.nodes, context).await?;
        Box::pin(revocations::learn(&opened, &adopted.silent, context)).await?;
        let lost_secrets = recover(&permit, &engine, compiled, &applied, context).await?;
        permit.recall(&engine, compiled).await?;
        backlog::mark_restored(&context.pki(&opened.name))?;
        Box::pin(copied_content::store(compiled, &engine, &CancellationToken::new(), context)).await?;
        recording::record_adopted(compiled, &opened, context)?;
        let left =
            Unrecovered { is_under_way: false, secrets: if new_secrets { BTreeSet::new() } else { lost_secrets } };
        left.write(&context.pki(&opened.name))?;
        outdated::clear(&context.pki(&opened.name))?;
        Ok(Adoption { adopted, has_new_keys, lost_secrets: left.secrets })
    };
    let result = Box::pin(work).await;
    engine.release().await?;
    result
}

/// Reads the file again if the nodes have other values than its defaults.
async fn keep_defaults_of_nodes(
    compiled: &mut Compiled,
    applied: &BTreeMap<NodeName, Document>,
    context: &Context,
) -> Result<(), Failure> {
    let documents: Vec<&Document> = applied.values().collect();
    let mut kept = compiled.kept_defaults.clone();
    kept.extend(compiled.former_defaults.of_documents(&documents));
    kept.extend(documents.iter().flat_map(|document| kept_in_document(document)));
    if kept == compiled.kept_defaults {
        return Ok(());
    }

    *compiled = context.quiet().compile_keeping(compiled, kept)?;
    context.quiet().look_at(compiled).await.map(drop)
}

/// Records the hosts of the file that a shared database has forgotten. Changes nothing on them.
pub async fn forgotten_hosts(compiled: &mut Compiled, opened: &Opened, context: &Context) -> Result<(), Failure> {
    let (Some(hosts), Some(_)) = (opened.providers.existing_hosts(), context.shared()?) else { return Ok(()) };
    rollback::check(&*opened.store, context).await?;
    let is_outdated = outdated::is_set(&context.pki(&opened.name))?;
    let Some(tag) = own_tag(opened).await?.filter(|_| is_outdated) else { return Ok(()) };

    let engine = opened.engine("adopt", EngineOptions::default())?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let work = async {
        let permit = DirectGoal::Adopt.permit(&engine, opened, context).await?;
        reconnect(&permit, &survey(opened, compiled, context).await?, &tag, hosts, context).await
    };
    let result = Box::pin(work).await;
    engine.release().await?;
    result.and_then(|()| number_as_recorded(compiled, &opened.providers))
}

async fn with_unrecorded(mut adopted: Adopted, opened: &Opened) -> Result<Adopted, Failure> {
    let why = "its host was not reached, or no longer belongs to this state";
    adopted.silent.extend(unrecorded_hosts(opened).await?.into_iter().map(|node| (node, why.to_owned())));
    Ok(adopted)
}

/// The tag of the machines that accept the keys of this state; `None` without keys.
async fn own_tag(opened: &Opened) -> Result<Option<String>, Failure> {
    let recorded = opened.store.cluster(&opened.name).await?.map(|record| record.owner_tag);
    Ok(opened.authority.as_ref().map(|own| recorded.unwrap_or_else(|| owner_tag(&opened.name, own.first_pem()))))
}

async fn survey(opened: &Opened, compiled: &Compiled, context: &Context) -> Result<Survey, Failure> {
    survey_of(&AllHosts::existing(&opened.providers), opened, compiled, context).await
}

async fn survey_of(
    provider: &AllHosts<'_>,
    opened: &Opened,
    compiled: &Compiled,
    context: &Context,
) -> Result<Survey, Failure> {
    let Some(hosts) = opened.hosts(context) else { return Ok(Box::pin(Survey::take(compiled, provider)).await) };
    let machines: Vec<_> = compiled.hosts().into_iter().map(|host| host.machine).collect();
    hosts.ask_password(&machines, &[]).await?;
    Ok(hosts
        .announced("reading what the hosts know about their cluster", Box::pin(Survey::take(compiled, provider)))
        .await)
}

/// The disk of a physical machine has no tags, but the CA that it trusts.
fn tag_booted(survey: &mut Survey, opened: &Opened) {
    for host in
        survey.claimed.iter_mut().filter(|host| hosts::is_booted(&host.listed.machine) && host.claim.tags.is_empty())
    {
        let ca = takeover::trusted_by(host).unwrap_or_default();
        host.claim.tags.insert(CLUSTER_TAG.to_owned(), owner_tag(&opened.name, &ca));
    }
}

/// Waits until the physical machines run their systems again. Returns whether there are any.
async fn finish_booted(
    permit: &Permit,
    survey: &Survey,
    tag: &str,
    hosts: &AllHosts<'_>,
    context: &Context,
) -> Result<bool, Failure> {
    let booted: Vec<_> =
        survey.claimed.iter().map(|host| &host.listed.machine).filter(|host| hosts::is_booted(host)).collect();
    if booted.is_empty() {
        return Ok(false);
    }
    // An interrupted takeover may have given a machine its keys, but no record.
    let handover = Handover { tags: [(CLUSTER_TAG.to_owned(), tag.to_owned())].into(), ..Handover::default() };
    try_join_all(booted.iter().map(|host| permit.take_over(hosts, host, &handover))).await?;
    context.reporter.notice("Waiting for the machines to boot from their disks.");
    try_join_all(booted.iter().map(|host| permit.reconnect(hosts, host))).await?;
    Ok(true)
}

/// Records the hosts that have this tag, and their spares.
async fn reconnect(
    permit: &Permit,
    survey: &Survey,
    tag: &str,
    hosts: &dyn ExistingHosts,
    context: &Context,
) -> Result<(), Failure> {
    for error in &survey.unreachable {
        context.reporter.warning(&format!("cannot examine {}", error.message));
    }
    if hosts.recorded()?.is_empty() {
        survey.require_distinct()?;
    }
    let existing = survey.claimed.iter().filter(|host| !hosts::is_booted(&host.listed.machine));
    let own: Vec<_> = existing.filter(|host| host.owner_tag().is_none_or(|found| found == tag)).collect();
    if own.iter().any(|host| host.claim.node.is_some()) {
        try_join_all(own.iter().map(|host| permit.reconnect(hosts, &host.listed.machine))).await?;
    }
    Ok(())
}

/// The catalog of services knows which nodes were drained. The caller holds the lease.
async fn keep_drained(opened: &Opened, nodes: &[NodeName], context: &Context) -> Result<(), Failure> {
    let Some(catalog) = context.pki(&opened.name).json::<Catalog>(STORED)? else { return Ok(()) };
    let under = opened.store.generation(&opened.name).await?;
    for record in opened.nodes().await?.into_iter().filter(|record| record.phase == muster_types::Phase::Ready) {
        if nodes.contains(&record.name) && catalog.nodes.get(record.name.as_str()).is_some_and(|node| node.drained) {
            opened.store.put_node(&NodeRecord { drained: Some(Drained::Asked), ..record }, under).await?;
        }
    }
    Ok(())
}

/// Stores the secrets that the configurations contain, and returns the names of those that are still unknown.
async fn recover(
    permit: &Permit,
    engine: &Engine,
    compiled: &mut Compiled,
    applied: &BTreeMap<NodeName, Document>,
    context: &Context,
) -> Result<BTreeSet<String>, Failure> {
    let pki = context.pki(&compiled.spec.name.value);
    let mut missing = Unrecovered::of_file(&pki, compiled)?.secrets;
    if applied.is_empty() {
        return Ok(missing);
    }
    missing = &missing & &crate::state::unrecovered::generated(compiled);
    let mut known = Secrets::read(&pki)?;
    match secrets::bring(compiled, &known, context) {
        Ok(mut brought) => {
            brought.retain(|name, _| known.get(name).is_none());
            known = Secrets::open_or_create(&pki, &BTreeMap::new(), brought)?;
        }
        Err(failure) => context.reporter.warning(&format!("{}; the next `muster up` needs it", failure.message())),
    }
    known.extend(secrets::look(compiled, context));
    let recovered = permit.recover(engine, compiled, &known, &missing, applied).await?;
    for name in &recovered.succeeded {
        context
            .reporter
            .notice(&format!("The CA `{name}` has a new key; the next `muster up` makes the nodes trust both."));
    }
    known.extend(recovered.secrets.clone());
    Secrets::open_or_create(&pki, &BTreeMap::new(), recovered.secrets)?;
    compiled.give_secrets(known);
    Ok(recovered.lost)
}
