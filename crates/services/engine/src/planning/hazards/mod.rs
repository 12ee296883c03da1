//! Finds the steps of a plan that a node would refuse, or that would end the access to an existing host. Changes nothing.

pub(crate) mod images;
pub(crate) mod lockouts;
mod login_files;
pub(crate) mod readable_files;
pub(crate) mod returning_access;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use muster_doc::Tree;
use muster_provider::ExistingHosts;
use muster_types::{NodeName, fold_names};

use super::hazards::lockouts::Lockouts;
use super::hazards::login_files::LoginFiles;
use crate::agents::script::{Access, NodeScript};
use crate::compile::DesiredNode;
use crate::error::way_around;
use crate::planning::edits::PlannedEdit;
use crate::planning::edits::answer::NodePreview;
use crate::planning::rollout::vpn;
use crate::{Engine, EngineConfig, EngineError, Prepared};

const KEEP_ACCESS: &str = "change that in the file, or log in with another account (`user` in `ssh`)";
const KEEP_FILES: &str = "first give the account its `ssh_authorized_keys` and `sudo` in `users`; or leave the file on the \
                          host: drop its entry in a run with `cloud_init: { muster: { prune: false } }`";
const FREE_MOUNT_POINT: &str = "use another mount point, or unmount it and remove its line from /etc/fstab";

impl Engine {
    /// Why a plan must not be carried out, if so. A refused plan that ends access is limited to that instead.
    pub async fn hazard(&self, prepared: &mut Prepared, warn: impl Fn(&str)) -> Option<EngineError> {
        if let Some(hazard) = self.data_in_memory(prepared).or_else(|| vpn::refusal(&prepared.rollout.edited_with_vpn))
        {
            return Some(hazard);
        }

        let config = &self.config;
        let nodes = prepared.changed_nodes();
        let work: Vec<_> = nodes.iter().map(|node| hazards_of(config, prepared, node)).collect();
        let results: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        if let Some((lines, hint)) = summarise(&nodes, results.into_iter().map(Option::unwrap_or_default)) {
            let message = format!("the plan is not safe for these hosts, so nothing was changed:\n  {lines}");
            return Some(EngineError::DataAtRisk { message, hint });
        }

        let mut results: Vec<_> = nodes.iter().map(|node| refusals(config, prepared, &node.name)).collect();
        let work: Vec<_> = nodes.iter().map(|node| readable_files::find(config, prepared, node)).collect();
        let readable: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        let mut with_readable_files = Vec::new();
        for ((node, refusals), readable) in nodes.iter().zip(&mut results).zip(readable) {
            with_readable_files.extend((!readable.is_empty()).then(|| node.name.clone()));
            refusals.extend(readable);
        }
        let (lines, hint) = summarise(&nodes, results.iter().cloned())?;
        if prepared.may_end_access() {
            warn(&format!("the plan ends access, so that part is carried out although these nodes refuse:\n  {lines}"));
            if !with_readable_files.is_empty() {
                warn(&hint);
            }
            let refusing = nodes.iter().zip(results);
            let refusals = refusing.filter_map(|(node, found)| Some((node.name.clone(), found.first()?.0.clone())));
            let refusals = refusals.collect();
            prepared.hold_for_refusals(refusals);
            // Their agents would not refuse the document.
            prepared.rollout.held.extend(with_readable_files);
            return None;
        }
        let message = format!("these nodes cannot apply the plan, so nothing was changed:\n  {lines}");
        let refusing = nodes.iter().zip(&results).filter(|(_, found)| !found.is_empty());
        let refusing: Vec<NodeName> = refusing.map(|(node, _)| node.name.clone()).collect();
        Some(EngineError::NodesRefuse { message, hint: hint + &way_around(&prepared.plan, &refusing) })
    }

    /// A diskless machine that is protected already is not installed, and would lose the data of its group at a boot.
    fn data_in_memory(&self, prepared: &Prepared) -> Option<EngineError> {
        let is_to_hold_data = |name: &NodeName| prepared.desired.iter().any(|node| node.name == *name && node.keep);
        let spared = prepared.plan.actions().iter().filter(|action| action.protected && action.spared.is_some());
        let nodes: Vec<&str> = spared
            .filter(|action| is_to_hold_data(&action.node))
            .filter(|action| self.runs_from_memory(&prepared.observation, &action.node))
            .map(|action| action.node.as_str())
            .collect();
        if nodes.is_empty() || self.config.policy.spare {
            return None;
        }

        let nodes = fold_names(nodes);
        Some(EngineError::DataAtRisk {
            message: format!("{nodes} would keep running from memory, although the file asks for a disk for the data"),
            hint: format!("copy away what you need, then install with `muster up --allow-destroy='{nodes}'`"),
        })
    }
}

impl Prepared {
    /// For a file that must not be applied. If the plan ends access, limits it to that, and returns true.
    pub fn limit_to_revocations(&mut self, reason: &str) -> bool {
        if !self.may_end_access() {
            return false;
        }

        let nodes: Vec<NodeName> = self.changed_nodes().iter().map(|node| node.name.clone()).collect();
        self.hold_for_refusals(nodes.iter().map(|node| (node.clone(), reason.to_owned())).collect());
        self.rollout.held.extend(nodes);
        true
    }

    fn may_end_access(&self) -> bool {
        self.changed_nodes().iter().filter_map(|node| self.edits.of(&node.name)).any(|planned| {
            planned.edit.may_end_access() || planned.answer.preview().is_some_and(|it| !it.reply.revoked.is_empty())
        })
    }
}

/// An existing host that the plan adds or changes.
struct Host<'a> {
    config: &'a EngineConfig,
    prepared: &'a Prepared,
    node: &'a NodeName,
    planned: &'a PlannedEdit,
    hosts: &'a dyn ExistingHosts,
    settings: &'a Tree,
}

/// Texts with their hints. `None` for other machines, and for a configuration that cannot be rendered.
async fn hazards_of(
    config: &EngineConfig,
    prepared: &Prepared,
    node: &DesiredNode,
) -> Option<Vec<(String, &'static str)>> {
    let provider = config.providers.named(&node.provider).ok()?;
    let (hosts, settings) = (provider.capabilities().existing_hosts?, node.settings.as_ref()?);
    let planned = prepared.edits.of(&node.name)?;
    let mut hazards = Host { config, prepared, node: &node.name, planned, hosts, settings }.lockouts().await;

    let refusals = planned.answer.preview().into_iter().flat_map(|preview| &preview.reply.refusals);
    let in_use = refusals.filter(|refusal| refusal.is_mount_in_use);
    hazards.extend(in_use.map(|refusal| (config.redactor.cleaned(&refusal.message), FREE_MOUNT_POINT)));
    Some(hazards)
}

impl Host<'_> {
    /// Why Muster could no longer log in or use sudo, with hints.
    async fn lockouts(&self) -> Vec<(String, &'static str)> {
        let Self { planned, hosts, settings, .. } = *self;
        // The preview of a host that is added has no removals.
        let preview = planned.answer.preview().filter(|_| !planned.is_new);
        let previewed = preview.map(|preview| preview.reply.removals.as_slice());
        let removals = previewed.unwrap_or_default();
        let revoked = preview.map_or_else(|| planned.edit.access.revoked.clone(), NodePreview::revoked);
        let lockouts = Lockouts::of(&planned.edit).revoking(&revoked);

        let mut hazards = Vec::new();
        if (lockouts.affects_accounts() || removals.iter().any(|removal| removal.path.is_none()))
            && let Some(account) = hosts.login_account(settings).await
        {
            let mut calls = lockouts.account_calls(&account);
            if lockouts.affects_keys(&account.name)
                && let Some(key) = hosts.login_key(settings).await
            {
                calls.extend(lockouts.key_calls(&account.name, &key));
            }
            let output = self.run(lockouts::FUNCTIONS, &calls).await;
            let (name, mut reasons): (_, Vec<&str>) = (&account.name, lockouts.reasons(&account));
            reasons.extend(lockouts::by_removals(removals, &planned.edit.next.steps, &account));
            if reasons.is_empty() {
                reasons.extend(output.lines());
            }
            hazards.extend(reasons.iter().map(|text| (format!("Muster logs in as {name}, and {text}"), KEEP_ACCESS)));
        }

        let files = LoginFiles::new(&planned.edit, previewed);
        if !files.is_empty()
            && let Some(account) = hosts.login_account(settings).await
        {
            let key = hosts.login_key(settings).await;
            let output = self.run(login_files::FUNCTIONS, &files.calls(&account, key.as_deref())).await;
            let name = &account.name;
            hazards.extend(output.lines().map(|text| (format!("Muster logs in as {name}, and {text}"), KEEP_FILES)));
        }
        hazards
    }

    /// A script that cannot be run has no output, and the node fails later with the reason.
    async fn run(&self, functions: &str, calls: &[String]) -> String {
        if calls.is_empty() {
            return String::new();
        }
        let answers = !self.planned.is_new && self.prepared.replies.get(self.node).is_some_and(Result::is_ok);
        let address = self.prepared.observation.machine(self.node).and_then(|machine| machine.addresses.first());
        let link = address.filter(|_| answers).map(|address| self.config.links.node(self.node, *address));
        let access = link.as_deref().map_or(Access::Login(self.hosts, self.settings), Access::Agent);

        let script = muster_cloudinit::host::script(&format!("{functions}\n{}\nexit 0", calls.join("\n")));
        NodeScript::new(&script, self.config.limits.list).stdout(access).await.unwrap_or_default()
    }
}

/// Why the node would fail, with hints.
fn refusals<'a>(config: &EngineConfig, prepared: &'a Prepared, node: &NodeName) -> Vec<(String, &'a str)> {
    let own = prepared.plan.changes().iter().filter(|change| change.is_refused && change.node.as_ref() == Some(node));
    let refused: Vec<_> = own.map(|change| (format!("{}: {}", change.title(), change.reason), "")).collect();
    if !refused.is_empty() {
        return refused;
    }
    let refusals = prepared.edits.of(node).into_iter().flat_map(|planned| planned.answer.refusals());
    refusals.map(|(text, hint)| (config.redactor.cleaned(text), hint)).collect()
}

/// One line for each text with all its nodes, and the hints. `None` if no node has a finding.
fn summarise<'a>(
    nodes: &[&DesiredNode],
    findings: impl Iterator<Item = Vec<(String, &'a str)>>,
) -> Option<(String, String)> {
    let mut grouped: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut hints = BTreeSet::new();
    for (node, findings) in nodes.iter().zip(findings) {
        for (text, hint) in findings {
            grouped.entry(text).or_default().push(node.name.as_str());
            hints.insert(if hint.is_empty() { "correct the file or the node" } else { hint });
        }
    }
    let lines: Vec<_> = grouped.into_iter().map(|(text, nodes)| format!("{}: {text}", fold_names(nodes))).collect();
    (!lines.is_empty()).then(|| (lines.join("\n  "), Vec::from_iter(hints).join("; ")))
}
