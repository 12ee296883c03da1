//! Takes back what a version has done to ports, if its rollout has stopped.

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::Engine;
use muster_provider::Publication;

use crate::context::Context;
use crate::file::saved_files;
use crate::open::ClusterFile;
use crate::resources::resource::{Execution, Orders, Stage};
use crate::versions::History;

pub(super) struct Revert<'a> {
    /// The published ports before the run.
    pub(super) old: Vec<Publication>,
    pub(super) cluster: &'a ClusterFile,
    pub(super) context: &'a Context,
}

#[async_trait]
impl Orders for Revert<'_> {
    /// Only warns of problems, since the failure of the rollout matters more.
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        if stage != Stage::AfterNodes || !execution.has_stopped {
            return Ok(());
        }
        let warnings = match execution.token.run_until_cancelled(Box::pin(self.revert(execution.engine))).await {
            Some(Ok(warnings)) => warnings,
            Some(Err(failure)) => vec![format!("the ports are not restored: {}", failure.message())],
            None => Vec::new(),
        };
        for warning in warnings {
            self.context.reporter.problem(&warning, "run `muster up` with a corrected file, or `muster rollback`");
        }
        Ok(())
    }
}

impl Revert<'_> {
    async fn revert(&self, engine: &Engine) -> Result<Vec<String>, Failure> {
        let ClusterFile { compiled, opened } = self.cluster;
        let Some(record) = opened.store.cluster(&opened.name).await? else { return Ok(Vec::new()) };
        let current = saved_files::compile(&record, self.context)?;

        // A node that keeps the edit needs its rules.
        let index = History::read(&record, self.context)?.index;
        let mut nodes = opened.nodes().await?;
        nodes.retain(|node| index.version_of(node) <= index.current);
        #[expect(clippy::disallowed_methods, reason = "only `execute` carries out orders")]
        let mut warnings = engine.revert_ports(&current, compiled, &nodes).await?;

        for Publication { port, anyone, .. } in current.publications() {
            if !anyone && self.old.iter().any(|old| old.port == port && old.anyone) {
                warnings
                    .push(format!("port {port} stays closed to other users, since the edit has ended their access"));
            }
        }
        Ok(warnings)
    }
}
