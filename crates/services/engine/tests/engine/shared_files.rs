//! Tests the removal of files on a shared file system from nodes that the plan could not ask.

use std::collections::{BTreeMap, BTreeSet};

use muster_engine::compile::{DesiredNode, Hook, HookKind, Members, RenderFault, Rendered};
use muster_engine::{DesiredState, Exit};
use muster_provider::MachineState;
use muster_types::{ClusterName, GroupName, NodeName};
use tokio_util::sync::CancellationToken;

use crate::support::{TestDesiredState, TestGroup, World, name};

/// Two nodes that mount `/share`.
struct WithShare {
    nodes: TestDesiredState,
    /// The nodes that have `/share/a`.
    writers: &'static [&'static str],
}

impl DesiredState for WithShare {
    fn cluster(&self) -> &ClusterName {
        self.nodes.cluster()
    }

    fn file(&self) -> &'static str {
        "cluster.yaml"
    }

    fn settings(&self, _: &str) -> Option<String> {
        None
    }

    fn desired(
        &self,
        existing: &BTreeMap<GroupName, BTreeSet<NodeName>>,
        scaled: &BTreeMap<GroupName, u32>,
    ) -> Vec<DesiredNode> {
        self.nodes.desired(existing, scaled)
    }

    fn hooks(&self, _: &NodeName, _: HookKind, _: &Members) -> Result<Vec<Hook>, RenderFault> {
        Ok(Vec::new())
    }

    fn render(&self, node: &NodeName, members: &Members) -> Result<Rendered, RenderFault> {
        let files = if self.writers.contains(&node.as_str()) { "{path: /share/a, content: a}" } else { "" };
        let document =
            format!("muster: {{prune: true}}\nmounts: [['server:/share', /share, nfs]]\nwrite_files: [{files}]\n");
        let document = muster_cloudinit::Document::parse(&document).unwrap();
        Ok(Rendered { document, ..self.nodes.render(node, members)? })
    }
}

/// Stops both machines if they exist, and runs `up`. Returns whether the plan has listed the removal of the shared file, and
/// what the nodes keep afterwards.
async fn up_while_stopped(world: &World, writers: &'static [&'static str]) -> (bool, Vec<String>) {
    for machine in world.cloud.machines() {
        world.cloud.crash(&machine.id, MachineState::Stopped, "power failure");
    }
    let wanted = WithShare { nodes: TestDesiredState::new(vec![TestGroup::new("web", 2)]), writers };
    let process = world.process();
    process.engine.lease(wanted.cluster()).await.unwrap();
    let prepared = process.engine.plan(&wanted).await.unwrap();
    let is_listed = prepared.plan().changes().iter().any(|change| change.reason.contains("a shared file system"));

    let outcome = process.engine.up(&wanted, prepared, CancellationToken::new()).await.unwrap();
    assert_eq!(outcome.exit, Exit::Done, "{outcome:?}");
    let (kept, _) = process.engine.kept(wanted.cluster(), &[name("web-1"), name("web-2")].into()).await.unwrap();
    (is_listed, kept.into_iter().map(|kept| kept.item).collect())
}

#[tokio::test]
async fn a_shared_file_is_removed_by_the_run_that_starts_its_nodes() {
    let world = World::new();
    up_while_stopped(&world, &["web-1", "web-2"]).await;
    assert_eq!(up_while_stopped(&world, &[]).await, (true, Vec::new()));
}

#[tokio::test]
async fn a_shared_file_stays_while_another_node_wants_it() {
    let world = World::new();
    up_while_stopped(&world, &["web-1", "web-2"]).await;
    assert_eq!(up_while_stopped(&world, &["web-2"]).await, (false, vec!["file:/share/a".to_owned()]));
}
