//! Checks a run that uses a former version against the later ones: for access that they have ended, and for their data.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::{Engine, EngineError, Overrides, Prepared, ReturningAccess, holds_data};
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_store::ClusterRecord;
use muster_types::{GroupName, NodeName, ResourceKind, fold_names};

use crate::context::Context;
use crate::open::ClusterFile;
use crate::versions::history::History;
use crate::versions::index::Version;

/// A plan whose files may be older than the latest version.
#[derive(Clone, Copy)]
pub(crate) struct FormerPlan<'a> {
    pub(crate) history: &'a History,
    pub(crate) cluster: &'a ClusterFile,
    pub(crate) engine: &'a Engine,
    pub(crate) prepared: &'a Prepared,
    pub(crate) context: &'a Context,
}

impl FormerPlan<'_> {
    /// The entries that make a rollback ask before it gives access back.
    pub(crate) async fn access_changes(self) -> Vec<ResourceChange> {
        let entry = |reason: String| {
            ResourceChange::new(ResourceVerb::Add, ResourceKind::Configuration, "access", reason)
                .with_risk(Risk::OPENS_ACCESS)
        };
        match self.returning_access().await {
            Ok(found) => found.iter().map(|(access, nodes)| entry(format!("on {}: {access}", folded(nodes)))).collect(),
            Err(_) => {
                vec![entry("a later version cannot be compiled, so access that it has ended may return".to_owned())]
            }
        }
    }

    /// The entries for the nodes that return to a version from before an irreversible step.
    pub(super) async fn irreversible_changes(self, target: &Version) -> Result<Vec<ResourceChange>, Failure> {
        let versions = &self.history.index.versions;
        let same_files = versions.iter().rfind(|version| version.digest == target.digest);
        let Some(earlier) = target.restores.or(same_files.map(|version| version.number)) else { return Ok(Vec::new()) };
        let later = versions.iter().filter(|version| version.number > earlier);
        if later.clone().all(|version| version.irreversible.is_empty()) {
            return Ok(Vec::new());
        }

        let records = self.cluster.opened.nodes().await?;
        let protected: BTreeSet<&NodeName> = records.iter().filter(|it| holds_data(it)).map(|it| &it.name).collect();
        let mut changes = Vec::new();
        for action in self.prepared.actions().iter().filter(|it| matches!(it.verb, Verb::Configure | Verb::Start)) {
            let node = &action.node;
            let marked = later.clone().find_map(|version| Some((version.number, version.irreversible.get(node)?)));
            let Some((number, step)) = marked else { continue };

            let reason = format!("it returns to version {earlier}, but version {number} cannot be reverted: {step}");
            let entry = ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, "version", reason);
            changes.push(if target.restores.is_some() && protected.contains(node) {
                entry.destroying_data_of(node)
            } else {
                entry.on(node).with_risk(Risk::LOSES_DATA)
            });
        }
        Ok(changes)
    }

    /// The versions that were not completed, but have ended access that the plan gives again.
    pub(super) fn undone_revocations(self, record: &ClusterRecord) -> Vec<Version> {
        let index = &self.history.index;
        let gives_back = |number| -> Result<bool, Failure> {
            let later = self.compile(number, record)?;
            let ended = self.engine.returning_access(&self.compile(index.current, record)?, &later, self.prepared);
            let mut given = self.engine.returning_access(&self.cluster.compiled, &later, self.prepared);
            given.retain(|(_, access)| !matches!(access, ReturningAccess::Restriction(_)));
            Ok(given.iter().any(|access| ended.contains(access)))
        };

        let later = index.versions.iter().rev().filter(|it| it.number > index.current);
        later.filter(|version| gives_back(version.number).unwrap_or(true)).cloned().collect()
    }

    /// Why a repair or `scale` must wait for `up` or `rollback`, while the latest version is not applied.
    pub(crate) async fn hazard(self, sizes: &Overrides) -> Result<Option<EngineError>, Failure> {
        let index = &self.history.index;
        let records = self.cluster.opened.nodes().await?;
        let policy = self.engine.policy();
        let scaled: BTreeSet<&GroupName> = sizes.scaled.keys().chain(sizes.chosen.keys()).collect();
        let mut causes = Vec::new();
        let mut new_machines = BTreeSet::new();
        let mut ahead = BTreeSet::new();
        for action in self.prepared.actions().iter().filter(|action| !action.extra && action.verb != Verb::Keep) {
            let node = &action.node;
            if matches!(action.verb, Verb::Create | Verb::Replace) {
                new_machines.insert(node.clone());
            }

            let is_ahead =
                records.iter().any(|record| record.name == *node && index.version_of(record) > index.current);
            ahead.extend(is_ahead.then(|| node.clone()));
            // A killed run may have begun a change that the node's record does not show.
            let is_irreversible =
                index.nodes.get(node).is_some_and(|it| it.is_irreversible && (is_ahead || it.next.is_some()));
            match action.verb {
                Verb::Remove if !scaled.contains(&action.group) => causes.push(format!("{node} would be removed")),
                Verb::Replace if is_ahead && action.machine.is_some() && !policy.replace.contains(node) => {
                    causes.push(format!("{node} would be replaced"));
                }
                Verb::Configure | Verb::Start if is_irreversible => causes.push(format!("{node} could lose data")),
                _ => {}
            }
        }

        for (access, nodes) in self.returning_access().await? {
            // The agents of existing machines withhold ended access themselves, and restrictions are reverted.
            let nodes = match access {
                ReturningAccess::Account(_) => &nodes & &new_machines,
                // Agents do not know the formats of all such files.
                ReturningAccess::Rights(_) => &nodes & &(&new_machines | &ahead),
                ReturningAccess::Certificate(_) => nodes,
                ReturningAccess::Restriction(_) => continue,
            };
            causes.extend((!nodes.is_empty()).then(|| format!("on {}, {access}", folded(&nodes))));
        }

        let latest = index.latest_number();
        let current = index.current;
        Ok((!causes.is_empty()).then(|| EngineError::NodesRefuse {
            message: format!("version {latest} was not completed, and with version {current}: {}", causes.join("; ")),
            hint: format!(
                "first apply a corrected file with `muster up`, or review `muster rollback {current} --dry-run`"
            ),
        }))
    }

    /// Versions after the current one count too: their rollouts have stopped, but the access has ended.
    async fn returning_access(self) -> Result<BTreeMap<ReturningAccess, BTreeSet<NodeName>>, Failure> {
        let ClusterFile { compiled, opened } = self.cluster;
        let index = &self.history.index;
        let mut found: BTreeMap<ReturningAccess, BTreeSet<NodeName>> = BTreeMap::new();
        let Some(record) = opened.store.cluster(&opened.name).await? else { return Ok(found) };

        let numbers = index.versions.iter().map(|version| version.number);
        for number in numbers.filter(|number| *number >= index.current && Some(*number) != compiled.version) {
            let later = self.compile(number, &record)?;
            for (node, access) in self.engine.returning_access(compiled, &later, self.prepared) {
                found.entry(access).or_default().insert(node);
            }
        }
        Ok(found)
    }

    fn compile(self, number: u64, record: &ClusterRecord) -> Result<Compiled, Failure> {
        let mut compiled = self.history.compile(number, record, self.context)?;
        compiled.give_secrets(self.cluster.compiled.given_secrets().clone());
        self.context.set_commands(&mut compiled, None)?;
        Ok(compiled)
    }
}

fn folded(nodes: &BTreeSet<NodeName>) -> String {
    fold_names(nodes.iter().map(NodeName::as_str))
}
