//! Asks the nodes of a backup whether a controller still runs their cluster, before anything is restored.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use muster_api::LOAD;
use muster_app::error::Failure;
use muster_engine::LinkError;
use muster_engine::TransportLinks;
use muster_pki::Authority;
use muster_store::{ClusterRecord, Store as _};
use muster_types::Phase;

use super::Backup;
use crate::agents::on_each;
use crate::context::Context;

/// A controller asks each node every 15 seconds, and later if others do not answer.
const SILENCE_MAX: Duration = Duration::from_secs(40);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(2);
const NODES_ASKED: usize = 8;

impl Backup {
    pub(super) async fn confirm_takeover(&self, clusters: &[ClusterRecord], context: &Context) -> Result<(), Failure> {
        if context.yes {
            return Ok(());
        }
        // Providers write their caches into the temporary folder.
        let mut saved = Context { documents: self.documents()?, ..context.clone() };
        saved.paths.state = self.folder.path().join("state");
        let answers = join_all(clusters.iter().map(|record| self.has_controller(record, &saved))).await;

        // If not even the provider opens, nothing is taken over, which the restore reports.
        let running = clusters.iter().zip(answers).filter(|(_, answer)| matches!(answer, Ok(true)));
        let names = running.map(|(record, _)| record.name.as_str()).collect::<Vec<_>>().join(", ");
        if names.is_empty() {
            return Ok(());
        }
        let hint = "`muster state verify` checks a backup without touching a node";
        context.reporter.problem(&format!("a controller may still be running {names}"), hint);
        let is_agreed = context
            .confirm("Take the nodes over? That controller and its operators can then no longer change them.")?;
        is_agreed.then_some(()).ok_or_else(|| Failure::declined("nothing was restored", ""))
    }

    /// One that has just ended does not count, so this waits for its next request.
    async fn has_controller(&self, record: &ClusterRecord, saved: &Context) -> Result<bool, Failure> {
        let Some(authority) = Authority::open(&saved.pki(&record.name), &record.name)? else { return Ok(false) };
        let providers = saved.providers_of(record).await?;
        let links = TransportLinks::new(Arc::new(authority), providers.dialer(), None)?;
        let mut nodes = self.store.nodes(&record.name).await?;
        nodes.sort_by_key(|node| node.phase != Phase::Ready);
        nodes.truncate(NODES_ASKED);

        let (begun, mut has_told) = (Instant::now(), false);
        loop {
            let waited = begun.elapsed();
            let answers = on_each(&links, &nodes, |_, link| async move {
                Ok(tokio::time::timeout(ANSWER_TIMEOUT, link.ask(&LOAD, &())).await.ok())
            });
            let answers: Vec<_> = answers.await.into_iter().filter_map(|(_, answer)| answer.ok()?).collect();
            let cannot_tell = answers.iter().any(|answer| answer.as_ref().is_err_and(LinkError::is_other_protocol));
            let replies: Vec<_> = answers.into_iter().flatten().collect();
            if replies.is_empty() {
                // Machines in a cloud are taken over by their tags, also if they are stopped or cannot be reached.
                let is_in_cloud = providers.each().any(|provider| provider.capabilities().cloud_resources.is_some());
                let had_controller = Authority::exists(&saved.documents.at("controller/pki"))?;
                return Ok((is_in_cloud || cannot_tell) && had_controller && !nodes.is_empty());
            }
            let ages = replies.iter().filter_map(|reply| reply.controller_age_ms);
            match ages.min().map(Duration::from_millis).filter(|age| *age < SILENCE_MAX) {
                None => return Ok(false),
                Some(age) if age < waited => return Ok(true),
                Some(_) if std::mem::replace(&mut has_told, true) => {}
                Some(_) => {
                    saved
                        .reporter
                        .notice(&format!("{}: waiting to see whether its controller still runs", record.name));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
