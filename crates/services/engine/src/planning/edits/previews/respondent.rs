//! Asks a machine how it compares with a document, and for its files. Changes nothing.
//!
//! Its agent answers. On an existing host whose agent cannot, the program itself answers with the same code.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_api::host_preview::{HostReply, HostRequest};
use muster_api::{FoundFile, OBSERVE, ObserveRequest, Observed};
use muster_cloudinit::Document;
use muster_doc::Tree;
use muster_provider::{ExistingHosts, UNREACHABLE_TAG};
use muster_types::Redacted;

use crate::agents::link::AgentLink;
use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::inspect::foreign_data::host_of;
use crate::planning::prepared::Prepared;

/// The contents of so many files fit into one reply of the program.
const FILES_PER_CALL: usize = 16;
const INCOMPLETE: &str = "its answer is incomplete";

/// What answers for the machine that a node will have.
pub(crate) enum Respondent<'a> {
    Agent(Arc<dyn AgentLink>),
    Program(Program<'a>),
    /// The machine does not exist yet, so it has nothing of the document.
    NewMachine,
    /// It answers only after its upgrade, and the machine is no existing host.
    OlderAgent,
    Nobody,
}

/// Runs the program on an existing host. Each call costs a log-in.
#[derive(Clone, Copy)]
pub(crate) struct Program<'a> {
    hosts: &'a dyn ExistingHosts,
    host: &'a Tree,
}

impl<'a> Respondent<'a> {
    pub(crate) fn of(config: &'a EngineConfig, prepared: &Prepared, node: &'a DesiredNode, is_new: bool) -> Self {
        let machine = prepared.observation.machine(&node.name).filter(|_| !is_new);
        let status = prepared.replies.get(&node.name).and_then(|reply| reply.as_ref().ok()).filter(|_| !is_new);
        if status.is_some_and(muster_api::StatusReply::speaks_protocol)
            && let Some(address) = machine.and_then(|machine| machine.addresses.first())
        {
            return Self::Agent(config.links.node(&node.name, *address));
        }

        match config.providers.existing_hosts().zip(host_of(node)) {
            _ if machine.is_some_and(|machine| machine.tags.contains_key(UNREACHABLE_TAG)) => Self::Nobody,
            Some((hosts, host)) => Self::Program(Program { hosts, host }),
            None if is_new => Self::NewMachine,
            None if status.is_some() => Self::OlderAgent,
            None => Self::Nobody,
        }
    }

    /// One result for each document. It has no steps if the machine is new, or awaits the upgrade of its agent.
    pub(crate) async fn observe(
        &self,
        config: &EngineConfig,
        documents: &[Document],
        manifests: &BTreeMap<String, String>,
    ) -> Result<Vec<Observed>, String> {
        let requests = documents.iter().map(|document| observation(document, manifests)).collect();
        let tests: Duration = documents.iter().map(Document::time_for_tests).sum();
        self.ask(requests, config.limits.list + tests).await
    }

    /// Those of these files that exist.
    pub(crate) async fn read_files(
        &self,
        config: &EngineConfig,
        paths: &[&str],
    ) -> Result<BTreeMap<String, FoundFile>, String> {
        // One file in each request stays below the limit for the size of an agent's answer.
        let request = |path: &&str| ObserveRequest { paths: vec![(*path).to_owned()], ..ObserveRequest::default() };
        let mut files = BTreeMap::new();
        for paths in paths.chunks(FILES_PER_CALL) {
            let replies = self.ask(paths.iter().map(request).collect(), config.limits.list).await?;
            for (path, mut reply) in paths.iter().zip(replies) {
                files.extend(reply.files.pop().flatten().map(|file| ((*path).to_owned(), file)));
            }
        }
        Ok(files)
    }

    async fn ask(&self, requests: Vec<ObserveRequest>, limit: Duration) -> Result<Vec<Observed>, String> {
        match self {
            _ if requests.is_empty() => Ok(Vec::new()),
            Self::Agent(link) => {
                let mut replies = Vec::new();
                for request in &requests {
                    let reply = tokio::time::timeout(limit, link.ask(&OBSERVE, request)).await;
                    replies.push(reply.map_err(|_| "no answer in time")?.map_err(|error| error.to_string())?);
                }
                Ok(replies)
            }
            Self::Program(program) => {
                Ok(program.ask(&HostRequest { preview: None, observations: requests }, limit).await?.observations)
            }
            Self::NewMachine | Self::OlderAgent => Ok(vec![Observed::default(); requests.len()]),
            Self::Nobody => Err("the agent does not answer".to_owned()),
        }
    }
}

impl Program<'_> {
    /// `limit` is for the answer; the transfer of the program has its own.
    pub(super) async fn ask(self, request: &HostRequest, limit: Duration) -> Result<HostReply, String> {
        let body = serde_json::to_vec(request).map_err(|error| error.to_string())?;
        let reply = self.hosts.ask_program(self.host, body, limit).await.map_err(|error| error.message)?;
        // The error could quote a private file.
        let reply: HostReply = serde_json::from_slice(&reply).map_err(|_| "its answer cannot be parsed")?;
        if reply.observations.len() == request.observations.len() { Ok(reply) } else { Err(INCOMPLETE.to_owned()) }
    }
}

pub(super) fn observation(document: &Document, manifests: &BTreeMap<String, String>) -> ObserveRequest {
    let document = Some(Redacted::new(document.text().to_owned()));
    ObserveRequest { document, paths: Vec::new(), manifests: manifests.clone() }
}
