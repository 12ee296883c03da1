//! Builds the part of a node's cloud-config that makes or stores backups.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_backup::{
    Definition, NodeSettings, PROGRAM, SERVER_ACCOUNT, SERVER_UNIT, SERVICE_UNIT, SETTINGS_FILE, Source, TIMER_UNIT,
    Target, UNIT_FOLDER, key_digests,
};
use muster_doc::{Span, Tree, emit};

use super::BackupTarget;
use crate::Compiled;
use crate::context::{ClusterView, NodeValue, joined};

/// From this number on, the members of a group wait no longer for each other.
const RANKS: usize = 4;

/// A failure is in the status of the backup, so the unit does not also count as failed: it waits for its next try.
const SERVICE: &str = "[Unit]\nDescription=Backups of data\nWants=network-online.target\nAfter=network-online.target\n\n\
                       [Service]\nType=exec\nExecStart=/usr/local/sbin/muster-backup scheduled\nRestart=on-failure\n\
                       RestartSec=1h\nNice=10\nIOSchedulingPriority=7\n";
const SERVER: &str = "[Unit]\nDescription=Server for the backups of other nodes\nAfter=network.target\n\n\
                      [Service]\nType=exec\nExecStart=/usr/local/sbin/muster-backup serve\n\
                      RuntimeDirectory=muster-backup-server\nRestart=always\nRestartSec=2\n\n\
                      [Install]\nWantedBy=multi-user.target\n";

/// The lists of a cloud-config.
struct Part {
    span: Span,
    files: Vec<Tree>,
    steps: Vec<Tree>,
}

impl Compiled {
    /// `None` for a node that has nothing to do with backups. `config`: the rest of its configuration.
    pub(crate) fn backup_part(
        &self,
        target: &BackupTarget<'_>,
        (node, view): (&NodeValue, &Arc<ClusterView>),
        data: Vec<Definition>,
        config: &Tree,
    ) -> Option<Tree> {
        let server = target.server(&node.name);
        let source = (!data.is_empty()).then(|| {
            let members = view.nodes_of(node.group.as_str());
            let rank = members.iter().position(|member| member.name == node.name).unwrap_or_default().min(RANKS);
            let is_shared = data.iter().any(|data| data.is_replicated);
            Source {
                repository: target.repository(&node.group, address_of_keeper(target, view)),
                rank: u32::try_from(rank).ok().filter(|_| is_shared).unwrap_or_default(),
                ssh_keys: self.ssh_keys(config),
                data,
            }
        });
        if source.is_none() && server.is_none() {
            return None;
        }

        let wanted = &target.settings;
        let settings = NodeSettings {
            node: node.name.to_string(),
            program: wanted.program.clone().unwrap_or_else(|| "restic".to_owned()),
            schedule: wanted.schedule.clone(),
            keep: wanted.keep,
            source,
            server,
        };
        let mut part = Part { span: wanted.span, files: Vec::new(), steps: Vec::new() };
        part.add_timer(&settings);
        let mut keys = vec![("packages", part.list(packages(target, &settings, node.is_redhat())))];
        if settings.server.is_some() {
            keys.push(("users", part.add_server()));
        }
        let Part { span, files, steps } = part;
        keys.push(("write_files", Tree::seq(files, span)));
        keys.push(("muster", Tree::map([("reload", Tree::seq(steps, span))], span)));
        Some(Tree::map(keys, span))
    }

    /// A file server holds the homes of accounts that other nodes give their keys.
    fn ssh_keys(&self, config: &Tree) -> BTreeSet<String> {
        let of_file = self.sources.iter().flat_map(|(_, text)| key_digests(text));
        of_file.chain(key_digests(&emit(config))).collect()
    }
}

/// Nodes do not wait for it, since it may need them.
fn address_of_keeper(target: &BackupTarget<'_>, view: &ClusterView) -> Option<String> {
    let keeper = view.node(target.keeper()?.as_str())?;
    let members = joined(std::slice::from_ref(view.group(keeper.group.as_str())?));
    Some(members.iter().find(|member| member.name == keeper.name)?.addresses().first()?.to_string())
}

fn packages(target: &BackupTarget<'_>, settings: &NodeSettings, is_redhat: bool) -> Vec<&'static str> {
    let mut names = Vec::from_iter(target.settings.program.is_none().then_some("restic"));
    names.extend(settings.server.iter().map(|_| "rclone"));
    if is_redhat && !names.is_empty() {
        names.insert(0, "epel-release");
    }
    names.extend(settings.server.iter().map(|_| "openssh-server"));
    match target.settings.target {
        Target::Sftp { .. } | Target::Node { .. } => {
            names.push(if is_redhat { "openssh-clients" } else { "openssh-client" });
        }
        Target::S3 { .. } => names.push("ca-certificates"),
        Target::Folder { .. } => {}
    }
    names
}

impl Part {
    fn add_timer(&mut self, settings: &NodeSettings) {
        let text = serde_json::to_string_pretty(settings).expect("the settings have only texts as keys");
        self.add_file(SETTINGS_FILE, &format!("{text}\n"), "0600");
        self.add_file(PROGRAM, include_str!("program.sh"), "0755");

        let times = settings.schedule.times().map(|time| format!("OnCalendar={time}\n")).collect::<Vec<_>>().concat();
        let timer = format!(
            "[Unit]\nDescription=Backups of data\n\n[Timer]\n{times}Persistent=true\n\n[Install]\nWantedBy=timers.target\n"
        );
        self.add_file(&format!("{UNIT_FOLDER}{SERVICE_UNIT}"), SERVICE, "0644");
        self.add_unit(TIMER_UNIT, &timer, None);
    }

    /// Returns the list with its account.
    fn add_server(&mut self) -> Tree {
        self.add_unit(SERVER_UNIT, SERVER, Some(SETTINGS_FILE));
        let mut keys =
            self.texts([("name", SERVER_ACCOUNT), ("homedir", "/run/muster-backup-server"), ("shell", "/bin/sh")]);
        keys.extend(["system", "no_create_home", "defer"].map(|key| (key, Tree::plain("true", self.span))));
        Tree::seq(vec![Tree::map(keys, self.span)], self.span)
    }

    fn add_unit(&mut self, name: &str, text: &str, watched: Option<&str>) {
        let path = format!("{UNIT_FOLDER}{name}");
        self.add_file(&path, text, "0644");
        let mut keys = self.texts([("kind", "units"), ("name", name)]);
        keys.push(("files", self.list([path.as_str()].into_iter().chain(watched))));
        self.steps.push(Tree::map(keys, self.span));
    }

    fn add_file(&mut self, path: &str, content: &str, mode: &str) {
        self.files
            .push(Tree::map(self.texts([("path", path), ("content", content), ("permissions", mode)]), self.span));
    }

    fn texts<'k>(&self, keys: impl IntoIterator<Item = (&'k str, &'k str)>) -> Vec<(&'k str, Tree)> {
        keys.into_iter().map(|(key, text)| (key, Tree::text(text, self.span))).collect()
    }

    fn list<'t>(&self, items: impl IntoIterator<Item = &'t str>) -> Tree {
        Tree::seq(items.into_iter().map(|item| Tree::text(item, self.span)).collect(), self.span)
    }
}
