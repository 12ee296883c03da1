//! Says what a move will do. Pure.

use muster_cluster::controller::installation::PROGRAM;
use muster_cluster::handover::orders::Contents;
use muster_types::{ClusterName, fold_names};

use super::backups::SFTP;
use super::host::{Facts, STATE};
use super::journal::Journal;
use super::{MoveRequest, names};

/// What a move to a host concerns.
pub(super) struct Forth<'a> {
    pub(super) journal: &'a Journal,
    pub(super) request: &'a MoveRequest,
    pub(super) facts: &'a Facts,
    /// The clusters that only this computer can manage.
    pub(super) tied: &'a [ClusterName],
    /// Those of which the host has an outdated copy.
    pub(super) replaced: &'a [ClusterName],
    pub(super) has_tasks: bool,
    /// The operator, and the account on the host.
    pub(super) person: &'a str,
    pub(super) account: &'a str,
}

impl Forth<'_> {
    pub(super) fn lines(&self) -> Vec<String> {
        let Self { journal, request, facts, person, account, .. } = self;
        let host = &journal.access.target.host;
        let mut lines = Vec::new();
        if !facts.has_unit {
            lines.push(format!(
                "{host} gets the service muster-controller, the program {PROGRAM} with a link in /usr/local/bin, and a state in {STATE}."
            ));
        }
        if !journal.selection.clusters.is_empty() {
            lines.extend(self.about_clusters());
        }
        lines.extend(about_outdated(self.replaced, host));
        if journal.selection.is_whole && self.has_tasks && !facts.has_time_zones {
            lines.push(format!("Schedules do not run until {host} has the package tzdata."));
        }
        if journal.selection.is_whole {
            lines
                .push("Named CAs, operators, tasks and schedules move too; the output of tasks stays here.".to_owned());
        } else if !journal.selection.clusters.is_empty() {
            lines.push(
                "The named CAs of these clusters are copied. Operators, tasks and schedules stay here.".to_owned(),
            );
        }
        let staying = [self.tied, &request.keep].concat();
        if !staying.is_empty() {
            lines
                .push(format!("These stay on this computer, where `--context local` finds them: {}.", names(&staying)));
        }
        lines
            .push(format!("{person} is an operator with the account {account} on {host}, and your commands go there."));
        match request.backup_to.as_deref() {
            Some("off") => lines.push("Scheduled backups end.".to_owned()),
            Some(target) => {
                let key = match (facts.has_backup_key, &request.key_file) {
                    (false, _) => "and keeps their key".to_owned(),
                    (true, None) => "with the key that they have had, not with that of your own backup".to_owned(),
                    (true, Some(file)) => format!("from now on with the key {}", file.display()),
                };
                lines.push(format!("The controller writes encrypted backups to {target}, {key}."));
                if target.starts_with(SFTP) {
                    lines.push("Its SSH key is added to the account there. Choose one without `sudo`.".to_owned());
                }
            }
            None => {}
        }
        lines.push("You get an encrypted backup, and keep its key.".to_owned());
        lines
    }

    fn about_clusters(&self) -> Vec<String> {
        let host = &self.journal.access.target.host;
        let role = if self.facts.is_node { ", which is a node itself," } else { "" };
        let mut lines = vec![
            format!("These clusters move, and keep running: {}.", names(&self.journal.selection.clusters)),
            format!("Root on {host}{role} then controls all their nodes."),
        ];
        if !self.journal.hosts.is_empty() {
            let hosts = fold_names(self.journal.hosts.iter().map(|(target, _)| target.host.as_str()));
            lines.push(format!(
                "The controller gets an SSH key of its own, which is added to your accounts on {hosts}. Your own keys are neither \
                 copied nor revoked."
            ));
        }
        if self.journal.former_key.is_some() {
            lines.push("The SSH key of the former controller is removed from these hosts.".to_owned());
        }
        lines.push(
            "Healing begins: the controller restores failed nodes, unless a file has `healing: false`.".to_owned(),
        );
        lines.push(
            "When it has reached all nodes, the keys of the clusters are replaced. Earlier backups and copies of the state then no \
             longer reach them."
                .to_owned(),
        );
        lines
    }
}

fn about_outdated(clusters: &[ClusterName], host: &str) -> Option<String> {
    (!clusters.is_empty()).then(|| {
        let names = names(clusters);
        format!("{host} forgets its outdated copy of {names}, which the nodes refuse. A backup of it stays in {STATE}.")
    })
}

/// `here` is what this computer has.
pub(super) fn back(contents: &Contents, outdated: &[ClusterName], here: &Contents, host: &str) -> Vec<String> {
    let mut lines = vec![
        format!(
            "The state moves from {host} to this computer. These clusters keep running: {}.",
            names(&contents.clusters)
        ),
        format!("The controller is removed from {host}, and its SSH key from all hosts."),
        "Healing, notifications and scheduled backups end, and the history of metrics is deleted.".to_owned(),
    ];
    lines.extend(about_outdated(outdated, host));
    if contents.has_tasks && here.has_tasks {
        lines.push("The controller's tasks and schedules are lost, because this computer has its own.".to_owned());
    }
    if !contents.operators.is_empty() {
        lines.push(format!("These operators lose their access: {}.", contents.operators.join(", ")));
    }
    lines.push("When this computer has reached all nodes, the keys of the clusters are replaced.".to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_lost_only_if_both_sides_have_some() {
        let side = |has_tasks| Contents { clusters: Vec::new(), tied: Vec::new(), operators: Vec::new(), has_tasks };
        let warns = |(there, here)| back(&side(there), &[], &side(here), "n1").concat().contains("are lost");
        assert_eq!([(true, true), (true, false), (false, true)].map(warns), [true, false, false]);
    }
}
