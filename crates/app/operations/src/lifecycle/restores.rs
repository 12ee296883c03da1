//! Reads the options of `up` and `plan` for backups of data, and finds out what a run has left to do about them.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_backup::parse_time;
use muster_cluster::context::Context;
use muster_cluster::open::{ClusterFile, Opened};
use muster_cluster::select::{Groups, choose_with_others};
use muster_engine::compile::{Compiled, DesiredNode};
use muster_pki::Secrets;
use muster_plan::{BackupPolicy, Policy};
use muster_types::NodeName;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Each as `NODES` or `NODES@TIME`.
    pub restore: Vec<String>,
    pub data: Vec<String>,
    pub new_repository: bool,
}

impl RestoreOptions {
    /// For the command that continues the run.
    pub(super) fn words(&self) -> String {
        let nodes = self.restore.iter().map(|nodes| format!(" --restore '{nodes}'"));
        let data = self.data.iter().map(|key| format!(" --restore-data {key}"));
        nodes.chain(data).chain(self.new_repository.then(|| " --new-repository".to_owned())).collect()
    }

    /// Selected nodes without data that is backed up are left out.
    pub(super) async fn policy(
        &self,
        rest: &Policy,
        opened: &Opened,
        file: &Compiled,
    ) -> Result<BackupPolicy, Failure> {
        let mut policy = BackupPolicy {
            restore_data: self.data.iter().cloned().collect(),
            forgets_repositories: self.new_repository,
            ..BackupPolicy::default()
        };
        if *self == Self::default() {
            return Ok(policy);
        }
        if file.backup_target().is_none() {
            return Err(Failure::usage("the file has no `backup`", "add the one with which the backups were made"));
        }

        let records = opened.nodes().await?;
        let mut existing = std::collections::BTreeMap::<_, BTreeSet<NodeName>>::new();
        for record in &records {
            existing.entry(record.group.clone()).or_default().insert(record.name.clone());
        }
        let desired = file.desired(&existing, &[].into());
        let names = desired.iter().map(|node| node.name.clone()).collect();
        let mut covered = BTreeSet::new();
        for text in &self.restore {
            let (expression, time) = split_time(text);
            let at = time
                .map(parse_time)
                .transpose()
                .map_err(|message| Failure::usage(message, "see `muster data backups ls`"))?;
            let chosen = choose_with_others(expression, Groups::Marked, opened, (&names, Some(file))).await?;
            let chosen: Vec<&DesiredNode> = desired.iter().filter(|node| chosen.contains(&node.name)).collect();
            let with_data: Vec<_> = chosen.iter().filter(|node| node.backed_up().next().is_some()).collect();
            if with_data.is_empty() {
                return Err(Failure::usage(format!("{expression} has no data that is backed up"), "see `muster plan`"));
            }
            for node in with_data {
                if rest.excludes(&node.name) || opened.away.contains(&node.name) {
                    let message = format!("{} is away or excluded by `--limit`, so it cannot be restored", node.name);
                    return Err(Failure::usage(message, "name only the nodes that this run may change"));
                }
                covered.extend(node.backed_up().map(String::as_str));
                if self.data.is_empty() || node.backed_up().any(|key| self.data.contains(key)) {
                    policy.restore.insert(node.name.clone(), at);
                }
            }
        }
        if let Some(unknown) = self.data.iter().find(|key| !covered.contains(key.as_str())) {
            let hint = muster_doc::suggest::hint(unknown, &Vec::from_iter(covered), "key");
            return Err(Failure::usage(format!("none of these nodes backs up `{unknown}`"), hint));
        }
        Ok(policy)
    }
}

/// `@` also begins the name of a group, which cannot begin with a digit.
fn split_time(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once('@') {
        Some((nodes, time)) if time.starts_with(|letter: char| letter.is_ascii_digit()) => (nodes, Some(time)),
        _ => (text, None),
    }
}

/// The generated secrets that a restore has replaced in the state, and that nodes do not have yet.
pub(super) fn restored_secrets(cluster: &ClusterFile, context: &Context) -> Result<Vec<String>, Failure> {
    let ClusterFile { compiled, opened } = cluster;
    let stored = Secrets::read(&context.pki(&opened.name))?;
    let is_generated = |name: &&String| compiled.brought_secrets().all(|(secret, _)| secret.name.value != **name);
    let names = compiled.wanted_secrets().keys().filter(is_generated);
    Ok(names.filter(|name| stored.get(name) != compiled.given_secrets().get(name)).cloned().collect())
}

/// Whether a restore has stopped because its backups were made with values that the run did not have.
pub(super) fn needs_other_defaults(cluster: &ClusterFile, context: &Context) -> Result<bool, Failure> {
    let restored = muster_engine::backups::restored_defaults(&context.documents_of(&cluster.opened.name))?;
    Ok(restored.keys().any(|key| !cluster.compiled.kept_defaults.contains_key(key)))
}

/// The nodes work without their backups, but the command fails.
pub(super) fn failure_of_setup(opened: &Opened) -> Result<Option<Failure>, Failure> {
    let failures = muster_engine::backups::unprepared(&*opened.store, &opened.name)?;
    Ok(failures.into_iter().next().map(|(node, fault)| {
        Failure::new(format!("the backups of {node} are not set up: {fault}"), fault.remedy, ExitStatus::PARTLY)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_that_continues_restores_no_more_data() {
        let (restore, data) = (vec!["head-1".to_owned()], vec!["slurm/accounting".to_owned()]);
        let words = RestoreOptions { restore, data, new_repository: false }.words();
        assert_eq!(words, " --restore 'head-1' --restore-data slurm/accounting");
    }
}
