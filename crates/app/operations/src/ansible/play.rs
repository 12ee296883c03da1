//! Runs the user's `ansible-playbook` with an inventory of the cluster, and with a connection through the agents.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::fd::AsFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_types::shell::quote;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use super::inventory::{Connection, Inventory, SSH_PORT};
use super::project::{Project, missing_ansible};

/// The collection `muster.agent`. Ansible finds it on Python's path, so the user's own paths for plugins stay as they are.
const PLUGINS: [(&str, &str); 7] = [
    (
        "ansible_collections/muster/agent/galaxy.yml",
        // Newer versions of Ansible require all of these keys.
        concat!(
            "namespace: muster\nname: agent\nauthors: [Muster]\nreadme: README.md\nversion: ",
            env!("CARGO_PKG_VERSION")
        ),
    ),
    ("ansible_collections/muster/agent/plugins/callback/hosts.py", include_str!("hosts.py")),
    ("ansible_collections/muster/agent/plugins/connection/exec.py", include_str!("plugin.py")),
    ("ansible_collections/muster/agent/plugins/inventory/node_names.py", include_str!("node_names.py")),
    ("muster_connection.py", include_str!("connection.py")),
    ("muster_mitogen.py", include_str!("with_mitogen.py")),
    ("ansible_collections/muster/agent/plugins/callback/results.py", include_str!("results.py")),
];

pub struct Play {
    pub playbook: PathBuf,
    /// For `ansible-playbook`.
    pub options: Vec<OsString>,
    /// The words that start this program for the same controller.
    pub program: Vec<String>,
    /// Returns the results instead of printing Ansible's output.
    pub collects_results: bool,
    /// Whether a controller runs the commands.
    pub is_remote: bool,
}

/// The numbers of tasks with each result on one host.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlayResult {
    pub node: String,
    pub ok: u32,
    pub changed: u32,
    pub skipped: u32,
    pub failures: u32,
    pub unreachable: u32,
    /// The task that has failed, with its message.
    pub error: Option<String>,
}

impl Play {
    /// Needs no cluster.
    pub fn check(&self) -> Result<(), Failure> {
        // It may follow other short options, as in `-vl`.
        let is_short = |rest: &str| rest.trim_start_matches(['v', 'b', 'C', 'D', 'k', 'K', 'J']).starts_with('l');
        let is_limit = |word: &OsString| {
            let option = word.to_str().and_then(|word| word.strip_prefix('-'));
            option.is_some_and(|rest| is_short(rest) || rest.starts_with("-lim"))
        };
        if self.options.iter().any(is_limit) {
            return Err(Failure::usage(
                "`--limit` would replace the selection of nodes",
                "select them as NODES instead",
            ));
        }
        Ok(())
    }

    /// The status is that of Ansible.
    pub async fn run(
        &self,
        inventory: &Inventory,
        warn: impl Fn(&str),
    ) -> Result<(ExitStatus, Vec<PlayResult>), Failure> {
        let folder = tempfile::Builder::new().prefix("muster-play-").tempdir()?;
        let folder = folder.path();
        self.write_plugins(inventory, folder)?;
        // Ctrl-C reaches Ansible by itself; this process stays to delete the folder.
        let (_interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let project = Project::read(self.ansible(folder)?, folder, &self.options, inventory).await?;
        if project.is_unrelated {
            warn("no host of your inventory has the address and port of a node, so the nodes have their own names");
        }
        for (node, host) in project.renamed().into_iter().filter(|(node, _)| project.has_host(node)) {
            warn(&format!(
                "in the playbook, {node} is another host of your inventory; the node {node} is {host} there"
            ));
        }
        let mut child = self.command(inventory, &project, folder)?.spawn().map_err(|error| missing_ansible(&error))?;
        let status = loop {
            tokio::select! {
                // Waiting can be repeated.
                status = child.wait() => break status?,
                // Passed on; Ansible's end follows.
                _ = terminate.recv() => {
                    let process = child.id().and_then(|id| i32::try_from(id).ok());
                    process.map(|process| kill(Pid::from_raw(process), Signal::SIGTERM));
                }
            }
        };
        let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
        let results =
            fs_err::read(folder.join("results.json")).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let mut results: Vec<PlayResult> = results.unwrap_or_default();
        for result in &mut results {
            if let Some(node) = project.nodes.get(&result.node) {
                result.node = node.name.to_string();
            }
        }
        Ok((ExitStatus(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)), results))
    }

    /// Writes the plugins, and what they need to reach the nodes.
    fn write_plugins(&self, inventory: &Inventory, folder: &Path) -> Result<(), Failure> {
        let words: Vec<String> = self.program.iter().map(|word| quote(word)).collect();
        let program = format!("#!/bin/sh\nexec {} \"$@\"\n", words.join(" "));
        write(folder, &[("muster", &program), ("bin/ssh", include_str!("ssh.sh"))], 0o700)?;
        write(folder, &[("mitogen-ssh", include_str!("mitogen_ssh.sh"))], 0o700)?;
        write(
            folder,
            &[("addresses", &addresses(inventory)), ("listing/hosts.yml", include_str!("hosts.yml"))],
            0o600,
        )?;
        // The variables next to the playbook may have the addresses of hosts.
        for name in ["group_vars", "host_vars"] {
            let original = std::path::absolute(self.playbook.with_file_name(name))?;
            fs_err::os::unix::fs::symlink(original, folder.join("listing").join(name))?;
        }
        write(folder, &PLUGINS, 0o600)
    }

    fn ansible(&self, folder: &Path) -> Result<Command, Failure> {
        let mut command = Command::new("ansible-playbook");
        for (variable, first) in [("PYTHONPATH", folder.to_owned()), ("PATH", folder.join("bin"))] {
            let theirs = std::env::var_os(variable).filter(|path| !path.is_empty());
            let all = std::iter::once(first).chain(theirs.iter().flat_map(std::env::split_paths));
            command.env(variable, std::env::join_paths(all).map_err(anyhow::Error::from)?);
        }
        command.env("MUSTER_PLAY", folder).env("MUSTER_PLAYBOOK", &self.playbook);
        command.env("MUSTER_PLAY_REMOTE", if self.is_remote { "1" } else { "" });
        Ok(command)
    }

    fn command(&self, inventory: &Inventory, project: &Project<'_>, folder: &Path) -> Result<Command, Failure> {
        let unlisted = project.unlisted(inventory);
        let named = project.nodes.iter().map(|(name, node)| (name.as_str(), *node));
        let named = named.chain(unlisted.iter().map(|node| (node.name.as_str(), *node)));
        let selected = named.filter(|(_, node)| node.is_selected).map(|(name, _)| name);
        // Plays for `localhost` run as they do without a limit, unless it would then also be among all hosts.
        let is_listed = ["localhost", "127.0.0.1", "::1"].iter().any(|name| project.has_host(name));
        let limit = selected.chain((!is_listed).then_some("localhost")).collect::<Vec<_>>().join("\n");
        let nodes = inventory.file(&unlisted, Connection::Agents);
        let additions = project.additions(inventory);
        write(folder, &[("nodes.json", &nodes), ("additions.json", &additions), ("limit", &limit)], 0o600)?;

        let mut command = self.ansible(folder)?;
        // As an option, the connection is only a default: `connection: local` in a playbook still applies.
        command.args(["--connection=muster.agent.exec", "--inventory"]).arg(folder.join("nodes.json"));
        command.args(project.sources().iter().map(|source| format!("--inventory={source}"))).args(&self.options);
        if !project.nodes.is_empty() {
            command.arg("--inventory").arg(folder.join("additions.json"));
        }
        let mut renamed = project.renamed();
        renamed.retain(|node, _| !project.has_host(node));
        if !renamed.is_empty() {
            write(folder, &[("node-names", &serde_json::json!(renamed).to_string())], 0o600)?;
            command.arg("--inventory").arg(folder.join("node-names"));
            command
                .env("ANSIBLE_INVENTORY_ENABLED", format!("muster.agent.node_names,{}", project.plugins().join(",")));
        }
        command.arg(format!("--limit=@{}", folder.join("limit").display())).arg(&self.playbook);
        if self.collects_results {
            command.env("ANSIBLE_STDOUT_CALLBACK", "muster.agent.results");
            command.stdout(std::io::stderr().as_fd().try_clone_to_owned()?);
        }
        Ok(command)
    }
}

/// Lines of an address, a port, and its node. An address that several nodes have is left out.
fn addresses(inventory: &Inventory) -> String {
    let mut nodes: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for node in &inventory.nodes {
        for endpoint in node.endpoints().chain([(node.name.as_str(), SSH_PORT)]) {
            nodes.entry(endpoint).or_default().insert(&node.name);
        }
    }
    let lines = nodes.iter().filter(|(_, names)| names.len() == 1).filter_map(|((address, port), names)| {
        Some(format!("{address} {port} {}:{}\n", inventory.cluster, names.first()?))
    });
    lines.collect()
}

/// `files`: names with their content.
fn write(folder: &Path, files: &[(&str, &str)], mode: u32) -> Result<(), Failure> {
    for (name, text) in files {
        let path = folder.join(name);
        muster_stdx::create_private_dir(path.parent().unwrap_or(folder))?;
        muster_stdx::write_whole(&path, text.as_bytes(), mode)?;
    }
    Ok(())
}
