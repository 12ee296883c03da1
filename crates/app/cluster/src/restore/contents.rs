//! Says what a backup contains, and checks that all of it can be read. Needs neither the state nor a node.

use std::collections::BTreeSet;
use std::path::Path;

use muster_app::document::{Document, VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::certificates::NodeCertificates;
use muster_pki::named::Authorities;
use muster_pki::{Authority, Secrets};
use muster_queue_sql::QUEUE;
use muster_server::Operators;
use muster_sql::{Connection, Key, Schema};
use muster_store::{ClusterRecord, Documents, Store as _, StoreError, Write};
use muster_store_sql::RECORDS;
use muster_types::{ClusterName, NodeName, OneLine, fold};
use schemars::JsonSchema;
use serde::Serialize;

use super::{Backup, EVENTS_MAX, document_name};
use crate::context::Context;
use crate::state::backup_log;

/// What a backup contains.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BackupContents {
    pub version: Version,
    pub clusters: Vec<SavedCluster>,
    /// The named CAs.
    pub authorities: Vec<String>,
    /// Each with its role: `ada (admin)`.
    pub operators: Vec<String>,
    /// Whether it contains tasks or schedules.
    pub has_queue: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct SavedCluster {
    pub name: ClusterName,
    pub nodes: Vec<NodeName>,
    /// The named CAs that its nodes use.
    pub authorities: BTreeSet<String>,
    /// Present if the state of this machine shows that its keys were replaced after the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_former_keys: bool,
}

impl Document for BackupContents {}

pub async fn verify(
    name: &str,
    file: std::fs::File,
    key: Option<&Key>,
    context: &Context,
) -> Result<BackupContents, Failure> {
    let backup = Backup::open(name, Ok(file), key, context)?;
    let reading = async {
        let (clusters, documents) = (backup.store.clusters().await?, backup.documents()?);
        check_pages(&backup.path, &RECORDS)?;
        let queue = backup.folder.path().join("queue");
        if muster_store_sql::extract_queue(&backup.path, &queue)? {
            check_pages(&queue, &QUEUE)?;
        }
        let mut replaced = BTreeSet::new();
        for ClusterRecord { name, .. } in &clusters {
            let pki = documents.cluster(name).at("pki");
            let authority =
                Authority::open(&pki, name)?.ok_or_else(|| anyhow::anyhow!("it lacks the keys of cluster {name}"))?;
            replaced.extend(backup_log::keys::is_replaced(&authority, context).then_some(name));
            Secrets::read(&pki)?;
            backup.store.open_intents(name).await?;
            backup.store.events(name, EVENTS_MAX).await?;
        }
        Authorities::new(&documents).all()?.iter().try_for_each(|ca| ca.records().map(drop))?;

        let mut contents = backup.contents(&clusters).await?;
        for cluster in contents.clusters.iter_mut().filter(|cluster| replaced.contains(&cluster.name)) {
            cluster.has_former_keys = true;
            let message =
                format!("the backup lacks the current keys of cluster {}: they were rotated since", cluster.name);
            context.reporter.problem(&message, "write a new one: `muster state backup`");
        }
        Ok::<_, Failure>(contents)
    };
    reading.await.map_err(|failure| {
        let message = format!("the backup cannot be restored completely: {}", failure.message());
        Failure::new(message, "verify an earlier one, and write a new one", ExitStatus::BAD_FILE)
    })
}

fn check_pages(database: &Path, schema: &Schema) -> Result<(), Failure> {
    let checked = Connection::open(database, schema)?.one("PRAGMA integrity_check(1)", &[]);
    match checked.and_then(|row| row.get::<String>(0)).map_err(StoreError::from)?.as_str() {
        "ok" => Ok(()),
        problem => Err(anyhow::anyhow!("{}", OneLine(problem)).into()),
    }
}

impl Backup {
    /// A copy in memory.
    pub(super) fn documents(&self) -> Result<Documents, StoreError> {
        let writes = self
            .entries
            .iter()
            .filter_map(|it| Some(Write::put(document_name(&it.path, &it.content)?, it.content.clone())));
        let documents = Documents::in_memory();
        documents.commit(writes.collect())?;
        Ok(documents)
    }

    pub(super) async fn contents(&self, chosen: &[ClusterRecord]) -> Result<BackupContents, Failure> {
        let (documents, mut clusters) = (self.documents()?, Vec::new());
        for ClusterRecord { name, .. } in chosen {
            clusters.push(SavedCluster {
                name: name.clone(),
                nodes: self.store.nodes(name).await?.into_iter().map(|node| node.name).collect(),
                authorities: NodeCertificates::new(&documents, name).shared_cas()?,
                has_former_keys: false,
            });
        }

        let operators = Operators::new(documents.at("controller")).all().map_err(crate::state::operators::failed)?;
        Ok(BackupContents {
            version: VERSION,
            clusters,
            authorities: Authorities::new(&documents).names()?,
            operators: operators.iter().map(|operator| format!("{} ({})", operator.name, operator.role)).collect(),
            has_queue: muster_store_sql::has_queue(&self.path)?,
        })
    }
}

impl BackupContents {
    /// Single clusters come with the `named` CAs, or else with those that they use.
    pub(super) fn selected(mut self, is_whole: bool, named: &[String]) -> Self {
        if !is_whole {
            let is_used = |ca: &String| self.clusters.iter().any(|cluster| cluster.authorities.contains(ca));
            self.authorities.retain(|ca| if named.is_empty() { is_used(ca) } else { named.contains(ca) });
            (self.operators, self.has_queue) = (Vec::new(), false);
        }
        self
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> =
            self.clusters.iter().map(|it| format!("  cluster {}: {}", it.name, fold(&it.nodes))).collect();
        for (kind, names) in [("CAs", &self.authorities), ("operators, with their tokens", &self.operators)] {
            lines.extend((!names.is_empty()).then(|| format!("  {kind}: {}", OneLine(&names.join(", ")))));
        }
        lines.extend(self.has_queue.then(|| "  tasks and schedules".to_owned()));
        lines
    }
}
