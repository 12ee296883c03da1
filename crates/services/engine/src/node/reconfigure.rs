//! Reconfigures nodes whose files list other nodes, when those are added, removed or changed.

use muster_types::{NodeName, Phase, Redacted};

use crate::EngineError;
use crate::compile::Rendered;
use crate::config::Drain;
use crate::members::versions::FollowerFailed;
use crate::node::NodeRun;
use crate::node::configure::Reloads;
use crate::node::name_list::some;
use crate::run::fault::{Fault, Stop};
use crate::run::outcome::NodeOutcome;

impl NodeRun<'_> {
    /// The node is ready; it is reconfigured if members change during the run.
    pub(crate) async fn stay(&mut self) -> Result<NodeOutcome, EngineError> {
        self.run.state.end(self.name(), Ok(()));
        self.run.state.follow(self.name());
        self.run.state.settle(self.name());
        let mut followed = self.follow().await;
        loop {
            let fault = match followed {
                Ok(()) => return Ok(self.outcome_as_asked()),
                Err(Stop::Run(error)) => return Err(*error),
                Err(Stop::Node(fault)) => *fault,
            };
            let Some(verb) = self.try_again(&fault).await else {
                self.write_end(Phase::Failed, &fault.reason).await?;
                self.tell_failure(&fault).await;
                self.run.state.end_late(self.name(), &fault.reason);
                return Ok(self.outcome(Phase::Failed, fault));
            };
            followed = match self.attempt(verb).await {
                Ok(()) => {
                    self.be_ready().await?;
                    self.follow().await
                }
                Err(stop) => Err(stop),
            };
        }
    }

    /// Returns when the members will not change any more and the node's configuration is up to date. Each update includes all
    /// changes so far.
    async fn follow(&mut self) -> Result<(), Stop> {
        let run_state = &self.run.state;
        let Some(mut version) = run_state.follows_at(self.name()) else { return Ok(()) };
        while run_state.news(version).await {
            run_state.gather(self.run.config.limits.gather).await;
            let seen;
            let rendered;
            (seen, rendered) = self.render().await?;
            let left_out = rendered.left_out.clone();
            if self.record.document_hash.as_ref() != Some(&rendered.hash) {
                let (turns, group) = (&self.run.turns, &self.action.group);
                let _turn = turns.configuration(group).await;
                if let Some(failed) = turns.failed(group) {
                    let words = format!("not changed: a change has failed on {failed}");
                    self.run.emitter.warn(Some(self.name()), words.clone()).await;
                    run_state.fall_behind(self.name(), &words);
                    return Ok(());
                }
                self.take_in(rendered).await.inspect_err(|_| turns.fail(group, &self.action.node))?;
            }
            version = seen;
            run_state.took_in(self.name(), version, left_out);
        }
        Ok(())
    }

    /// Applies a new configuration, and records it after its checks have passed. After a crash, the next run gets the state
    /// from the agent.
    async fn take_in(&mut self, rendered: Rendered) -> Result<(), Stop> {
        let _slot = self.run.agent_slots.acquire().await;
        self.enter(Phase::Configuring, "").await;
        let link = self.link()?;
        self.applied += 1;
        self.apply(&link, &rendered, Reloads::IfChanged).await?;
        self.record.document = Some(Redacted::new(rendered.document.clone()));
        self.record.document_hash = Some(rendered.hash.clone());
        self.check(&link, &rendered).await?;
        self.record.phase = Phase::Ready;
        self.record.reason = std::mem::take(&mut self.outdated);
        self.save().await?;
        self.enter(Phase::Ready, "").await;
        self.ready_after = self.begun.elapsed();
        Ok(())
    }

    /// Returns when the nodes that it depends on have it in their configuration, if they list it.
    pub(crate) async fn be_taken_in(&mut self) -> Result<(), Stop> {
        let waits_for = self.run.state.not_aware_of(self.name());
        if !waits_for.is_empty() {
            self.enter(Phase::Configuring, &format!("the new configuration of {}", some(&waits_for))).await;
        }
        self.run.state.taken_in(self.name()).await.map_err(|FollowerFailed { follower, reason }| {
            let hint = put_right(&follower);
            Fault::new(format!("{follower} could not be reconfigured for it: {reason}"), hint).into()
        })
    }

    /// Removes the node from the configuration of the others, and returns when that is done.
    pub(crate) async fn be_left_out(&mut self) -> Result<(), Stop> {
        let returns = self.desired.is_some();
        self.run.state.leave(self.name());
        let Err(FollowerFailed { follower, reason }) = self.run.state.left(self.name(), returns).await else {
            return Ok(());
        };
        let words = format!("{follower} could not be reconfigured for its removal: {reason}");
        if self.run.config.drain == Drain::Skip {
            self.run.emitter.warn(Some(self.name()), words).await;
            return Ok(());
        }
        Err(Fault::new(words, format!("{}; or remove it anyway with `--no-drain`", put_right(&follower))).into())
    }
}

fn put_right(follower: &NodeName) -> String {
    format!("repair {follower}, then run `muster up` again to continue")
}
