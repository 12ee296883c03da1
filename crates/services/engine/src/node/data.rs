//! Claims the places of the recipes' data on a node, and decides which node creates replicated data.

use std::collections::BTreeMap;

use muster_store::NodeRecord;
use muster_types::shell::quote;
use muster_types::{DataClaim, DataKind, DataStage, NodeData, ResourceKind};

use crate::EngineError;
use crate::agents::script::{Access, NodeScript, Output};
use crate::compile::{DeclaredData, HookKind};
use crate::inspect::foreign_data::{find, host_of, places, unclaimed};
use crate::inspect::held_data::{claims_of, has_survived, own_claim};
use crate::inspect::observe::volumes_of;
use crate::inspect::protection::{is_protected, left_data, lifting};
use crate::node::context::NodeRun;
use crate::node::{drain, turns};
use crate::providers::vpn::INVITED;
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;

/// Until its first configuration has ended, a node has `RECIPE/NAME.found` or `RECIPE/NAME.join` here.
const MARKERS: &str = "/var/lib/muster/data";
/// The folder of the provider `ssh` on a host.
const HOST_FOLDER: &str = "/var/lib/muster-host";

/// The claim on data that a recipe has left on a machine, if it does not protect that machine.
const UNPROTECTED: DataClaim = DataClaim { kind: DataKind::Disposable, stage: DataStage::Complete };

fn declared_data<'a>(node: &NodeRun<'a>) -> &'a [DeclaredData] {
    node.desired.map_or(&[], |desired| &desired.recipes.data)
}

/// Adds what follows from the configuration to the record. Returns whether that has changed it.
pub(crate) fn update_claims(node: &mut NodeRun<'_>) -> bool {
    let before = node.record.data.clone();
    node.record.data.claims = claims_of(&node.record, declared_data(node));
    for (key, hash) in data_paths(node) {
        node.record.data.places.entry(key).or_insert(hash);
    }
    // Software creates folders between runs, and an adopted node has no record yet.
    if node.action.verb == muster_plan::Verb::Keep
        && let Some(identity) =
            node.run.replies.get(node.name()).and_then(|reply| reply.as_ref().ok()?.data()?.identity)
    {
        node.record.data.identity = identity;
    }
    before != node.record.data
}

/// Records whether the machine is protected, before anything else happens to the node.
pub(crate) async fn update_protection(node: &mut NodeRun<'_>) -> Result<(), EngineError> {
    let Some(desired) = node.desired else { return Ok(()) };
    let is_lifted = desired.recipes.lifts_protection && node.run.changes.contains(&lifting(node.name()));
    let keep = is_protected(&node.record, desired) && !is_lifted;
    if keep == node.record.keep {
        return Ok(());
    }

    node.record.keep = keep;
    if is_lifted {
        for key in left_data(&node.record, desired) {
            node.record.data.claims.insert(key, UNPROTECTED);
        }
    }
    // A node without a record gets one together with its first order.
    if node.record.revision == 0 { Ok(()) } else { Box::pin(node.save()).await }
}

/// The keys of the data that stays protected although its recipe has left.
fn kept_data(node: &NodeRun<'_>) -> Vec<String> {
    node.desired.filter(|_| node.record.keep).map(|desired| left_data(&node.record, desired)).unwrap_or_default()
}

fn data_paths(node: &NodeRun<'_>) -> BTreeMap<String, String> {
    let declared = declared_data(node);
    let hooks =
        if declared.is_empty() { Vec::new() } else { drain::hooks_of(node, HookKind::FindData).unwrap_or_default() };
    declared.iter().zip(hooks).filter_map(|(data, hook)| Some((data.key.clone(), places(&hook)?))).collect()
}

/// Whether the next configuration uses a place for data that the node has not claimed yet.
pub(crate) fn has_unclaimed_data(node: &NodeRun<'_>) -> bool {
    let claims = claims_of(&node.record, declared_data(node));
    declared_data(node).iter().any(|data| own_claim(&claims, data).is_none())
        || data_paths(node).iter().any(|(key, hash)| node.record.data.places.get(key) != Some(hash))
}

/// `--allow-destroy` may have been given for another loss, so it covers only what the plan has named.
pub(crate) fn may_destroy(node: &NodeRun<'_>, kind: ResourceKind, name: &str) -> bool {
    let mut named =
        node.run.changes.iter().filter(|change| change.protected && change.verb != muster_plan::ResourceVerb::Remove);
    named.any(|change| (change.kind, change.name.as_str(), change.node.as_ref()) == (kind, name, Some(node.name())))
}

/// The plan names the disposable data of the host's former node without asking for consent.
fn may_take_over(node: &NodeRun<'_>, data: &DeclaredData) -> bool {
    let is_named = node.run.changes.iter().any(|change| {
        (change.verb, change.kind) == (muster_plan::ResourceVerb::Update, ResourceKind::Data)
            && change.name == data.key
            && change.node.as_ref() == Some(node.name())
    });
    data.is_of_group()
        || may_destroy(node, ResourceKind::Data, &data.key)
        || data.kind == DataKind::Disposable && is_named
}

/// Before the record loses its configuration. An existing host keeps its data when its node is replaced.
pub(crate) fn keep_data_of_host(node: &mut NodeRun<'_>) {
    update_claims(node);
    node.record.data.volumes = Some(volumes_of(&node.record));
}

/// For a new machine, before the record gets its hash.
pub(crate) fn reset_data(node: &mut NodeRun<'_>) {
    let is_same_host = node
        .desired
        .is_some_and(|desired| host_of(desired).is_some() && desired.machine_hash == node.record.machine_hash);
    if is_same_host {
        keep_data_of_host(node);
        let (run, name) = (node.run, node.name());
        let resumes = run.resuming.contains(&node.record.group);
        for (key, claim) in &mut node.record.data.claims {
            if !(resumes && has_survived(run.changes, name, key)) {
                claim.stage = DataStage::Pending;
            }
        }
        node.record.data.identity.places.retain(|key, _| has_survived(run.changes, name, key));
    } else {
        node.record.keep = node.desired.is_some_and(|desired| desired.keep);
        node.record.data = NodeData { volumes: Some([].into()), ..NodeData::default() };
    }
}

/// Before the configuration, so that what a failed one leaves is not foreign.
pub(crate) async fn claim_data(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (run, declared) = (node.run, declared_data(node));
    update_claims(node);
    let is_complete = |data: &DeclaredData| {
        own_claim(&node.record.data.claims, data).is_some_and(|claim| claim.stage == DataStage::Complete)
    };
    let new: Vec<&DeclaredData> = declared.iter().filter(|data| !is_complete(data)).collect();
    if new.iter().any(|data| data.kind != DataKind::Disposable && !node.record.data.claims.contains_key(&data.key)) {
        // The new data may use the places of a recipe that has left, which would then return to data that is not its own.
        let kept = kept_data(node);
        node.record.data.claims.retain(|key, _| kept.contains(key) || declared.iter().any(|data| data.key == *key));
    }
    let mut places = node.record.data.places.clone();
    places.retain(|key, _| node.record.data.claims.contains_key(key) && declared.iter().all(|data| data.key != *key));
    places.extend(data_paths(node));
    if !new.is_empty() || places != node.record.data.places {
        refuse_foreign_data(node).await?;
        node.record.data.places = places;
        let (mut peers, mut only_one) = (Vec::new(), None);
        if new.iter().any(|data| data.kind == DataKind::Replicated) {
            turns::wait_for_lower_numbers(node).await;
            only_one = Some(run.once.lock().await);
            peers = run
                .config
                .store
                .nodes(&node.record.cluster)
                .await
                .map_err(EngineError::store("read the cluster's nodes"))?;
            peers.retain(|other| other.group == node.record.group && other.name != node.record.name);
        }
        for data in new {
            let has_data = |other: &NodeRecord| {
                let is_lost = run.with_lost_data.lock().contains(&other.name);
                let claim = own_claim(&claims_of(other, declared), data).filter(|_| !is_lost);
                claim.is_some_and(|claim| claim.stage != DataStage::Pending)
                    || has_survived(run.changes, &other.name, &data.key)
            };
            let resumes = run.resuming.contains(&node.record.group) && node.record.document_hash.is_some();
            let stage = match data.kind {
                DataKind::Replicated if resumes => DataStage::Complete,
                DataKind::Replicated if !peers.iter().any(has_data) => DataStage::Founding,
                _ => DataStage::Pending,
            };
            node.record.data.claims.insert(data.key.clone(), DataClaim { kind: data.kind, stage });
        }
        node.save().await?;
        run.with_lost_data.lock().remove(node.name());
        drop(only_one);
    }
    store_searches(node).await?;
    write_markers(node).await
}

/// An existing host runs them when it leaves, to list its data. Without them, the data is listed only by name.
async fn store_searches(node: &NodeRun<'_>) -> Result<(), Stop> {
    if declared_data(node).is_empty() || node.desired.and_then(host_of).is_none() {
        return Ok(());
    }
    let mut script = vec![format!("set -e; umask 077; cd {HOST_FOLDER}")];
    for (data, hook) in declared_data(node).iter().zip(drain::hooks_of(node, HookKind::FindData)?) {
        let (path, text) = (format!("data/{}", data.key), quote(&hook.command));
        script.push(format!("path={path}; mkdir -p ${{path%/*}}; printf '%s\\n' {text} >$path; sync $path || :"));
    }
    let (link, script) = (node.link()?, script.join("\n"));
    let result = NodeScript::new(&script, node.run.config.limits.reach).output(&*link).await;
    if !matches!(result, Ok(Output { code: 0, .. })) {
        tracing::debug!(node = %node.name(), "cannot store the searches for data");
    }
    Ok(())
}

/// After the configuration. What a recipe has left stays its own, so that it can return.
pub(crate) async fn complete_claims(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let complete = |data: &DeclaredData| (data.key.clone(), DataClaim { kind: data.kind, stage: DataStage::Complete });
    // Nothing replicates data without its recipe, so each copy may be the only one.
    let unique = DataClaim { kind: DataKind::Unique, stage: DataStage::Complete };
    let kept = kept_data(node).into_iter().map(|key| (key, unique));
    let mut claims: BTreeMap<_, _> = node.record.data.claims.keys().map(|key| (key.clone(), UNPROTECTED)).collect();
    claims.extend(declared_data(node).iter().map(complete).chain(kept));
    let before = std::mem::replace(&mut node.record.data.claims, claims);
    if before == node.record.data.claims { Ok(()) } else { write_markers(node).await }
}

async fn refuse_foreign_data(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let name = node.name();
    // A new machine has only what its image has.
    let has_existed = node.desired.is_some_and(|desired| host_of(desired).is_some() || desired.provider == INVITED);
    let is_unused = node.record.document_hash.is_none() && !has_existed;
    if is_unused {
        return Ok(());
    }
    let link = node.link()?;
    for (data, hook) in declared_data(node).iter().zip(drain::hooks_of(node, HookKind::FindData)?) {
        let NodeData { claims, places, .. } = &node.record.data;
        let hook = unclaimed(&hook, own_claim(claims, data).is_some(), places.get(&data.key));
        let Some(hook) = hook.filter(|_| !may_take_over(node, data)) else { continue };
        let (reason, hint) = match find(Access::Agent(&*link), &hook).await {
            Ok(None) => continue,
            Ok(Some(found)) => (
                format!("the recipe may change or delete what is already there: {found}"),
                format!("if you have a backup or do not need it, run `muster up` again with `--allow-destroy={name}`"),
            ),
            Err(reason) => {
                (format!("cannot find out what is already there: {reason}"), "run the command again".to_owned())
            }
        };
        // `on_failure: replace` would delete it.
        node.tries = Tries::new(None);
        return Err(Fault::new(format!("data {}: {reason}", data.key), hint).into());
    }
    Ok(())
}

async fn write_markers(node: &NodeRun<'_>) -> Result<(), Stop> {
    for (key, claim) in &node.record.data.claims {
        let create = match claim.stage {
            _ if claim.kind != DataKind::Replicated => continue,
            DataStage::Founding => "touch $path.found",
            DataStage::Pending => "touch $path.join",
            DataStage::Complete => ":",
        };
        let script =
            format!("set -e; path={MARKERS}/{key}; mkdir -p ${{path%/*}}; rm -f $path.*; {create}; sync ${{path%/*}}");
        let link = node.link()?;
        let reason = match NodeScript::new(&script, node.run.config.limits.reach).output(&*link).await {
            Ok(Output { code: 0, .. }) => continue,
            Ok(Output { last_line, .. }) => last_line,
            Err(error) => error.to_string(),
        };
        return Err(Fault::new(format!("cannot write to {MARKERS}: {reason}"), "run the command again").into());
    }
    Ok(())
}
