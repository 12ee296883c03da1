//! Revokes certificates, rotates and removes CAs, and tells the nodes of all clusters.

use std::collections::BTreeSet;
use std::path::Path;

use muster_api::certificates::KeyType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::resources::certificates::renewal::{clusters_using, problems, update};
use muster_engine::certificates::Occasion;
use muster_pki::named::{NamedCa, Reason, Record};
use muster_types::{ClusterName, NodeName, SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use super::{authorities, in_file, read_bytes, views};

/// How many names a question lists.
const NAMED_MAX: usize = 10;

/// A node that lacks a change of its CA.
#[derive(Debug, Serialize, JsonSchema)]
pub struct OutdatedNode {
    pub cluster: ClusterName,
    /// Null if the cluster could not be opened.
    pub node: Option<NodeName>,
    pub reason: String,
}

/// Revokes all certificates with these names or serial numbers, or in these files, and returns them.
///
/// Repeating it only tells the nodes again.
pub async fn revoke(
    ca: &mut NamedCa,
    wanted: &[String],
    reason: Reason,
    context: &Context,
) -> Result<(Vec<Record>, Vec<OutdatedNode>), Failure> {
    let mut records = Vec::new();
    for wanted in wanted {
        match views::find(ca, wanted) {
            Ok(found) => records.extend(found),
            Err(unknown) => {
                let path = Path::new(wanted);
                let Ok(file) = read_bytes(path, context) else { return Err(unknown) };
                muster_pki::check_encoding(path, &file)?;
                records.push(ca.record_from_file(&file).map_err(|error| in_file(path, error))?);
            }
        }
    }
    let now = Timestamp::now();
    records.retain(|record| record.not_after > now);
    ca.revoke(&records, reason, now)?;
    Ok((records, distribute(ca, &[Occasion::Command], context).await?))
}

pub async fn rotate(
    ca: &mut NamedCa,
    key: Option<KeyType>,
    overlap: SignedDuration,
    context: &Context,
) -> Result<Vec<OutdatedNode>, Failure> {
    let now = Timestamp::now();
    let is_overlap_over = ca.signer(now).id == ca.newest().id;
    warn_of_new_root(ca, context);
    let is_added = ca.rotate(key, overlap, now)?;
    let outdated = distribute(ca, &[Occasion::TrustOnly, Occasion::Command], context).await?;
    if is_added {
        return Ok(outdated);
    }
    let hint = format!("after a theft, `muster ca rotate {} --replace` ends all existing keys", ca.name());
    if is_overlap_over && overlap.is_zero() && outdated.is_empty() {
        let message = "no key was added: the last rotation is not finished, and its key signs already";
        return Err(Failure::new(message, hint, ExitStatus::FAILED));
    }
    context.reporter.notice("No key was added, because the last rotation is not finished.");
    context.reporter.hint(&hint);
    Ok(outdated)
}

/// Gives the CA a new key and retires all others, after a question.
pub async fn replace(ca: &mut NamedCa, key: Option<KeyType>, context: &Context) -> Result<Vec<OutdatedNode>, Failure> {
    agree(&format!("The CA {} gets a new key: {}. Continue?", ca.name(), effect_of_replacement(ca)?), context)?;
    replace_keys(ca, key, context).await
}

pub(crate) fn effect_of_replacement(ca: &NamedCa) -> Result<String, Failure> {
    let now = Timestamp::now();
    let issued = ca.records()?.into_iter().filter(|record| record.holder.is_none() && ca.is_valid(record, now));
    let names: Vec<String> = issued.map(|record| record.name).collect();
    let names = if names.is_empty() { String::new() } else { format!(", such as those of {}", some(&names)) };
    Ok(format!("nodes get new certificates, and all others stop working{names}"))
}

pub(crate) async fn replace_keys(
    ca: &mut NamedCa,
    key: Option<KeyType>,
    context: &Context,
) -> Result<Vec<OutdatedNode>, Failure> {
    warn_of_new_root(ca, context);
    ca.replace_keys(key, Timestamp::now())?;
    distribute(ca, &[Occasion::TrustOnly, Occasion::Command], context).await?;
    ca.retire_before(&ca.newest().id.clone())?;
    distribute(ca, &[Occasion::Command], context).await
}

fn warn_of_new_root(ca: &NamedCa, context: &Context) {
    if ca.newest().is_intermediate() {
        let name = ca.name();
        context.reporter.warning(&format!("the new key of {name} is a root, and is not signed by the CA above it"));
    }
}

/// Replaces the certificates of nodes, and stops trusting the old key. Asks if something may still depend on it.
pub async fn finish_rotation(ca: &mut NamedCa, context: &Context) -> Result<Vec<OutdatedNode>, Failure> {
    let (now, new) = (Timestamp::now(), ca.newest().id.clone());
    if ca.trusted().count() > 1 {
        if ca.signer(now).id != new {
            let message =
                format!("the new key signs only from {}", ca.newest().signs_from.strftime("%Y-%m-%d %H:%M UTC"));
            let hint =
                format!("if all clients trust it, end the overlap: `muster ca rotate {} --overlap 0s`", ca.name());
            return Err(Failure::new(message, hint, ExitStatus::FAILED));
        }
        let outdated = distribute(ca, &[Occasion::Command], context).await?;
        let mut names: Vec<String> = outdated.iter().map(OutdatedNode::name).collect();
        let old =
            ca.records()?.into_iter().filter(|it| it.key_id != new && it.holder.is_none() && ca.is_valid(it, now));
        names.extend(old.map(|record| record.name));
        if !names.is_empty() {
            agree(&format!("Certificates of the old key stop working: {}. Continue?", some(&names)), context)?;
        }
        ca.retire_before(&new)?;
    }
    distribute(ca, &[Occasion::Command], context).await
}

/// Always asks, since the key cannot be created again.
pub async fn remove(ca: &NamedCa, context: &Context) -> Result<(), Failure> {
    let (name, now) = (ca.name(), Timestamp::now());
    let valid = ca.records()?.iter().filter(|record| ca.is_valid(record, now)).count();
    refuse_if_used(name, context).await?;
    agree(
        &format!("Delete the CA {name} with its key? Its valid certificates ({valid}) can then never be revoked."),
        context,
    )?;
    refuse_if_used(name, context).await?;
    Ok(authorities(context).remove(name)?)
}

async fn refuse_if_used(name: &str, context: &Context) -> Result<(), Failure> {
    let clusters: Vec<String> = clusters_using(name, context).await?.iter().map(ToString::to_string).collect();
    if clusters.is_empty() {
        return Ok(());
    }
    let hint = "remove it from their `certificates`, and run `muster up`";
    Err(Failure::new(format!("clusters use the CA `{name}`: {}", clusters.join(", ")), hint, ExitStatus::FAILED))
}

fn agree(question: &str, context: &Context) -> Result<(), Failure> {
    context.confirm(question)?.then_some(()).ok_or_else(|| Failure::declined("the CA was not changed", ""))
}

fn some(names: &[String]) -> String {
    let more = names.len().checked_sub(NAMED_MAX).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
    names[..names.len().min(NAMED_MAX)].join(", ") + &more.unwrap_or_default()
}

/// Makes one round over all clusters for each occasion, and returns what the last one has left.
pub(crate) async fn distribute(
    ca: &NamedCa,
    rounds: &[Occasion],
    context: &Context,
) -> Result<Vec<OutdatedNode>, Failure> {
    let mut names = authorities(context).pass_lists_down(ca)?;
    names.push(ca.name().to_owned());
    let (mut clusters, mut outdated) = (BTreeSet::new(), Vec::new());
    for name in &names {
        clusters.extend(clusters_using(name, context).await?);
    }

    for occasion in rounds {
        outdated.clear();
        for cluster in &clusters {
            if rounds.first() == Some(occasion) {
                context.reporter.detail(&format!("Updating the nodes of {cluster}."));
            }
            let work = async {
                let opened = context.open(Some(cluster.as_str())).await?;
                let (declared, mut updates) = (opened.certificates.all()?, update(&opened, *occasion, context).await?);
                updates.retain(|node, _| {
                    declared.get(node).is_some_and(|it| it.definitions.iter().any(|it| names.contains(&it.ca)))
                });
                Ok::<_, Failure>(problems(&updates, &opened))
            };
            let entry = |node, reason| OutdatedNode { cluster: cluster.clone(), node, reason };
            match Box::pin(work).await {
                Ok(found) => outdated.extend(found.into_iter().map(|(node, reason)| entry(Some(node), reason))),
                Err(failure) => outdated.push(entry(None, failure.message())),
            }
        }
    }
    Ok(outdated)
}

impl OutdatedNode {
    /// `CLUSTER:NODE`.
    pub fn name(&self) -> String {
        self.node.as_ref().map_or_else(|| self.cluster.to_string(), |node| format!("{}:{node}", self.cluster))
    }
}
