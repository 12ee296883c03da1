//! Creates or starts the machine of a node.

pub(crate) mod image;
pub(crate) mod removal;
mod resize;
pub(crate) mod unlisted;

use std::time::Duration;

use muster_api::{AGENT_PORT, BOOTSTRAP_VERSION, Bootstrap};
use muster_provider::{Machine, MachineRequest, MachineState};
use muster_stdx::chain;
use muster_store::{Intent, IntentAction};
use muster_types::{MachineId, Phase, Redacted, Timestamp};

use crate::EngineError;
use crate::compile::{NodeValues, OtherAddresses};
use crate::inspect::observe::{CLUSTER_TAG, GROUP_TAG, MADE_FROM_TAG, NODE_TAG};
use crate::inspect::ownership::GENERATION_TAG;
use crate::node::context::NodeRun;
use crate::node::data;
use crate::providers::SelectedProvider;
use crate::providers::token::new_token;
use crate::providers::vpn::other_addresses;
use crate::run::fault::{Fault, LOG_LINES_MAX, Stop};
use crate::run::{ProviderCall, ask};

/// How often a provider is asked what a booting machine waits for.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Creates a machine, or finds the one that an earlier attempt with the same token created.
pub(crate) async fn create(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let provider = provider_of(node)?;
    let slot = node.run.machine_slots.take(&provider).await;
    node.run.state.coming(node.name());
    let intent = begin_create(node, &provider).await?;
    let request = machine_request(node)?;
    let created = Box::pin(node.run.ask("create a machine", || provider.create(&request)));
    let machine = with_reasons(node, &provider, Phase::Creating, created, || provider.creating(&request.token)).await?;
    let _slot = (!provider.properties().boots_remotely).then_some(slot);
    node.record.machine = Some(machine.id.clone());
    node.record.addresses.clone_from(&machine.addresses);
    node.intent = None;
    node.creation.is_new = true;
    node.enter(Phase::Booting, "").await;
    // The result is recorded while waiting for the machine.
    let record = node.record.clone();
    let store = &node.run.config.store;
    let (written, booted) = tokio::join!(
        store.finish(&record.cluster, &intent.id, Some(&record), node.run.generation()),
        wait_running(node, &machine.id)
    );
    node.record.revision = written.map_err(EngineError::store("record a result"))?;
    node.emit_recorded(IntentAction::Create).await;
    record_running(node, booted?).await
}

/// The provider on which its machine is created.
fn provider_of(node: &NodeRun<'_>) -> Result<SelectedProvider, EngineError> {
    node.run.config.providers.recorded(node.desired.map(|desired| desired.provider.as_str()))
}

/// Writes the record and the intent to disk together, before the provider is called.
async fn begin_create(node: &mut NodeRun<'_>, provider: &SelectedProvider) -> Result<Intent, EngineError> {
    ensure_enrol_token(node)?;
    data::reset_data(node);
    if let Some(desired) = node.desired {
        node.record.machine_hash.clone_from(&desired.machine_hash);
        node.record.group.clone_from(&desired.group);
    }
    node.record.machine = None;
    forget_configuration(node);
    node.record.facts = None;
    (node.record.agent_release, node.record.is_upgrading) = (None, false);
    node.record.values.clear();
    node.record.since = Timestamp::now();
    node.record.reason = String::new();
    node.enter(Phase::Creating, "").await;
    let intent = Intent {
        id: node.record.token.clone(),
        cluster: node.record.cluster.clone(),
        node: node.name().clone(),
        action: IntentAction::Create,
        machine: None,
        provider: provider.name_beyond_first(),
        begun_at: Timestamp::now(),
    };
    node.open.retain(|open| open.id != intent.id);
    let generation = node.run.generation();
    let store = &node.run.config.store;
    node.emit_intent(&intent).await;
    let (saved, begun, ()) = tokio::join!(
        store.put_node(&node.record, generation),
        store.begin(&intent, generation),
        node.run.emitter.flush()
    );
    node.record.revision = saved.map_err(EngineError::store("record a node"))?;
    begun.map_err(EngineError::store("record an intent"))?;
    node.intent = Some(intent.clone());
    Ok(intent)
}

/// A create reuses the token of an earlier one, or gets a new one. In the latter case a recorded machine that is not
/// listed is removed first, since the list may only lag behind: so the node never has two machines.
pub(crate) async fn choose_token(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    if !node.creation.has_token && node.action.token.is_none() && node.record.revision > 0 {
        if let Some(machine) = node.record.machine.clone() {
            let removal = removal::remove_machine(node, &machine).await?;
            node.finish(&removal).await?;
        }
        reset_record(node);
    }
    node.creation.has_token = true;
    Ok(())
}

/// Resets the record for a new machine.
pub(crate) fn reset_record(node: &mut NodeRun<'_>) {
    data::keep_data_of_host(node);
    node.creation.may_have_machine = false;
    // Peers may still regard the node as drained, so the new machine has to be resumed.
    node.leaving = node.record.drained.take().is_some();
    node.record.token = new_token();
    node.record.machine = None;
    node.record.addresses = Vec::new();
    node.record.enrol_token = None;
    forget_configuration(node);
    node.record.facts = None;
    node.record.values.clear();
    node.creation.has_token = true;
}

fn ensure_enrol_token(node: &mut NodeRun<'_>) -> Result<(), EngineError> {
    if node.record.enrol_token.is_none() {
        let token = muster_pki::new_token();
        node.record.enrol_token =
            Some(token.map_err(|source| EngineError::Token { node: node.name().clone(), source: Box::new(source) })?);
    }
    Ok(())
}

/// The bootstrap document for the token of the record.
fn user_data(node: &NodeRun<'_>, token: &Redacted<String>) -> Result<Redacted<String>, EngineError> {
    let bootstrap = Bootstrap {
        version: BOOTSTRAP_VERSION,
        cluster: node.record.cluster.clone(),
        node: node.name().clone(),
        ca: node.run.config.ca_pem.clone(),
        token_sha256: muster_pki::token_hash(token.expose()),
        port: AGENT_PORT,
    };
    let text = serde_json::to_string(&bootstrap);
    Ok(Redacted::new(text.map_err(|source| EngineError::Bootstrap { node: node.name().clone(), source })?))
}

/// A diskless machine may come back from a boot without its identity, so it gets a token for that case. Returns whether it is one.
pub(crate) async fn prepare_diskless_boot(node: &mut NodeRun<'_>, machine: &MachineId) -> Result<bool, Stop> {
    let Some((boot, id)) = node.run.config.providers.diskless(machine) else { return Ok(false) };
    ensure_enrol_token(node)?;
    node.save().await?;
    let user_data = user_data(node, node.record.enrol_token.as_ref().expect("it was set above"))?;
    node.run.ask("prepare the boot", || std::future::ready(boot.renew_user_data(&id, user_data.clone()))).await?;
    Ok(true)
}

fn machine_request(node: &NodeRun<'_>) -> Result<MachineRequest, Stop> {
    let (Some(desired), Some(token)) = (node.desired, &node.record.enrol_token) else {
        return Err(Fault::new("it is not in the file, so no machine is created for it", "report this as a bug").into());
    };
    let mut tags = desired.tags.clone();
    tags.insert(CLUSTER_TAG.to_owned(), node.run.owner_tag.to_owned());
    tags.insert(NODE_TAG.to_owned(), node.name().to_string());
    tags.insert(GROUP_TAG.to_owned(), desired.name.group().to_string());
    tags.insert(MADE_FROM_TAG.to_owned(), desired.machine_hash.clone());
    tags.extend(node.run.taken_over_at.map(|generation| (GENERATION_TAG.to_owned(), generation.0.to_string())));
    Ok(MachineRequest {
        name: node.name().clone(),
        token: node.record.token.clone(),
        tags,
        image: desired.image.clone(),
        content: node.run.image_builds.content(desired),
        shared_folders: desired.shared_folders.clone(),
        host_folders: desired.host_folders.clone(),
        size: desired.size.clone(),
        settings: desired.settings.clone(),
        user_data: user_data(node, token)?,
    })
}

/// Starts the existing machine.
pub(crate) async fn start(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let machine = machine_id(node)?;
    crate::node::join::upgrade::before_boot(node).await?;
    let provider = node.run.config.providers.of(&machine);
    let slot = node.run.machine_slots.take(&provider).await;
    node.run.state.coming(node.name());
    let intent = node.begin(IntentAction::Start, Some(machine.clone())).await?;
    node.intent = Some(intent.clone());
    resize::resize(node).await?;
    prepare_diskless_boot(node, &machine).await?;
    node.enter(Phase::Booting, "").await;
    let is_paused = node.machine.as_ref().is_some_and(|machine| machine.state == MachineState::Paused);
    match node.run.config.providers.faults_of(&machine).filter(|_| is_paused) {
        Some((faults, id)) => node.run.ask("resume the machine", || faults.resume(&id)).await?,
        None => node.run.ask("start the machine", || provider.start(&machine)).await?,
    }
    let _slot = (!provider.properties().boots_remotely).then_some(slot);
    let booted = wait_running(node, &machine).await?;
    node.intent = None;
    node.finish(&intent).await?;
    record_running(node, booted).await
}

/// Continues with the existing machine.
pub(crate) async fn use_existing(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let machine = machine_id(node)?;
    let intent = node.begin(IntentAction::Configure, Some(machine.clone())).await?;
    node.intent = Some(intent);
    resize::resize(node).await?;
    let running = node.machine.clone().filter(|found| found.state == MachineState::Running);
    let machine = if let Some(running) = running {
        running
    } else {
        prepare_diskless_boot(node, &machine).await?;
        node.enter(Phase::Booting, "").await;
        let booted = wait_running(node, &machine).await?;
        // The boot that an earlier run began may have been ending when the plan was made.
        if matches!(booted.state, MachineState::Stopped | MachineState::Failed) {
            node.machine = Some(booted);
            if let Some(intent) = node.intent.take() {
                node.finish(&intent).await?;
            }
            return Box::pin(start(node)).await;
        }
        booted
    };
    record_running(node, machine).await
}

fn forget_configuration(node: &mut NodeRun<'_>) {
    node.record.document = None;
    node.record.document_hash = None;
    if let Some(trial) = &mut node.record.trial {
        trial.former = None;
    }
}

fn machine_id(node: &NodeRun<'_>) -> Result<MachineId, Stop> {
    let machine = node.record.machine.clone();
    machine.ok_or_else(|| Fault::new("it has no machine", "run `muster up` again to create one").into())
}

pub(crate) async fn wait_running(node: &NodeRun<'_>, id: &MachineId) -> Result<Machine, Stop> {
    let provider = node.run.config.providers.of(id);
    let call = ProviderCall { operation: "wait for the machine", limit: provider.properties().boot_timeout };
    let running = Box::pin(ask(node.run.config, node.run.hold, call, || provider.wait_running(id)));
    with_reasons(node, &provider, Phase::Booting, running, || provider.booting(id)).await
}

/// Awaits a call, and shows meanwhile what the provider is waiting for.
async fn with_reasons<T>(
    node: &NodeRun<'_>,
    provider: &SelectedProvider,
    phase: Phase,
    mut call: impl Future<Output = T> + Unpin,
    reason: impl Fn() -> Option<String>,
) -> T {
    if !provider.properties().boots_remotely && reason().is_none() {
        return call.await;
    }
    let mut reported = String::new();
    loop {
        if let Ok(result) = tokio::time::timeout(PROGRESS_EVERY, &mut call).await {
            return result;
        }
        if let Some(reason) = reason().filter(|reason| *reason != reported) {
            node.run.emitter.phase(node.name(), phase, &reason, "").await;
            reported = reason;
        }
    }
}

/// Fails if a node on another provider has the same address: neither could reach the other.
fn check_address(node: &NodeRun<'_>) -> Result<(), Stop> {
    let Some(address) = node.record.addresses.first() else { return Ok(()) };
    let Some(other) = node.run.state.same_address_elsewhere(node.name(), *address) else { return Ok(()) };
    let message = format!("it has the same address as {other} on another provider: {address}");
    Err(Fault::new(message, "give the machines of one of the providers another network, then run `muster up` again")
        .into())
}

/// Records the machine, and publishes its address to the other nodes of the run.
pub(crate) async fn record_running(node: &mut NodeRun<'_>, machine: Machine) -> Result<(), Stop> {
    let failed = machine.state != MachineState::Running;
    let other = other_addresses(&machine, OtherAddresses::default());
    node.record.values.remove(NodeValues::ADDRESSES);
    if other != OtherAddresses::default() {
        node.record
            .values
            .insert(NodeValues::ADDRESSES.to_owned(), Redacted::new(serde_json::json!(other).to_string()));
    }
    node.record.addresses.clone_from(&machine.addresses);
    node.run.state.update_node(node.name(), |standing| {
        standing.machine = Some(machine.id.clone());
        standing.addresses.clone_from(&machine.addresses);
    });
    let id = machine.id.clone();
    let detail = machine.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    node.machine = Some(machine);
    if failed {
        let console = node.run.config.providers.of(&id).console(&id, LOG_LINES_MAX).await;
        let log = console.unwrap_or_else(|error| vec![format!("(the console cannot be read: {})", chain(&error))]);
        let (name, cluster) = (node.name(), node.run.desired_state.cluster());
        let hint = format!(
            "see the last lines of its console above; `muster up` tries to start it again, and `muster node replace \
             {name} -c {cluster}` creates a new one"
        );
        return Err(Fault { log, ..Fault::new(format!("its machine {id} did not start{detail}"), hint) }.into());
    }
    if node.record.addresses.is_empty() {
        let hint = "check the network settings of the provider";
        return Err(Fault::new(format!("its machine {id} runs but has no address"), hint).into());
    }
    check_address(node)?;
    node.run.state.set_address(node.name(), &node.record.addresses, other);
    Ok(())
}
