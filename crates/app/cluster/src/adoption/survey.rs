//! Reads from the hosts of a cluster file which nodes they are, and what their agents have stored.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cloudinit::Document;
use muster_cloudinit::migrations::convert;
use muster_engine::compile::{Compiled, ListedHost};
use muster_engine::{CLUSTER_TAG, stored};
use muster_provider::{ClaimedHosts, HostClaim, ProviderError};
use muster_store::StoredText;
use muster_types::NodeName;
use serde::Deserialize;
use serde::de::DeserializeOwned;

// Files in the agent's folder. Their formats are released.
pub(super) const BOOTSTRAP: &str = "bootstrap.json";
pub(super) const IDENTITY: &str = "identity.json";
pub(super) const GOSSIP: &str = "gossip.json";
pub(super) const CATALOG: &str = "services/catalog";
pub(super) const SERVICE_SECRETS: &str = "services/secrets.json";
pub(super) const TUNNEL: &str = "vpn/config.json";
const JOURNAL: &str = "apply/journal";

#[derive(Default)]
pub(super) struct Survey {
    /// The hosts that a cluster of this name has claimed.
    pub(super) claimed: Vec<Host>,
    pub(super) unreachable: Vec<ProviderError>,
}

pub(super) struct Host {
    pub(super) listed: ListedHost,
    pub(super) claim: HostClaim,
}

/// The first line of a journal.
#[derive(Deserialize)]
struct JournalHead {
    document: StoredText,
}

impl Survey {
    pub(super) async fn take(compiled: &Compiled, hosts: &dyn ClaimedHosts) -> Self {
        let listed = compiled.hosts();
        let files = [BOOTSTRAP, IDENTITY, TUNNEL, GOSSIP, CATALOG, SERVICE_SECRETS, JOURNAL];
        let claims = join_all(listed.iter().map(|host| hosts.inspect(&host.machine, &files))).await;
        let mut survey = Self::default();
        for (listed, claim) in listed.into_iter().zip(claims) {
            match claim {
                Ok(claim) => survey.claimed.extend(claim.map(|claim| Host { listed, claim })),
                Err(error) => survey.unreachable.push(error),
            }
        }
        survey
    }

    /// The configuration that each node has applied last.
    pub(super) fn applied(&self) -> Result<BTreeMap<NodeName, Document>, Failure> {
        let mut applied = BTreeMap::new();
        for host in &self.claimed {
            let document = host.json::<JournalHead>(JOURNAL)?.map(|head| head.document);
            // The agent may not have converted its journal yet.
            let document = document.map(|text| convert(text.expose()).map_or(text, |it| StoredText::new(it.document)));
            if let Some((node, text)) = host.claim.node.clone().zip(document.filter(|it| !it.expose().is_empty())) {
                // It may be the only place that has a secret.
                applied.insert(node, stored::read(&text).ok_or_else(|| host.damaged(JOURNAL))?.clone());
            }
        }
        Ok(applied)
    }

    /// A host that is left out keeps its previous owner, and may be the only one that has a secret.
    pub(super) fn require_reachable(&self) -> Result<(), Failure> {
        let Some(error) = self.unreachable.first() else { return Ok(()) };
        let hint = format!("{}; if the host no longer exists, remove it from the file", error.hint);
        Err(Failure::new(format!("a takeover needs all hosts: {}", error.message), hint, ExitStatus::UNREACHABLE))
    }

    /// A host that was offline when its node moved still claims to be that node.
    pub(super) fn require_distinct(&self) -> Result<(), Failure> {
        let mut places = BTreeMap::new();
        for Host { listed, claim } in &self.claimed {
            if let Some(node) = &claim.node
                && let Some(other) = places.insert(node, &listed.place)
            {
                let message = format!("both {other} and {} claim to be {node}", listed.place);
                return Err(Failure::new(message, "remove the outdated one from the file", ExitStatus::FAILED));
            }
        }
        Ok(())
    }
}

impl Host {
    /// `None` for a spare.
    pub(super) fn owner_tag(&self) -> Option<&String> {
        self.claim.tags.get(CLUSTER_TAG)
    }

    pub(super) fn json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failure> {
        let parsed = self.claim.files.get(path).map(|text| serde_json::from_str(text.expose()));
        parsed.transpose().map_err(|_| self.damaged(path))
    }

    pub(super) fn damaged(&self, path: &str) -> Failure {
        let message = format!("/var/lib/muster/{path} on {} is damaged", self.listed.place);
        Failure::new(message, "move that file away, or remove the host from the cluster file", ExitStatus::FAILED)
    }
}
