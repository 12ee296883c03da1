//! Restores the data of one node while it is configured: its files before its units start, and dumps after that.

use std::collections::BTreeMap;

use muster_backup::{ChosenBackup, Message, Order, RestoreOrder, RestoreStage, key_digests, shown_time};
use muster_cloudinit::Purpose;
use muster_pki::Secrets;
use muster_plan::ResourceVerb;
use muster_types::{Phase, Redacted, ResourceKind};

use crate::EngineError;
use crate::compile::{BackupTarget, KeptDefaults, Rendered, describe_kept};
use crate::inspect::held_data::absent_data;
use crate::node::context::NodeRun;
use crate::planning::orders::PendingRestore;
use crate::resources::backups::call::status_of;
use crate::resources::backups::record::{BackupRecord, key_of};
use crate::resources::backups::repositories::needs_preparation;
use crate::run::backups::{Occasion, in_run, prepare};
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;

pub(crate) struct NodeRestore(PendingRestore);

impl NodeRestore {
    /// The one that the plan lists, unless it has finished.
    pub(crate) fn pending(node: &mut NodeRun<'_>) -> Result<Option<Self>, Stop> {
        let is_listed = node.run.changes.iter().any(|change| {
            (change.verb, change.kind, change.node.as_ref())
                == (ResourceVerb::Update, ResourceKind::Backup, Some(node.name()))
        });
        let record = is_listed.then(|| BackupRecord::read(node.run.config, &node.record.cluster)).transpose()?;
        let pending = record.and_then(|mut record| record.restores.remove(node.name()));
        node.is_restored = pending.is_some();
        Ok(pending.map(Self))
    }

    /// The document without the steps that start programs. Those of `disks` mount the places of data.
    pub(crate) fn without_units(rendered: &Rendered) -> Rendered {
        let steps = &rendered.document.steps;
        let held = steps.iter().filter(|step| step.purpose() >= Purpose::Service).map(|step| step.id.to_string());
        let mut part = rendered.clone();
        part.origins.held = held.filter(|id| !id.starts_with("reload[disk")).collect();
        part
    }

    /// Before the agent accepts the empty places of data that is gone.
    pub(crate) async fn hold_units(&self, node: &mut NodeRun<'_>) -> Result<(), Stop> {
        let reply = node.run.replies.get(node.name()).and_then(|reply| reply.as_ref().ok());
        let reply = reply.filter(|reply| node.record.document_hash.is_some() && status_of(reply).is_some());
        let keys = &reply.map(absent_data).unwrap_or_default() & &self.0.keys;
        if keys.is_empty() { Ok(()) } else { order(node, &Order::AwaitRestore { keys }).await }
    }

    /// Returns whether an earlier run had begun to load dumps.
    pub(crate) async fn put_files(&self, node: &mut NodeRun<'_>) -> Result<bool, Stop> {
        let run = node.run;
        let (Some(target), Some(desired)) = (run.desired_state.backup_target(), node.desired) else { return Ok(false) };
        if needs_preparation(run.changes, node.name()) {
            prepare(run, &target, desired, Occasion::Restore).await?.map_err(|fault| failed(node, &fault))?;
        }

        let (messages, result) = self.call(node, RestoreStage::Files).await?;
        let record = BackupRecord::read(run.config, &node.record.cluster)?;
        let known = record.repositories.get(&key_of(&target.repository(&desired.group, None), node.name()));
        let is_unknown = |time| known.is_none_or(|known| known.since > time);
        if node.record.document_hash.is_none() {
            let chosen = messages.iter().filter_map(|it| if let Message::Chosen(it) = it { Some(it) } else { None });
            let chosen: Vec<&ChosenBackup> = chosen.filter(|backup| is_unknown(backup.time)).collect();
            take_defaults(node, &record, &target.missing_defaults(&desired.group, &chosen))?;
        }
        let times =
            messages.iter().filter_map(|it| if let Message::Backup(backup) = it { Some(backup.time) } else { None });
        if let Some(time) = times.min().filter(|time| is_unknown(*time)) {
            take_secrets(node, &target, &messages)?;
            let message = format!(
                "the state is newer than the backup of {}, so it knows no revocations after that: repeat `muster access end` \
                 for those who have left since",
                shown_time(time)
            );
            run.emitter.warn(Some(node.name()), message).await;
        }
        result.map_err(|fault| failed(node, &fault))?;
        Ok(messages.contains(&Message::LoadHasBegun))
    }

    pub(crate) async fn load(&self, node: &mut NodeRun<'_>) -> Result<(), Stop> {
        let (messages, result) = self.call(node, RestoreStage::Load).await?;
        result.map_err(|fault| failed(node, &fault))?;
        for message in messages {
            let Message::Backup(backup) = message else { continue };
            let text = format!("{} is back at its backup of {} ({})", backup.key, shown_time(backup.time), backup.size);
            node.run.emitter.warn(Some(node.name()), text).await;
        }
        Ok(())
    }

    pub(crate) async fn finish(&self, node: &mut NodeRun<'_>) -> Result<(), Stop> {
        crate::node::endings::provide(node).await?;
        node.is_restored = false;
        order(node, &Order::EndRestore).await?;
        node.run.hold.check()?;
        Ok(BackupRecord::update(node.run.config, &node.record.cluster, |record| {
            record.restores.retain(|_, pending| pending.id != self.0.id);
            if record.restores.is_empty() {
                record.kept_defaults.clear();
            }
        })?)
    }

    async fn call(
        &self,
        node: &NodeRun<'_>,
        stage: RestoreStage,
    ) -> Result<(Vec<Message>, Result<(), muster_backup::Fault>), Stop> {
        let run = node.run;
        let endings = run.config.links.endings().map_err(EngineError::store("read whose access has ended"))?;
        let PendingRestore { id, keys, at, .. } = self.0.clone();
        let order = RestoreOrder {
            id,
            stage,
            keys,
            at,
            members: run.state.nodes_of(&node.record.group).iter().map(ToString::to_string).collect(),
            ended_keys: endings.in_force().flat_map(|person| &person.keys).flat_map(|key| key_digests(key)).collect(),
        };
        run.hold.check()?;
        Ok(in_run(run, node.name(), Phase::Configuring, &Order::Restore(order)).await)
    }
}

async fn order(node: &mut NodeRun<'_>, order: &Order) -> Result<(), Stop> {
    node.run.hold.check()?;
    in_run(node.run, node.name(), Phase::Configuring, order).await.1.map_err(|fault| failed(node, &fault))
}

/// Another try or another machine would not help, and `on_failure: replace` would delete what was moved aside.
fn failed(node: &mut NodeRun<'_>, fault: &muster_backup::Fault) -> Stop {
    node.tries = Tries::new(None);
    let hint = format!("{}; then run the command again", fault.remedy);
    Fault::new(format!("its restore has failed: {fault}"), hint).into()
}

/// Stops the node before its software sees data that was made with other settings. The next plan has those settings.
fn take_defaults(node: &mut NodeRun<'_>, record: &BackupRecord, missing: &KeptDefaults) -> Result<(), Stop> {
    // A value that is recorded and still missing is one that the file has replaced.
    if missing.keys().all(|key| record.kept_defaults.contains_key(key)) {
        return Ok(());
    }
    node.run.hold.check()?;
    BackupRecord::update(node.run.config, &node.record.cluster, |record| record.kept_defaults.extend(missing.clone()))?;

    node.tries = Tries::new(None);
    let message = format!("its backups were made with {}, which this plan lacks", describe_kept(missing));
    Err(Fault::new(message, "the next plan has these values, and continues the restore").into())
}

/// A new state has generated other secrets than those that the data needs. The next plan gives the former ones to all nodes.
fn take_secrets(node: &NodeRun<'_>, target: &BackupTarget<'_>, messages: &[Message]) -> Result<(), EngineError> {
    let mut found: BTreeMap<&String, String> = BTreeMap::new();
    let mut of_backup: BTreeMap<&String, String> = BTreeMap::new();
    for message in messages {
        match message {
            Message::Secret { name, part } => of_backup.entry(name).or_default().push_str(part),
            // It ends the secrets of one backup.
            _ => found.append(&mut of_backup),
        }
    }

    let failed = |source| EngineError::Identity { source: Box::new(source) };
    let pki = node.run.config.store.documents().cluster(&node.record.cluster).at("pki");
    let stored = Secrets::read(&pki).map_err(failed)?;
    // A node that somebody has broken into must not set secrets that it does not know anyway.
    let is_own = |name| node.desired.is_some_and(|desired| desired.recipes.backups.secrets.contains(name));
    let values =
        found.into_iter().filter(|(name, _)| is_own(*name) && target.generates(name)).filter_map(|(name, digits)| {
            let value = Redacted::new(String::from_utf8(hex::decode(digits).ok()?).ok()?);
            stored.values_since(name, &value).is_none().then(|| (name.clone(), value))
        });
    let values: BTreeMap<_, _> = values.collect();
    node.run.emitter.redactor.add(values.values().cloned().collect());
    Secrets::open_or_create(&pki, &BTreeMap::new(), values).map(drop).map_err(failed)
}
