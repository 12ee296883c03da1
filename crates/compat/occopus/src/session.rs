//! Operations on infrastructures, which the engine carries out: passes, removal and reports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::open::{ClusterFile, EngineOptions, Opened, Ready};
use muster_cluster::run::{self, Approved, Consent, Goal, Progress, Refusal, RemovalGoal, RepairGoal};
use muster_cluster::state::rollback;
use muster_doc::codes;
use muster_engine::compile::{self, Compiled, Source, node_id};
use muster_engine::{Engine, EngineError, Exit, Outcome};
use muster_files::Disk;
use muster_occopus_compile::{NodeDefinitions, Occopus};
use muster_plan::{Plan, Policy};
use muster_types::{NodeName, Phase};
use tokio_util::sync::CancellationToken;

use crate::log_format::{OccopusLog, follow, node_label};
use crate::records::{Record, Records};
use crate::rest::{InstanceReport, NodeReport, Report};
use crate::{definitions, scaling, state_dir};

/// How long a pass or a removal waits for another process to release the cluster, and how often it checks. A build may take
/// as long as the software installation on its nodes.
const LEASE_WAIT: Duration = Duration::from_hours(2);
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Session {
    pub context: Context,
    pub place: state_dir::OccopusDir,
    pub(crate) records: Records,
    pub(crate) voice: OccopusLog,
    /// The file of credentials for infrastructures that are posted.
    pub(crate) auth_data: Option<String>,
}

/// The settings of a pass.
pub(crate) struct BuildRequest {
    pub command: &'static str,
    /// A description that replaces the stored one.
    pub new: Option<Record>,
    /// Whether working nodes may get a new machine if they cannot match the files otherwise.
    pub replace: bool,
    /// Whether this is one of many passes, which do not repeat messages about unchanged nodes.
    pub(crate) repeated: bool,
}

impl Session {
    pub(crate) fn open(context: &Context, voice: &OccopusLog) -> Self {
        let place = state_dir::OccopusDir::at(&context.paths);
        let records = Records::new(place.clone());
        Self { context: context.clone(), place, records, voice: voice.clone(), auth_data: None }
    }

    /// The text of the imported node definitions.
    pub(crate) fn imported(&self) -> Result<String, Failure> {
        let source = definitions::imported(&self.place)?;
        Ok(source.map(|source| String::from_utf8_lossy(&source.text).into_owned()).unwrap_or_default())
    }

    /// Returns an infrastructure, unless its removal has started.
    pub(crate) fn standing(&self, id: &str) -> Result<Record, Failure> {
        let record = self.records.get(id)?;
        if record.destroying {
            let message = format!("the removal of {id} has started but is not complete");
            return Err(Failure::new(message, format!("complete it: `occopus-destroy -i {id}`"), ExitStatus::FAILED));
        }
        Ok(record)
    }

    /// Updates an infrastructure to its desired state: creates missing nodes, repairs broken ones, and applies scale requests.
    pub(crate) async fn pass(
        &self,
        id: &str,
        order: BuildRequest,
        token: CancellationToken,
    ) -> Result<Outcome, Failure> {
        let record = self.standing(id)?;
        let mut compiled = compile_record(order.new.as_ref().unwrap_or(&record), &self.context)?;
        let opened = self.context.create(&mut compiled).await?;
        let policy = Policy { spare: !order.replace, ..Policy::default() };
        let mut ready = opened.engine(order.command, EngineOptions { policy, ..EngineOptions::default() })?;
        self.lease(&ready.engine, &opened, &token).await?;

        let cluster = ClusterFile { compiled, opened };
        let result = Box::pin(self.carry_out(id, order, &mut ready, &cluster, token)).await;
        release(&ready.engine, result).await
    }

    async fn carry_out(
        &self,
        id: &str,
        order: BuildRequest,
        ready: &mut Ready,
        cluster: &ClusterFile,
        token: CancellationToken,
    ) -> Result<Outcome, Failure> {
        // It may have been removed while this process waited for the lease.
        let record = self.standing(id)?;
        rollback::check(&*cluster.opened.store, &self.context).await?;
        let settlement = scaling::Settlement::new(self, &record, &ready.engine, &cluster.compiled).await?;

        let goal =
            RepairGoal { has_new_files: order.new.is_some(), ..RepairGoal::new(cluster, settlement.overrides()) };
        let planned = run::plan(&ready.engine, Goal::Repair(goal), &self.context).await;
        let proposal = planned.map_err(|refusal| self.explain(id, refusal, None))?;
        let approved = run::approve(proposal, &Consent::default())
            .map_err(|refused| self.explain(id, refused.refusal, refused.proposal.plan()))?;
        if let Some(plan) = approved.proposal().plan().filter(|_| !order.repeated) {
            self.report_spared(id, plan);
        }

        settlement.store(self, id)?;
        let due = settlement.due;
        if let Some(mut new) = order.new {
            new.due.clone_from(&due);
            self.records.put(&new)?;
        }
        let outcome = self.execute(id, ready, approved, token).await?;
        // The run has stored the numbers.
        self.records.change(id, |record| {
            if record.due == due {
                record.due = crate::records::Due::default();
            }
        })?;
        Ok(outcome)
    }

    /// Carries out a run, and prints its events as Occopus would.
    async fn execute(
        &self,
        id: &str,
        ready: &mut Ready,
        approved: Approved<'_>,
        token: CancellationToken,
    ) -> Result<Outcome, Failure> {
        let ids = |node: &NodeName| node_id(id, node);
        let mut print = follow(&self.voice, &ids);
        Ok(run::execute(ready, approved, Progress::Custom(&mut print), token).await?.outcome)
    }

    /// The remedy for an outdated state is a command of Occopus.
    fn explain(&self, id: &str, refusal: Refusal, plan: Option<&Plan>) -> Failure {
        if !matches!(refusal, Refusal::OutdatedState) {
            return refusal.into();
        }
        let mut option = "";
        if let Some(plan) = plan {
            self.voice.info(plan.to_string().trim_end());
            option = " --replace";
        }
        let message = format!("the nodes of {id} may have been changed after this state was copied");
        let hint = format!("apply its current files: `occopus-build INFRA -i {id}{option}`");
        Failure::new(message, hint, ExitStatus::FAILED)
    }

    /// Reports nodes that keep their machine although the files require a new one.
    fn report_spared(&self, id: &str, plan: &Plan) {
        let spared: Vec<_> =
            plan.actions().iter().filter_map(|action| Some((action, action.spared.as_ref()?))).collect();
        for (action, reason) in &spared {
            self.voice.info(&format!(
                "Node {} keeps its machine: {reason}",
                node_label(&action.node, &|node| node_id(id, node))
            ));
        }
        if !spared.is_empty() {
            self.voice.info(&format!(
                "To replace their machines and lose their data: `occopus-build INFRA -i {id} --replace`"
            ));
        }
    }

    /// Waits while another process works on the cluster.
    async fn lease(&self, engine: &Engine, opened: &Opened, token: &CancellationToken) -> Result<(), Failure> {
        let begun = std::time::Instant::now();
        let mut reported = false;
        loop {
            match engine.lease(&opened.name).await {
                Err(error @ EngineError::Locked { .. }) if begun.elapsed() < LEASE_WAIT && !token.is_cancelled() => {
                    if !std::mem::replace(&mut reported, true) {
                        self.voice.info(&format!("Waiting: {error}"));
                    }
                }
                result => return Ok(result?),
            }
            tokio::select! {
                // The next check ends the loop.
                () = token.cancelled() => {}
                // Cancelling the timer loses nothing.
                () = tokio::time::sleep(LEASE_POLL_INTERVAL) => {}
            }
        }
    }

    /// Returns what a pass would do; creates and stores nothing.
    pub(crate) async fn plan(&self, record: &Record) -> Result<Plan, Failure> {
        let mut compiled = compile_record(record, &self.context)?;
        let opened = self.context.look_at(&mut compiled).await?;
        Ok(opened.engine("occopus-build", EngineOptions::default())?.engine.plan(&compiled).await?.plan().clone())
    }

    /// Removes an infrastructure, and its record when nothing is left. Waits for other processes that work on it.
    pub(crate) async fn destroy(&self, id: &str, token: CancellationToken) -> Result<(), Failure> {
        let record = self.records.get(id)?;
        let store = self.context.store()?;
        if store.cluster(&record.cluster).await?.is_some() {
            let opened = self.context.open(Some(record.cluster.as_str())).await?;
            let mut ready = opened.engine("occopus-destroy", EngineOptions::default())?;
            self.lease(&ready.engine, &opened, &token).await?;
            let removing = async {
                let goal = Goal::Remove(RemovalGoal::by_user(&opened));
                let proposal = run::plan(&ready.engine, goal, &self.context).await?;
                let approved = run::approve(proposal, &Consent::yes())?;
                self.execute(id, &mut ready, approved, token).await
            };
            let result = removing.await;
            // The removal has deleted the record, through `OccopusFormat`.
            return left_over(id, &release(&ready.engine, result).await?);
        }
        muster_cluster::run::remove::finish(&self.context, &record.cluster)?;
        self.records.remove(id)
    }

    /// Reports every node with its instances. Nodes count as ready only if they currently answer.
    pub(crate) async fn report(&self, id: &str) -> Result<Report, Failure> {
        let record = self.records.get(id)?;
        let mut compiled = compile_record(&record, &self.context)?;
        let opened = self.context.look_at(&mut compiled).await?;
        let engine = opened.engine("report", EngineOptions::default())?.engine;
        let status = engine.status(&opened.name).await?;
        let mut instances: BTreeMap<String, Vec<InstanceReport>> = BTreeMap::new();
        for node in status.nodes.iter().filter(|node| !node.id.is_empty()) {
            instances.entry(node.group.to_string()).or_default().push(InstanceReport {
                id: node_id(id, &node.name),
                // Occopus lists the public address first.
                addresses: node.addresses.iter().rev().cloned().collect(),
                state: state(node.phase),
                machine: node.id.clone(),
            });
        }
        let numbers = engine.numbers(&compiled).await?;
        let mut report = Report::default();
        for group in &compiled.spec.groups {
            let Some(instances) = instances.remove(group.name.as_str()) else { continue };
            let bounds = group.population.bounds();
            let now = numbers.get(&group.name).copied().unwrap_or_default();
            let target = scaling::target(&record, group.name.as_str(), now).clamp(bounds.min, bounds.max);
            report.nodes.push(NodeReport {
                name: group.name.to_string(),
                instances,
                target,
                min: bounds.min,
                max: bounds.max,
            });
        }
        Ok(report)
    }

    /// The node names of an infrastructure.
    pub(crate) fn node_names(&self, id: &str) -> Result<BTreeSet<String>, Failure> {
        let compiled = compile_record(&self.records.get(id)?, &self.context)?;
        Ok(compiled.spec.groups.iter().map(|group| group.name.to_string()).collect())
    }
}

/// Compiles the stored description, with the node definitions that were stored at the same time.
pub(crate) fn compile_record(record: &Record, context: &Context) -> Result<Compiled, Failure> {
    let text = record.description.clone().into_bytes();
    let source = Source { path: record.path.clone(), text, folder: PathBuf::new() };
    if !muster_occopus_compile::is_infrastructure(&source) {
        let message = format!("{} is not an infrastructure description: it has no `infra_name`", record.path);
        let hint = "for cluster files, use `muster up`";
        return Err(Failure::new(message, hint, ExitStatus::BAD_FILE));
    }
    let definitions = Source {
        path: "the imported node definitions".to_owned(),
        text: record.definitions.clone().into_bytes(),
        folder: PathBuf::new(),
    };
    let given = [definitions];
    let given: &[Source] = if record.definitions.is_empty() { &[] } else { &given };
    let definitions = NodeDefinitions::Given(given);
    // Imports were resolved when the infrastructure was built; posted descriptions must not read files of this machine.
    let occopus =
        Occopus { definitions, infra_id: Some(&record.id), imports: false, auth_data: record.auth_data.as_deref() };
    let factories = context.factories()?;
    let provider = record.provider.as_deref();
    // Several infrastructures may have the same `infra_name`.
    let name = Some(&record.cluster);
    let options = compile::Options {
        provider,
        image: None,
        name,
        agent: None,
        profiles: &[],
        factories: &factories,
        files: &Disk::within(None),
    };
    muster_occopus_compile::compile(source, &options, occopus).map_err(|rejected| {
        let mut diagnostics = rejected.diagnostics;
        for found in diagnostics.iter_mut().filter(|found| found.code == codes::OCCOPUS_NODE_TYPE) {
            found.hint =
                format!("import its definition first: `occopus-import nodes/node_definitions.yaml`; {}", found.hint);
        }
        Failure::Rejected { sources: rejected.sources, diagnostics }
    })
}

/// Releases the lease after a run, because other processes may be waiting for it.
async fn release(engine: &Engine, result: Result<Outcome, Failure>) -> Result<Outcome, Failure> {
    let released = engine.release().await;
    let outcome = result?;
    released?;
    Ok(outcome)
}

fn left_over(id: &str, outcome: &Outcome) -> Result<(), Failure> {
    if outcome.exit == Exit::Done {
        return Ok(());
    }
    let nodes = outcome.nodes.iter().map(|node| format!("{}: {}", node.name, node.reason));
    let left: Vec<String> = outcome.leftovers.iter().cloned().chain(nodes).collect();
    let status = if outcome.exit == Exit::Interrupted { ExitStatus::INTERRUPTED } else { ExitStatus::FAILED };
    let message = format!("{id} was not removed completely: {}", left.join("; "));
    Err(Failure::new(message, format!("run it again to continue: `occopus-destroy -i {id}`"), status))
}

/// The state names of Occopus.
fn state(phase: Phase) -> &'static str {
    match phase {
        Phase::Ready => "ready",
        Phase::Failed => "failed",
        Phase::Stopped => "temp_failed",
        Phase::Draining | Phase::Removing => "shutdown",
        Phase::Planned | Phase::Creating | Phase::Booting | Phase::Joining | Phase::Configuring | Phase::Checking => {
            "pending"
        }
    }
}
