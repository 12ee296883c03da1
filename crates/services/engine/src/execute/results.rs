//! Collects the results of a run, turns them into its outcome, and logs its end.

use std::collections::BTreeMap;
use std::time::Instant;

use muster_api::EventBody;
use muster_plan::Verb;
use muster_stdx::chain;
use muster_types::NodeName;

use crate::EngineError;
use crate::engine::events::Emitter;
use crate::run::outcome::{Exit, NodeOutcome, Outcome, exit_of};

/// Emits the last event of a run, and writes its log.
pub(crate) async fn emit_end(emitter: &Emitter, result: Result<&Outcome, &EngineError>, begun: Instant) {
    let (exit, ready, total) = match result {
        Ok(outcome) => (outcome.exit.code(), outcome.ready(), outcome.total()),
        Err(error) => {
            let (message, hint) = (chain(error), error.hint());
            emitter.emit(EventBody::Failed { node: None, step: None, message, log: Vec::new(), hint }).await;
            (error.exit_code(), 0, 0)
        }
    };
    let duration_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    emitter.emit(EventBody::RunFinished { exit, ready, total, duration_ms }).await;
    emitter.flush().await;
}

/// The collected results of a run.
#[derive(Default)]
pub(crate) struct Parts {
    pub(crate) nodes: Vec<NodeOutcome>,
    pub(crate) removed: Vec<NodeName>,
    pub(crate) leftovers: Vec<String>,
    pub(crate) interrupted: bool,
    pub(crate) has_moved: bool,
}

impl Parts {
    /// Merges the results of a second pass: nodes that it did not change keep their result from the first one.
    pub(crate) fn followed_by(self, more: Self) -> Self {
        let mut first: BTreeMap<NodeName, NodeOutcome> =
            self.nodes.into_iter().map(|node| (node.name.clone(), node)).collect();
        let nodes = more.nodes.into_iter().map(|node| {
            let before = first.remove(&node.name).filter(|_| node.verb == Verb::Keep);
            before.unwrap_or(node)
        });
        let mut leftovers = self.leftovers;
        leftovers.extend(more.leftovers);
        Self {
            nodes: nodes.collect(),
            removed: self.removed.into_iter().chain(more.removed).collect(),
            leftovers,
            interrupted: more.interrupted,
            has_moved: false,
        }
    }

    pub(crate) fn into_outcome(
        mut self,
        cluster: &muster_types::ClusterName,
        emitter: &Emitter,
        begun: Instant,
    ) -> Outcome {
        for node in &mut self.nodes {
            let texts = node.step.iter_mut().chain([&mut node.reason, &mut node.hint]).chain(&mut node.log);
            texts.for_each(|text| emitter.redactor.clean(text));
        }
        self.leftovers.iter_mut().for_each(|text| emitter.redactor.clean(text));
        let exit = if self.interrupted {
            Exit::Interrupted
        } else {
            exit_of(&self.nodes, self.removed.len(), self.leftovers.len())
        };
        Outcome {
            cluster: cluster.clone(),
            run: emitter.run().clone(),
            nodes: self.nodes,
            removed: self.removed,
            untouched: 0,
            leftovers: self.leftovers,
            warnings: emitter.warnings(),
            rollout: None,
            exit,
            took: begun.elapsed(),
        }
    }
}
