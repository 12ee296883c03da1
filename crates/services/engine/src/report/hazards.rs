//! Finds the steps of a plan that a node would refuse, or that would end the access to an existing host. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use muster_cloudinit::{CloudConfig, Section, Step, StepKind, ended_passwords, ends_access};
use muster_plan::Verb;
use muster_types::{NodeName, fold_names};

use super::file_changes::{CALLS_PER_COMMAND, Comparison};
use super::lockouts::{self, Transition};
use super::login_files::{self, LoginFiles};
use super::system_diff::{self, call, script};
use crate::compile::DesiredNode;
use crate::run::rollout::vpn;
use crate::{DesiredState, Engine, EngineError, Prepared};

const KEEP_ACCESS: &str = "change that in the file, or log in with another account (`user` in `ssh`)";
const KEEP_FILES: &str = "first give the account its `ssh_authorized_keys` and `sudo` in `users`; or leave the file on the \
                          host: drop its entry in a run with `cloud_init: { muster: { prune: false } }`";
const MATCH_ACCOUNT: &str = "remove that setting from the file, or change the account first";
const FREE_MOUNT_POINT: &str = "use another mount point, or unmount it and remove its line from /etc/fstab";

impl Engine {
    /// Why a plan must not be carried out, if so. A refused plan that ends access is limited to that instead.
    pub async fn hazard(
        &self,
        desired_state: &dyn DesiredState,
        prepared: &mut Prepared,
        warn: impl Fn(&str),
    ) -> Option<EngineError> {
        if let Some(hazard) = self.data_in_memory(prepared).or_else(|| vpn::refusal(&prepared.rollout.edited_with_vpn))
        {
            return Some(hazard);
        }

        let comparison = Comparison::new(self, desired_state, prepared);
        let changed = prepared.plan.actions().iter().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Remove));
        let verbs: BTreeMap<_, _> = changed.map(|action| (&action.node, action.verb)).collect();
        let nodes: Vec<_> = prepared.desired.iter().filter(|node| verbs.contains_key(&node.name)).collect();

        let work: Vec<_> = nodes.iter().map(|node| self.hazards_of(&comparison, node, verbs[&node.name])).collect();
        let results: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        if let Some((lines, hint)) = summarise(&nodes, results.into_iter().map(Option::unwrap_or_default)) {
            let message = format!("the plan is not safe for these hosts, so nothing was changed:\n  {lines}");
            return Some(EngineError::DataAtRisk { message, hint });
        }

        let work: Vec<_> = nodes.iter().map(|node| comparison.refusals(node, verbs[&node.name])).collect();
        let mut results: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        let work: Vec<_> = nodes.iter().map(|node| comparison.readable_files(node, verbs[&node.name])).collect();
        let readable: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        let mut with_readable_files = Vec::new();
        for ((node, refusals), readable) in nodes.iter().zip(&mut results).zip(readable) {
            with_readable_files.extend((!readable.is_empty()).then(|| node.name.clone()));
            refusals.extend(readable);
        }
        let (lines, hint) = summarise(&nodes, results.iter().cloned())?;
        if nodes.iter().any(|node| comparison.ends_access(&node.name, verbs[&node.name])) {
            warn(&format!("the plan ends access, so that part is carried out although these nodes refuse:\n  {lines}"));
            if !with_readable_files.is_empty() {
                warn(&hint);
            }
            let refusing = nodes.iter().zip(results);
            let refusals = refusing.filter_map(|(node, found)| Some((node.name.clone(), found.first()?.0.clone())));
            let refusals = refusals.collect();
            prepared.hold_for_refusals(refusals);
            // Their agents would not refuse the document.
            prepared.rollout.safeguards.held.extend(with_readable_files);
            return None;
        }
        let message = format!("these nodes cannot apply the plan, so nothing was changed:\n  {lines}");
        Some(EngineError::NodesRefuse { message, hint })
    }

    /// For a file that must not be applied. If the plan ends access, limits it to that, and returns true.
    pub fn limit_to_revocations(
        &self,
        desired_state: &dyn DesiredState,
        prepared: &mut Prepared,
        reason: &str,
    ) -> bool {
        let comparison = Comparison::new(self, desired_state, prepared);
        let changed = prepared.plan.actions().iter().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Remove));
        if !changed.clone().any(|action| comparison.ends_access(&action.node, action.verb)) {
            return false;
        }

        let nodes: Vec<NodeName> = changed.map(|action| action.node.clone()).collect();
        prepared.hold_for_refusals(nodes.iter().map(|node| (node.clone(), reason.to_owned())).collect());
        prepared.rollout.safeguards.held.extend(nodes);
        true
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

    /// Texts with their hints. `None` for other machines, and for a configuration that cannot be rendered.
    async fn hazards_of(
        &self,
        comparison: &Comparison<'_>,
        node: &DesiredNode,
        verb: Verb,
    ) -> Option<Vec<(String, &'static str)>> {
        let provider = self.config.providers.named(&node.provider).ok()?;
        let (hosts, host) = (provider.capabilities().existing_hosts?, node.settings.as_ref()?);
        let CloudConfig { steps, prunes, .. } = comparison.document(&node.name, 0)?;
        let applied = comparison.applied(&node.name, verb);
        let transition = Transition { applied: &applied, steps: &steps };
        // If a script cannot be run, the node fails later with the reason.
        let run = async |functions: &str, calls: &[String]| {
            if calls.is_empty() {
                return Ok(String::new());
            }
            comparison.run_in_time(node, verb, &script(&[&[functions.to_owned()], calls].concat(), true)).await
        };
        let mut hazards = Vec::new();
        let previewed = comparison.preview(&node.name).map(|preview| preview.reply.removals.as_slice());
        let removals = previewed.unwrap_or_default();
        if (transition.affects_accounts() || removals.iter().any(|removal| removal.path.is_none()))
            && let Some(account) = hosts.login_account(host).await
        {
            let mut calls = transition.account_calls(&account);
            if transition.affects_keys(&account.name)
                && let Some(key) = hosts.login_key(host).await
            {
                calls.extend(transition.key_calls(&account.name, &key));
            }
            let output = run(lockouts::FUNCTIONS, &calls).await.unwrap_or_default();
            let (name, mut reasons): (_, Vec<&str>) = (&account.name, transition.lockouts(&account));
            reasons.extend(lockouts::by_removals(removals, &steps, &account));
            if reasons.is_empty() {
                reasons.extend(output.lines());
            }
            hazards.extend(reasons.iter().map(|text| (format!("Muster logs in as {name}, and {text}"), KEEP_ACCESS)));
        }

        let files = LoginFiles::new(transition, prunes, previewed);
        if !files.is_empty()
            && let Some(account) = hosts.login_account(host).await
        {
            let key = hosts.login_key(host).await;
            let calls = files.calls(&account, key.as_deref());
            let output = run(login_files::FUNCTIONS, &calls).await.unwrap_or_default();
            let name = &account.name;
            hazards.extend(output.lines().map(|text| (format!("Muster logs in as {name}, and {text}"), KEEP_FILES)));
        }

        if let Some(preview) = comparison.preview(&node.name) {
            let in_use = preview.reply.refusals.iter().filter(|refusal| refusal.is_mount_in_use);
            hazards.extend(in_use.map(|refusal| (comparison.cleaned(&refusal.message), FREE_MOUNT_POINT)));
        } else {
            let other_guess = comparison.render(&node.name, 1).unwrap_or_default();
            let calls = mount_calls(transition, &other_guess, |step| comparison.has_tried(&node.name, step));
            let output = run("", &calls).await.unwrap_or_default();
            hazards.extend(output.lines().map(|line| (line.to_owned(), FREE_MOUNT_POINT)));
        }
        Some(hazards)
    }
}

impl<'a> Comparison<'a> {
    fn ends_access(&self, node: &NodeName, verb: Verb) -> bool {
        self.preview(node).is_some_and(|preview| !preview.reply.revoked.is_empty())
            || self.document(node, 0).is_some_and(|new| {
                let old = self.applied(node, verb);
                ends_access(&old, &new.steps) || !ended_passwords(&old, &new.steps, new.prunes).is_empty()
            })
    }

    /// Why the node would fail, with hints. Without an agent that can tell, a script checks the accounts.
    async fn refusals(&self, node: &DesiredNode, verb: Verb) -> Vec<(String, &'a str)> {
        let own = self.prepared.plan.changes().iter().filter(|change| change.node.as_ref() == Some(&node.name));
        let refused = own.filter(|change| change.is_refused);
        let refused: Vec<_> = refused.map(|change| (format!("{}: {}", change.title(), change.reason), "")).collect();
        if !refused.is_empty() {
            return refused;
        }
        if let Some(refusals) = self.prepared.previews.refusals(&node.name) {
            return refusals.into_iter().map(|(text, hint)| (self.cleaned(&text), hint)).collect();
        }
        if verb != Verb::Configure && !self.is_existing_host(node) {
            return Vec::new();
        }

        let applied = self.applied(&node.name, verb);
        let steps = self.render(&node.name, 0).unwrap_or_default();
        let calls: Vec<String> = Transition { applied: &applied, steps: &steps }
            .new_steps()
            .take_while(|step| !matches!(step.kind, StepKind::Command(_)))
            .filter(|step| matches!(step.kind, StepKind::User(_) | StepKind::Group(_) | StepKind::Password(_)))
            .flat_map(|step| system_diff::calls(step, &applied, false))
            .filter(|call| self.cleaned(call) == *call)
            .collect();
        let mut refusals = Vec::new();
        for calls in calls.chunks(CALLS_PER_COMMAND) {
            // If the script cannot be run, the node fails later with the reason.
            let output = self.run_in_time(node, verb, &system_diff::refusal_script(calls)).await.unwrap_or_default();
            refusals.extend(output.lines().map(|line| (line.to_owned(), MATCH_ACCOUNT)));
        }
        refusals
    }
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

/// Checks new mount points, unless an earlier step may free them. A device that differs in `other_guess` is not known yet.
fn mount_calls(transition: Transition<'_>, other_guess: &[Step], was_tried: impl Fn(&Step) -> bool) -> Vec<String> {
    let may_free = |step: &Step| match &step.kind {
        StepKind::Command(command) => command.section == Section::Boot,
        StepKind::File(file) => file.path == "/etc/fstab" && !file.append,
        _ => false,
    };
    let steps = transition.new_steps().take_while(|step| !may_free(step));
    let calls = steps
        .filter(|step| !was_tried(step) && transition.applied.iter().all(|old| old.id != step.id))
        .filter_map(|step| {
            let StepKind::Mount(mount) = &step.kind else { return None };
            let is_known = |other: &Step| matches!(&other.kind, StepKind::Mount(other) if other.device == mount.device);
            (mount.point.starts_with('/') && other_guess.iter().any(is_known))
                .then(|| call(["refused_mount", mount.point.trim_end_matches('/'), &mount.device]))
        });
    calls.collect()
}
