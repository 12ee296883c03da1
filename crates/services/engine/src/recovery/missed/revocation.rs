//! Asks a node that has missed a run for its state, and sends it the revocations.

use muster_api::{OwnerLogin, RevokeRequest, StatusReply, TrialOrder};
use muster_cloudinit::Withheld;
use muster_doc::Tree;
use muster_store::NodeRecord;
use muster_types::Redacted;

use super::Missed;
use crate::compile::Compiled;
use crate::run::revocation::{login_to, login_to_keep, send};
use crate::run::trial_agent::TrialAgent;
use crate::{Engine, EngineError, stored};

impl Engine {
    /// `None` if its agent does not answer. Needs no lease.
    pub async fn agent_status(&self, record: &NodeRecord) -> Option<StatusReply> {
        let link = self.config.links.node(&record.name, *record.addresses.first()?);
        tokio::time::timeout(self.config.limits.ask, link.status()).await.ok()?.ok()
    }

    /// The same with the node's drift while revocations are due, since only that shows what a revert has left.
    pub async fn status_for(&self, record: &NodeRecord, missed: &Missed) -> Option<StatusReply> {
        let status = self.agent_status(record).await?;
        if missed.losing.is_none() || missed.is_revoked && missed.is_confirmed_by(&status) {
            return Some(status);
        }
        let link = self.config.links.node(&record.name, *record.addresses.first()?);
        let examined = tokio::time::timeout(self.config.limits.list, link.look()).await;
        Some(examined.ok().and_then(Result::ok).unwrap_or(status))
    }

    /// Logs in to the node's host, if it has one.
    pub async fn owner_login(&self, record: &NodeRecord, file: Option<&Compiled>) -> OwnerLogin {
        login_to(&self.config, record, entry_of(record, file).as_ref()).await
    }

    /// Returns why some access has not ended.
    pub async fn revoke(
        &self,
        record: &NodeRecord,
        missed: &Missed,
        login: OwnerLogin,
    ) -> Result<Vec<String>, EngineError> {
        let generation = self.hold(&record.cluster).await?.check()?;
        let document = Redacted::new(missed.document.expose().clone());
        let request = RevokeRequest { generation, document, hash: missed.hash.clone(), login };
        let drifted = self.status_for(record, missed).await.map(|status| status.drifted).unwrap_or_default();
        let problems = send(&self.config, record, &request).await;
        let gets_document = missed.approval.as_ref().is_some_and(|approval| approval.is_last);
        // The steps also give replacements, which a run without a rollout does only if it succeeds.
        let is_unfinished = !gets_document && (missed.has_rollout || record.trial.is_some());
        let runs_steps = missed.is_reverted || missed.is_excluded || is_unfinished;
        let Some(&address) = record.addresses.first().filter(|_| runs_steps && needs_steps(record, missed, &drifted))
        else {
            return Ok(problems);
        };

        let agent = TrialAgent { config: &self.config, generation, node: &record.name, address };
        Ok(match agent.order(TrialOrder::Restrict).await {
            // The steps have deleted the agent's note that these revocations are complete.
            Ok(_) => send(&self.config, record, &request).await,
            Err(error) if problems.is_empty() => vec![error.to_string()],
            Err(_) => problems,
        })
    }
}

/// Whether files of rights have to change, or replacements have to be given.
fn needs_steps(record: &NodeRecord, missed: &Missed, drifted: &[String]) -> bool {
    let Some(recorded) = &record.document else { return false };
    // Without the documents, any of that may be needed.
    let Some((old, new)) = stored::read(recorded).zip(stored::read(&missed.document)) else { return true };
    // After an unfinished run or a revert, such files may have entries that the record does not show.
    let is_uncertain = record.trial.is_some() || missed.possible.len() > 1;
    let mut uncertain = old.steps.clone();
    uncertain.retain(|step| is_uncertain || drifted.iter().any(|id| id == step.id.as_str()));
    Withheld::between(&old.steps, &new.steps, new.prunes).needs_steps()
        || Withheld::between(&uncertain, &[], true).needs_steps()
}

pub(crate) fn entry_of(record: &NodeRecord, file: Option<&Compiled>) -> Option<Tree> {
    file?.hosts().into_iter().find(|host| host.node.as_ref() == Some(&record.name))?.machine.settings
}

impl Engine {
    /// The owner's log-in, with all keys that it may be using.
    pub async fn login_to_keep(&self, record: &NodeRecord, file: Option<&Compiled>) -> OwnerLogin {
        login_to_keep(&self.config, record, entry_of(record, file).as_ref()).await
    }
}
