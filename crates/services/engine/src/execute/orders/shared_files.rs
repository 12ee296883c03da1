//! Tells the nodes which files on shared file systems are released, and which keys stay.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{Kept, SETTLE_SHARED, SharedRequest};
use muster_types::NodeName;

use crate::EngineError;
use crate::agents::link::Agents;
use crate::execute::orders::{Execution, Round, Stage};
use crate::inspect::facts::{agents, ask_agents};
use crate::inspect::observe::observe;
use crate::planning::orders::SharedOrders;
use crate::resources::configuration::shared::may_want;
use crate::stored::{self, Applied};

impl SharedOrders {
    pub(super) async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        if stage != Stage::AfterNodes || !matches!(execution.orders.round, Round::Only | Round::Last(_)) {
            return Ok(());
        }
        let context = execution.context;
        let mut released = self.released.clone();
        let agents = if self.unasked.is_empty() {
            agents(context.config, execution.reports.observation)
        } else {
            Box::pin(self.ask_again(execution, &mut released)).await?
        };
        let nodes: BTreeSet<&NodeName> = released.keys().chain(self.keys.keys()).collect();
        // In the second pass, the hosts that came before a file's first writer see that it is undone.
        for node in nodes.into_iter().chain(released.keys()) {
            let Some(link) = agents.get(node) else { continue };
            let request = SharedRequest {
                generation: context.hold.check()?,
                released: released.get(node).cloned().unwrap_or_default(),
                keys: self.keys.get(node).cloned().unwrap_or_default(),
            };
            if let Err(error) = link.ask(&SETTLE_SHARED, &request).await {
                let message = format!("its shared files are not as planned: {error}; run `muster up` again");
                context.emitter.warn(Some(node), message).await;
            }
        }
        Ok(())
    }

    /// Returns the agents that run now, and leaves in `released` what the answers of the unasked nodes allow.
    async fn ask_again(
        &self,
        execution: &Execution<'_>,
        released: &mut BTreeMap<NodeName, BTreeSet<String>>,
    ) -> Result<Agents, EngineError> {
        let context = execution.context;
        let observation = observe(context.config, execution.run.desired_state.cluster()).await?;
        let mut unasked = agents(context.config, &observation);
        unasked.retain(|node, _| self.unasked.contains(node));
        let replies = ask_agents(context.config, &unasked).await;
        let has_item = |node: &NodeName, item: &str, path: &str| match observation
            .records
            .get(node)
            .map_or(Applied::Nothing, stored::applied)
        {
            Applied::Nothing => false,
            Applied::Unreadable => true,
            Applied::Known(document) => may_want(&document.steps, item, path),
        };

        for node in &self.unasked {
            let planned = self.released.get(node).cloned().unwrap_or_default();
            // A node that has failed goes on with its last document.
            let Some(Ok(status)) = replies.get(node) else {
                for items in released.values_mut() {
                    items.retain(|item| !planned.contains(item));
                }
                continue;
            };
            let kept = status.kept();
            let listed: BTreeSet<&String> = kept.iter().map(|kept| &kept.item).collect();
            for item in planned.iter().filter(|item| !listed.contains(item)) {
                let is_wanted = has_item(node, item, &self.paths[item]);
                for (_, items) in released.iter_mut().filter(|(other, _)| is_wanted || *other == node) {
                    items.remove(item);
                }
            }

            let unwanted = kept.iter().filter(|kept| !planned.contains(&kept.item)).find(|kept| {
                let is_wanted = |path: &String| observation.records.keys().any(|node| has_item(node, &kept.item, path));
                kept.shared_file.as_ref().is_some_and(|path| !is_wanted(path))
            });
            if let Some(Kept { item, .. }) = unwanted {
                let message = format!(
                    "it keeps {item} on a shared file system, which the plan could not know; run `muster up` again to \
                     undo what no node wants there"
                );
                context.emitter.warn(Some(node), message).await;
            }
        }
        released.retain(|_, items| !items.is_empty());
        Ok(agents(context.config, &observation))
    }
}
