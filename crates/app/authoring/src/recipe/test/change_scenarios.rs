//! Runs the scenarios that change a cluster in use: `edit`, `remove` and `upgrade`.
//!
//! They record what is wrong and go on. Only a failure that leaves nothing to judge ends one of them.

use std::time::{Duration, Instant};

use muster_doc::Tree;
use muster_types::{DataKind, KeptItem, NodeName};
use serde::Deserialize;

use super::finding::{Code, Finding};
use super::snapshot::Snapshot;
use super::{PAUSE, Step, Trial, cluster_edits, ignore, recipe_folder};
use crate::recipe::test_plan::{Edit, Probe};

/// How long units and ports may take to reach their state after `verify` has passed.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// One run of such a scenario.
pub(super) struct Changes<'a> {
    trial: &'a Trial<'a>,
    /// Whether nothing has happened to the cluster since it was created.
    is_fresh: bool,
    step: Option<String>,
    findings: Vec<Finding>,
}

/// The parts of `muster plan --json` that the scenarios judge.
#[derive(Deserialize)]
struct PlanDocument {
    actions: Vec<PlannedAction>,
    consent: Consent,
}

#[derive(Deserialize)]
struct PlannedAction {
    node: NodeName,
    spared: Option<String>,
}

#[derive(Deserialize)]
struct Consent {
    allow_destroy: Vec<NodeName>,
}

/// The output of `muster node kept ls --json`.
#[derive(Deserialize)]
struct KeptDocument {
    kept: Vec<KeptItem>,
}

impl<'a> Changes<'a> {
    pub(super) fn new(trial: &'a Trial<'a>, is_fresh: bool) -> Self {
        Self { trial, is_fresh, step: None, findings: Vec::new() }
    }

    /// `end`: the result of the scenario.
    pub(super) fn into_findings(mut self, end: Result<(), Finding>) -> Vec<Finding> {
        self.record(end.err());
        self.findings
    }

    pub(super) async fn edit(&mut self) -> Result<(), Finding> {
        self.ensure_fresh_cluster().await?;

        let mut cluster = self.trial.plan.cluster.clone();
        for edit in &self.trial.plan.edits {
            let edited = cluster_edits::with_vars(&cluster, self.trial.recipe, &edit.vars);

            self.begin(format!("set {}", edit.name));
            if let Some(text) = &edit.refused {
                self.expect_refusal(&cluster, &edited, text).await?;
                continue;
            }
            let original = self.trial.snapshot().await?;
            self.trial.write_file(&edited)?;
            if self.trial.expect_empty_plan().await.is_ok() {
                self.record([Finding::new(Code::NotApplied, "the plan for these values is empty; choose others")]);
                self.trial.write_file(&cluster)?;
                continue;
            }
            self.apply_edit(edit, &edited, &edit.verify).await?;
            let changed = self.compare(&original, |now| now.replaced_machines(&original)).await?;

            self.begin(format!("unset {}", edit.name));
            if let Some(text) = &edit.refused_back {
                self.expect_refusal(&edited, &cluster, text).await?;
                cluster = edited;
                continue;
            }
            self.apply_edit(edit, &cluster, &edit.undone).await?;
            self.compare(&changed, |now| differences(now, &original)).await?;
        }
        Ok(())
    }

    pub(super) async fn remove(&mut self) -> Result<(), Finding> {
        let trial = self.trial;
        let without = cluster_edits::without_recipe(&trial.plan.cluster, trial.recipe);
        self.create_again(&without).await?;
        let expected = trial.snapshot().await?;

        self.ensure_fresh_cluster().await?;
        let original = trial.snapshot().await?;
        let records = trial.nodes().await?;
        // Their copies may differ after the removal, so the return of the recipe has to ask.
        let replicas =
            records.iter().filter(|node| node.data.claims.values().any(|claim| claim.kind == DataKind::Replicated));
        let replicas: Vec<NodeName> = replicas.map(|node| node.name.clone()).collect();
        let protected: Vec<NodeName> = records.into_iter().filter(|node| node.keep).map(|node| node.name).collect();
        // Machines without data may be replaced, since that is how a command is taken back.
        let lost_data = |now: &Snapshot, before: &Snapshot| {
            let mut replaced = now.replaced_machines(before);
            replaced.retain(|finding| finding.node.as_ref().is_some_and(|node| protected.contains(node)));
            replaced
        };

        self.begin("remove".to_owned());
        trial.write_file(&without)?;
        self.up(&[]).await?;
        self.verify(&trial.plan.removed).await;
        let judge = |now: &Snapshot| [lost_data(now, &original), now.other_units_and_ports(&expected)].concat();
        let removed = self.compare(&original, judge).await?;
        self.expect_protection(&protected).await?;

        self.begin("put back".to_owned());
        trial.write_file(&trial.plan.cluster)?;
        let refused = self.plan().await?.consent.allow_destroy;
        let message = "the recipe takes its own data for foreign, and needs `--allow-destroy`";
        let unexpected = refused.iter().filter(|node| !replicas.contains(node));
        self.record(unexpected.map(|node| Finding::new(Code::ReturnRefused, message).on(node)));
        self.up(&refused).await?;
        if protected.is_empty() {
            trial.eventually(&trial.plan.write).await?;
        }
        self.expect_working_cluster().await?;
        let judge = |now: &Snapshot| {
            [lost_data(now, &removed), now.other_units_and_ports(&original), now.other_permissions(&original)].concat()
        };
        self.compare(&removed, judge).await?;
        Ok(())
    }

    pub(super) async fn upgrade(&mut self) -> Result<(), Finding> {
        let trial = self.trial;
        self.ensure_fresh_cluster().await?;
        let expected = trial.snapshot().await?;

        recipe_folder::use_earlier(trial.folder).map_err(|error| error.to_string())?;
        self.create_again(&trial.plan.cluster).await?;
        trial.eventually(&trial.plan.write).await?;
        let earlier = trial.snapshot().await?;

        self.begin("upgrade".to_owned());
        self.start_work().await?;
        recipe_folder::use_current(trial.folder).map_err(|error| error.to_string())?;
        if trial.expect_empty_plan().await.is_ok() {
            trial.context.reporter.notice("both versions configure the nodes alike, so the upgrade changes nothing");
        }
        self.up_with_work(trial.plan.upgrade_interrupts).await?;
        let judge = |now: &Snapshot| {
            [now.replaced_machines(&earlier), now.other_units_and_ports(&expected), now.other_permissions(&expected)]
                .concat()
        };
        self.compare(&earlier, judge).await?;
        Ok(())
    }

    /// What an earlier scenario has left must not change the findings of this one.
    async fn ensure_fresh_cluster(&mut self) -> Step {
        if self.is_fresh {
            return Ok(());
        }
        self.create_again(&self.trial.plan.cluster).await?;
        self.trial.eventually(&self.trial.plan.write).await?;
        self.trial.verify().await
    }

    async fn create_again(&mut self, cluster: &Tree) -> Step {
        self.is_fresh = false;
        self.trial.muster(&["down", "--delete-backups"]).await?;
        self.trial.write_file(cluster)?;
        self.trial.muster(&["up", &self.trial.file]).await
    }

    async fn apply_edit(&mut self, edit: &Edit, cluster: &Tree, effects: &[Probe]) -> Result<(), Finding> {
        self.start_work().await?;
        self.trial.write_file(cluster)?;
        self.up_with_work(edit.interrupts).await?;
        self.verify(effects).await;
        Ok(())
    }

    /// A refusal must come before the first change, and must not disturb the work.
    async fn expect_refusal(&mut self, current: &Tree, refused: &Tree, text: &str) -> Result<(), Finding> {
        let trial = self.trial;
        let before = trial.snapshot().await?;
        self.start_work().await?;

        trial.write_file(refused)?;
        let (refusal, load) = trial.under_load(trial.refused(&["up", &trial.file], text)).await;
        refusal.map_err(|output| Finding::new(Code::NotRefused, output))?;
        trial.write_file(current)?;

        self.expect_working_cluster().await?;
        self.expect_undisturbed_work(load).await;
        self.compare(&before, |now| differences(now, &before)).await?;
        Ok(())
    }

    async fn expect_protection(&mut self, nodes: &[NodeName]) -> Step {
        self.trial.write_file(&cluster_edits::without_groups(&self.trial.plan.cluster))?;
        let named = self.plan().await?.consent.allow_destroy;
        let unprotected = nodes.iter().filter(|node| !named.contains(node));
        let message = "without the recipe, `--yes` is enough to delete the machine with its data";
        self.record(unprotected.map(|node| Finding::new(Code::DataUnprotected, message).on(node)));
        Ok(())
    }

    async fn start_work(&self) -> Step {
        self.trial.eventually(&self.trial.plan.work_start).await?;
        self.trial.eventually(&self.trial.plan.load).await
    }

    async fn up_with_work(&mut self, may_interrupt: bool) -> Result<(), Finding> {
        let (applied, load) = self.trial.under_load(self.up(&[])).await;
        applied?;
        self.expect_working_cluster().await?;
        if may_interrupt {
            // These commands may fail now, but they also end the work, so that it can be started again.
            for probe in &self.trial.plan.work_verify {
                self.trial.probe(probe).await.ok();
            }
        } else {
            self.expect_undisturbed_work(load).await;
        }
        Ok(())
    }

    /// Any number of machines may be replaced, so that the size of the cluster does not change the findings.
    async fn up(&self, allow_destroy: &[NodeName]) -> Result<(), Finding> {
        let count = self.trial.nodes().await?.len().to_string();
        let mut args = vec!["up", &self.trial.file, "--allow-destroy", &count];
        args.extend(allow_destroy.iter().flat_map(|node| ["--allow-destroy", node.as_str()]));
        self.trial.muster(&args).await.map_err(|output| Finding::new(Code::UpFailed, output))
    }

    /// `load`: the result of the commands that ran during the change.
    async fn expect_undisturbed_work(&mut self, load: Step) {
        let work = self.trial.eventually(&self.trial.plan.work_verify).await;
        self.record(load.and(work).err().map(|output| Finding::new(Code::WorkInterrupted, output)));
    }

    async fn expect_working_cluster(&mut self) -> Step {
        self.verify(&self.trial.plan.verify).await;

        if let Err(output) = self.trial.expect_empty_plan().await {
            self.record([Finding::new(Code::NotApplied, output)]);
            return Ok(());
        }
        for PlannedAction { node, spared } in self.plan().await?.actions {
            let message = spared.map(|reason| format!("only a new machine would match the file: {reason}"));
            self.record(message.map(|message| Finding::new(Code::NotApplied, message).on(&node)));
        }
        Ok(())
    }

    async fn verify(&mut self, probes: &[Probe]) {
        let verified = self.trial.eventually(probes).await;
        self.record(verified.err().map(|output| Finding::new(Code::VerifyFailed, output)));
    }

    /// Records the files that are left since `before`, and what `judge` finds. Returns the state of the nodes.
    async fn compare(
        &mut self,
        before: &Snapshot,
        judge: impl Fn(&Snapshot) -> Vec<Finding>,
    ) -> Result<Snapshot, String> {
        let deadline = Instant::now() + SETTLE_TIME;
        loop {
            let is_last = Instant::now() >= deadline;
            let now = self.trial.snapshot_after(before).await?;
            let all = [judge(&now), now.left_files(before)].concat();
            let (ignored, found): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|finding| self.trial.ignore.covers(finding));
            let unlisted = self.running_but_not_kept(&now, &ignored).await;

            let is_final = |finding: &Finding| matches!(finding.code, Code::FileLeft | Code::MachineReplaced);
            if is_last || (unlisted.is_empty() && found.iter().all(is_final)) {
                self.trial.ignore.mark_used(&ignored);
                self.record(found);
                self.record(self.trial.errors_if_built_in(unlisted));
                return Ok(now);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn running_but_not_kept(&self, now: &Snapshot, ignored: &[Finding]) -> Vec<Finding> {
        let running: Vec<Finding> = ignored.iter().filter(|finding| now.is_left_running(finding)).cloned().collect();
        if running.is_empty() {
            return Vec::new();
        }
        match self.kept().await {
            Ok(kept) => ignore::not_kept(&running, &kept),
            Err(output) => vec![output.into()],
        }
    }

    /// `muster status` has the same list, but also runs the health checks, and fails with them.
    async fn kept(&self) -> Result<Vec<KeptItem>, String> {
        let command = self.trial.command(&["node", "kept", "ls", "*", "--json"]);
        let output = self.trial.output(command, "`muster node kept ls` failed").await?;
        let document: KeptDocument =
            serde_json::from_str(&output).map_err(|error| format!("cannot read the list of kept items: {error}"))?;
        Ok(document.kept)
    }

    async fn plan(&self) -> Result<PlanDocument, String> {
        let command = self.trial.command(&["plan", "--json", &self.trial.file]);
        let output = self.trial.output(command, "`muster plan` failed").await?;
        serde_json::from_str(&output).map_err(|error| format!("cannot read the output of `muster plan`: {error}"))
    }

    fn begin(&mut self, step: String) {
        self.trial.context.reporter.notice(&format!("{}: {step}", self.trial.cluster));
        self.step = Some(step);
    }

    fn record(&mut self, found: impl IntoIterator<Item = Finding>) {
        self.findings.extend(found.into_iter().map(|finding| Finding { step: self.step.clone(), ..finding }));
    }
}

/// Everything in which the nodes differ from an earlier state under the same file.
fn differences(now: &Snapshot, expected: &Snapshot) -> Vec<Finding> {
    [now.replaced_machines(expected), now.other_units_and_ports(expected), now.changed_files(expected)].concat()
}
