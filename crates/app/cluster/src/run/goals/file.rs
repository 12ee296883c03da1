//! Applies a cluster file: to the nodes, and to all other resources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::VersionResult;
use muster_engine::compile::Compiled;
use muster_engine::missed::Expected;
use muster_engine::{
    AgentUpgrade, Engine, EngineError, Exit, Extent, Outcome, Overrides, Preconditions, Prepared, RolloutFiles,
    WantedExpiry, has_unknown_length,
};
use muster_plan::Plan;
use muster_store::ClusterRecord;
use muster_types::NodeName;

use super::{Finished, skipped};
use crate::context::Context;
use crate::file::{objections, saved_files, secrets};
use crate::guards::Findings;
use crate::guards::content::Content;
use crate::guards::plan_file::Made;
use crate::open::{ClusterFile, cluster_file};
use crate::resources::resource::{Execution, PlanInputs, ResourcePlan, Stage};
use crate::run::recording::{FormerPlan, VersionPlan, copied_content};
use crate::run::remove::remove_unrecorded_folder;
use crate::run::runner::Runner;
use crate::run::scale::{self, RemovalOrder, Wanted};
use crate::run::{fixed_networks, known_warnings};
use crate::services::{self, PlannedWork, ServicePlan};
use crate::state::{author, backlog, outdated, rollback};
use crate::versions::{History, Undone};
use crate::{hosts, resources};

/// The goal of `up`, `scale`, `start`, `node replace` and `node rm`.
pub struct FileGoal<'a> {
    pub cluster: &'a ClusterFile,
    pub extent: Extent,
    pub scale: Vec<Wanted>,
    pub victims: RemovalOrder,
    /// Replaces the expiry of the file.
    pub expires: Option<Duration>,
    /// The file is the copy that the last `up` has saved.
    pub is_saved_file: bool,
}

/// All entries for a file, with their orders.
pub struct FilePlan<'a> {
    pub prepared: Prepared,
    /// The agents that have to be upgraded before anything else.
    pub(in crate::run) upgrades: Vec<AgentUpgrade>,
    /// `None`: the cluster has no services.
    pub services: Option<ServicePlan>,
    /// Why the plan is not safe for the nodes.
    pub hazard: Option<EngineError>,
    cluster: &'a ClusterFile,
    /// The file of the last run.
    applied: Option<Box<Compiled>>,
    resources: ResourcePlan<'a>,
    /// `muster plan` has no `--expires`, so a reviewed plan is compared with this one, which lacks it too.
    reviewable: Plan,
    preconditions: Preconditions,
    content: Content,
    version: VersionPlan,
}

impl<'a> FileGoal<'a> {
    /// The goal of a plain `up`.
    pub fn whole(cluster: &'a ClusterFile) -> Self {
        Self {
            cluster,
            extent: Extent::Everything,
            scale: Vec::new(),
            victims: RemovalOrder::Highest,
            expires: None,
            is_saved_file: false,
        }
    }

    async fn plan_rollouts(
        &self,
        engine: &Engine,
        record: &ClusterRecord,
        prepared: Prepared,
        version: &VersionPlan,
        context: &Context,
    ) -> Prepared {
        let new = &self.cluster.compiled;
        let former = if prepared.may_roll_out(new) { cluster_file::look_at_saved(record, context).await } else { None };
        let former = former.map(Arc::new);
        let restores_access = self.extent == Extent::Everything && (!self.is_saved_file || version.is_rollback());
        engine.plan_rollouts(RolloutFiles { new, former: former.as_ref(), restores_access }, prepared).await
    }

    /// Changes no machine. Commands that only show a plan call this directly.
    pub async fn plan(self, engine: &Engine, context: &'a Context) -> Result<FilePlan<'a>, Failure> {
        let Self { cluster, extent, expires, .. } = self;
        let ClusterFile { compiled, opened } = cluster;
        let is_preview = engine.generation().await.is_none();
        if is_preview {
            // A plan is shown even if the result cannot be stored.
            Box::pin(rollback::check(&*opened.store, context)).await.ok();
        }
        let mut version = VersionPlan::new(History::of(&opened.name, context)?, compiled, extent, context)?;
        // What a stopped rollout has left of other resources waits for `up` or `rollback`.
        let extent = if version.keeps_former() { Extent::Nodes } else { extent };

        let mut sizes = scale::overrides(engine, compiled, &self.scale, self.victims.clone()).await?;
        if self.scale.is_empty() && outdated::is_set(&context.pki(&opened.name))? {
            sizes.scaled = Box::pin(engine.forgotten_sizes(compiled)).await?;
        }
        let hosts = opened.hosts(context).map(Arc::new);
        if !is_preview {
            hosts.iter().try_for_each(|hosts| hosts.begin(compiled))?;
        }

        let record = opened.store.cluster(&opened.name).await?.filter(|_| extent != Extent::Nodes);
        let applied = record.as_ref().and_then(|record| saved_files::compile(record, context).ok());
        let only_extends = compiled.version.is_some();
        let lifetime = Some(WantedExpiry { file: compiled.spec.lifetime, given: None, only_extends });
        let mut overrides = Overrides { lifetime, extent, ..sizes };
        if let Some(record) = &record {
            check_dropped_profiles(record, compiled, context)?;
            if has_unrecorded_expires(record, applied.as_ref(), compiled) {
                overrides.extent = Extent::Edits;
            }
        }

        let mut prepared = Box::pin(hosts::plan(engine, compiled, &overrides, hosts.as_deref())).await?;
        if let Some(record) = &record {
            prepared = Box::pin(self.plan_rollouts(engine, record, prepared, &version, context)).await;
        }
        if is_preview && let Some(owner) = prepared.owner_after(opened.store.generation(&opened.name).await?) {
            let error = owner.error(&opened.name);
            context.reporter.problem(&error.to_string(), &error.hint());
        }
        if extent == Extent::Everything && !compiled.kept_defaults.is_empty() {
            let values = muster_engine::compile::describe_kept(&compiled.kept_defaults);
            context.reporter.notice(&format!("Until its file names other values, {} keeps {values}.", opened.name));
        }
        known_warnings::show(prepared.lasting_warnings(), is_preview, &opened.name, context);
        for warning in prepared.warnings() {
            context.reporter.warning(warning);
        }

        let inputs = PlanInputs {
            cluster,
            context,
            hosts,
            extent,
            engine,
            nodes: prepared.plan(),
            moved: prepared.moved_addresses(),
            other_addresses: prepared.other_addresses(),
            changed_paths: prepared.changed_paths(),
            applied: applied.as_ref(),
        };
        let mut resources = resources::plan(&inputs).await?;
        let mut services = resources.services.take();
        if extent != Extent::Nodes {
            prepared = prepared.with_open_ports(compiled, applied.as_ref().filter(|_| !is_preview));
        }
        prepared = prepared.with_changes(resources.changes.clone());
        if let Some(applied) = applied.as_ref().filter(|applied| compiled.ends_former_results(applied)) {
            let changes = prepared.changed_results(compiled.with_both_results(applied, &context.factories()?).as_ref());
            prepared = prepared.with_changes(changes);
        }
        prepared.warning_of_lasting_changes().inspect(|warning| context.reporter.warning(warning));
        let upgrades = engine.upgrades(&prepared);
        let (mut entries, of_services) = Box::pin(PlannedWork::new(opened, context).interruptions(&upgrades)).await?;
        entries.extend(upgrades.iter().map(AgentUpgrade::entry).chain(engine.upgrades_by_starts(&prepared)));
        prepared = prepared.with_changes(entries);
        if let Some(services) = &mut services {
            services.running.add_to(&mut prepared, compiled, context);
        }
        prepared = Box::pin(version.check_later_versions(engine, cluster, prepared, context)).await?;

        let history = &version.history;
        let content = Content::of(cluster, context).await?;
        prepared = prepared.bound_to(content.joined(), history.index.latest().map(|latest| latest.number));
        let reviewable = prepared.plan().clone();
        if let Some(time) = expires {
            prepared = prepared.expiring_after(time);
        }
        let preconditions = Preconditions::of(&prepared);
        let mut hazard = Box::pin(engine.hazard(&mut prepared, |text| context.reporter.warning(text))).await;
        if is_of_user(compiled, extent, &version) {
            Box::pin(objections::check_plan(compiled, &mut prepared, context)).await?;
        }
        if let Some(record) = &record {
            hazard = Box::pin(hazard_of_record(record, cluster, prepared.plan(), context)).await.or(hazard);
        }
        if version.keeps_former() {
            let former = FormerPlan { history, cluster, engine, prepared: &prepared, context };
            hazard = Box::pin(former.hazard(&overrides)).await?.or(hazard);
        }
        let hazard = engine.upgrade_hazard(&prepared, &upgrades).or(of_services).or(hazard);
        let applied = applied.map(Box::new);
        Ok(FilePlan {
            prepared,
            upgrades,
            services,
            hazard,
            cluster,
            applied,
            resources,
            reviewable,
            preconditions,
            content,
            version,
        })
    }
}

impl FilePlan<'_> {
    /// What a saved plan records, and is compared with.
    pub fn made(&self) -> Made<'_> {
        Made { plan: &self.reviewable, reality: &self.preconditions, content: &self.content }
    }

    pub fn undone(&self) -> &[Undone] {
        &self.version.undone
    }

    /// The applied file counts too, since an outdated one may lack the setting.
    pub fn confirms_undo(&self) -> bool {
        let mut files = self.applied.as_deref().into_iter().chain([&self.cluster.compiled]);
        !self.undone().is_empty() && files.any(|file| file.spec.confirm_undo)
    }

    pub(in crate::run) fn findings(&self) -> Findings<'_> {
        Findings {
            plan: Some(self.prepared.plan()),
            reviewable: Some(self.made()),
            hazard: self.hazard.as_ref(),
            newer_owner: self.prepared.newer_owner(),
            undone: self.undone(),
            confirms_undo: self.confirms_undo(),
            ..Findings::default()
        }
    }

    /// The users whose access it ends, by node.
    pub(in crate::run) async fn losing_access(
        &self,
        engine: &Engine,
        context: &Context,
    ) -> Result<BTreeMap<NodeName, BTreeSet<String>>, Failure> {
        let ClusterFile { compiled, opened } = self.cluster;
        let earlier = backlog::read(&context.pki(&opened.name), &opened.store.nodes(&opened.name).await?)?;
        let expected = Expected::new(engine, compiled, self.applied.as_deref(), &self.prepared, earlier);
        let due = expected.during_run().into_iter().filter(|(_, missed)| !missed.is_revoked);
        Ok(due.filter_map(|(node, missed)| Some((node, missed.losing?))).collect())
    }

    pub(in crate::run) async fn execute(self, runner: &mut Runner<'_>) -> Result<Finished, Failure> {
        if let Some(upgrade) = self.upgrades.first() {
            let message = format!("the agent of {} has to be upgraded first", upgrade.node);
            return Err(Failure::new(message, "run `muster up`", ExitStatus::FAILED));
        }
        let Self { mut prepared, services, cluster, applied, resources, version, .. } = self;
        let ClusterFile { compiled, opened } = cluster;
        let context = runner.context;
        Box::pin(copied_content::store(compiled, runner.engine, &runner.token, context)).await?;
        if let Some(applied) = applied.as_deref().filter(|_| prepared.reverts_on_failure()) {
            // A revert returns to it. Content that it has lost must not keep the cluster from getting a new version.
            if let Err(failure) = Box::pin(copied_content::store(applied, runner.engine, &runner.token, context)).await
            {
                tracing::warn!(error = failure.message(), "cannot store the content of the current version");
            }
        }
        Box::pin(runner.engine.begin_run(&prepared, version.number(), author::of(context))).await?;

        let pki = context.pki(&opened.name);
        let before = opened.store.nodes(&opened.name).await?;
        let earlier = backlog::read(&pki, &before)?;
        let expected = Expected::new(runner.engine, compiled, applied.as_deref(), &prepared, earlier);
        backlog::write(&pki, &expected.during_run())?;
        let policy = runner.engine.policy().clone();
        let is_excluded = |node: &NodeName| policy.excludes(node);
        let waits = muster_engine::backups::begins_with_backup(prepared.plan());
        let is_due = |node: &NodeName| waits || is_excluded(node);
        Box::pin(skipped::revoke(runner.engine, cluster, &before, (expected.during_run(), is_due), context)).await?;
        version.begin(runner.engine, &prepared, &before)?;
        if prepared.reverts_on_failure() {
            secrets::store_for_rollout(compiled, context)?;
        } else {
            secrets::store_changed(compiled, context)?;
        }

        let mut execution = Execution::new(runner.engine, runner.token.clone());
        let is_refused = prepared.is_refused();
        execution.has_stopped = is_refused;
        // The error of the run matters more than one in recording it.
        let record_failure = || drop(version.end(VersionResult::Failed));
        resources.apply(Stage::BeforeNodes, &mut execution).await.inspect_err(|_| record_failure())?;

        let closings = prepared.defer_closings();
        let warnings = prepared.lasting_warnings().to_vec();
        let changed = prepared.actions().iter().filter(|action| action.verb != muster_plan::Verb::Keep);
        let changed = changed.map(|action| action.node.clone()).collect();
        let handover = services::handover(runner.engine, cluster, services.as_ref(), context);
        let result = runner.up(compiled, prepared, Some((&handover.last.nodes, &handover))).await;
        if let Err(EngineError::Provider { .. } | EngineError::Clock { .. }) = &result {
            remove_unrecorded_folder(opened, context).await;
        }
        let mut outcome = result.inspect_err(|_| record_failure())?;
        let records = opened.store.nodes(&opened.name).await?;
        let missed = expected.after_run(&outcome, &records);
        backlog::write(&pki, &missed)?;
        store_applied_secrets(compiled, &outcome, context)?;
        version.after_nodes(&outcome, &records, is_refused)?;
        version.name_restored(&mut outcome, &before);
        let mut result = VersionPlan::result_of(&outcome, &missed);

        let revoking = Box::pin(skipped::revoke(
            runner.engine,
            cluster,
            &records,
            (missed, |node| runner.engine.selects(node) || is_excluded(node)),
            context,
        ));
        let has_reached_all = runner.token.run_until_cancelled(revoking).await.transpose()? != Some(false);

        let returning = Box::pin(handover.updates.take_back(&outcome));
        services::warn(runner.token.run_until_cancelled(returning).await.unwrap_or(Ok(())), context);

        execution.has_stopped |= outcome.rollout.is_some();
        resources.apply(Stage::AfterNodes, &mut execution).await?;
        if !execution.is_complete && result == VersionResult::Succeeded {
            result = if runner.token.is_cancelled() { VersionResult::Unfinished } else { VersionResult::Failed };
        }
        if !closings.is_empty() {
            if result == VersionResult::Succeeded && outcome.exit == Exit::Done {
                Box::pin(closings.apply(runner.engine, &opened.name)).await.inspect_err(|_| record_failure())?;
            } else {
                context
                    .reporter
                    .warning("no firewall rule was removed, because nodes may still use their former addresses");
            }
        }
        if result == VersionResult::Succeeded && context.reporter.wants_details() {
            known_warnings::record(&warnings, &changed, &opened.name, context);
        }
        Ok(Finished {
            version: version.end(result)?,
            is_complete: execution.is_complete && has_reached_all,
            ..Finished::of(outcome)
        })
    }
}

/// Whether the run applies the file of a user. Commands other than `up` may use a checkout that equals the current version.
fn is_of_user(compiled: &Compiled, extent: Extent, version: &VersionPlan) -> bool {
    compiled.version.is_none()
        && match extent {
            Extent::Everything => true,
            Extent::Edits => version.number() != version.history.index.current,
            Extent::Nodes => false,
        }
}

/// New values of secrets become current together with their version.
fn store_applied_secrets(compiled: &Compiled, outcome: &Outcome, context: &Context) -> Result<(), Failure> {
    if outcome.rollout.is_none() && outcome.exit != Exit::Interrupted {
        return secrets::store_changed(compiled, context);
    }
    for name in secrets::changed(compiled, context)?.keys() {
        let message = format!("the former value of the secret `{name}` is still in use");
        context.reporter.problem(&message, "if it must end now, apply the new value without other edits");
    }
    Ok(())
}

/// Why the plan does not fit the recorded hosts or networks.
async fn hazard_of_record(
    record: &ClusterRecord,
    cluster: &ClusterFile,
    plan: &Plan,
    context: &Context,
) -> Option<EngineError> {
    let ClusterFile { compiled, opened } = cluster;
    let of_networks = Box::pin(fixed_networks::hazard(record, opened, context)).await;
    let Some(hosts) = opened.hosts(context) else { return of_networks };
    Box::pin(hosts.unrecorded_node(plan, compiled)).await.or(of_networks)
}

/// In the entries of a plan, a forgotten `--profile` looks like an edit of the file.
fn check_dropped_profiles(record: &ClusterRecord, compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    let dropped = record.reading.profiles.iter().filter(|profile| !compiled.reading.profiles.contains(profile));
    let is_kept = compiled.version.is_none() && dropped.clone().any(|profile| compiled.kept_profiles.contains(profile));
    let options: Vec<String> = dropped.map(|profile| format!("--profile {profile}")).collect();
    if !options.is_empty() {
        let options = options.join(" ");
        let message = format!("the last `up` of {} had `{options}`, and this plan does not", record.name);
        if is_kept {
            return Err(Failure::usage(
                message,
                format!("add `{options}`, or take `keep` out of the profile to drop it"),
            ));
        }
        context
            .reporter
            .problem(&message, &format!("add `{options}` to keep the nodes and settings that come from it"));
    }
    Ok(())
}

/// An end without a recorded length that neither file has asked for comes from `--expires`, and stays.
fn has_unrecorded_expires(record: &ClusterRecord, applied: Option<&Compiled>, compiled: &Compiled) -> bool {
    record.term.is_some_and(has_unknown_length)
        && compiled.spec.lifetime.expires.is_none()
        && applied.is_some_and(|applied| applied.spec.lifetime == compiled.spec.lifetime)
}
