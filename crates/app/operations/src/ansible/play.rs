//! Runs the user's `ansible-playbook` with an inventory of the cluster, and with a connection through the agents.

use std::ffi::OsString;
use std::os::fd::AsFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use super::inventory::{Connection, Inventory};

/// The collection `muster.agent`. Ansible finds it on Python's path, so the user's own paths for plugins stay as they are.
const PLUGINS: [(&str, &str); 2] = [
    ("ansible_collections/muster/agent/plugins/connection/exec.py", include_str!("connection.py")),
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
    pub async fn run(&self, inventory: &Inventory) -> Result<(ExitStatus, Vec<PlayResult>), Failure> {
        let folder = tempfile::Builder::new().prefix("muster-play-").tempdir()?;
        let results = folder.path().join("results.json");
        let mut command = self.command(inventory, folder.path(), &results)?;
        // Ctrl-C reaches Ansible by itself; this process stays to delete the folder.
        let (_interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let mut child = command.spawn().map_err(|error| {
            let hint = "install it with `sudo apt-get install ansible`, or with `pipx install ansible-core`";
            Failure::new(format!("cannot run ansible-playbook: {error}"), hint, ExitStatus::FAILED)
        })?;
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
        let results = fs_err::read(results).ok().and_then(|text| serde_json::from_slice(&text).ok());
        Ok((ExitStatus(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)), results.unwrap_or_default()))
    }

    fn command(&self, inventory: &Inventory, folder: &Path, results: &Path) -> Result<Command, Failure> {
        let all: Vec<_> = inventory.nodes.iter().collect();
        let selected = all.iter().filter(|host| host.is_selected).map(|host| host.name.as_str());
        // Plays for `localhost` run as they do without a limit.
        let limit = selected.chain(["localhost"]).collect::<Vec<_>>().join("\n");
        let hosts = inventory.file(&all, Connection::Agents);
        for (name, text) in PLUGINS.into_iter().chain([("inventory.json", hosts.as_str()), ("limit", &limit)]) {
            let path = folder.join(name);
            muster_stdx::create_private_dir(path.parent().unwrap_or(folder))?;
            muster_stdx::write_whole(&path, text.as_bytes(), 0o600)?;
        }
        let theirs = std::env::var_os("PYTHONPATH").filter(|path| !path.is_empty());
        let python_path = std::iter::once(folder.to_owned()).chain(theirs.iter().flat_map(std::env::split_paths));
        let settings =
            json!({ "program": self.program, "playbook": self.playbook.to_string_lossy(), "results": results });
        let mut command = Command::new("ansible-playbook");
        command.env("PYTHONPATH", std::env::join_paths(python_path).map_err(anyhow::Error::from)?);
        command.env("MUSTER_PLAY", settings.to_string());
        // As an option, the connection is only a default: `connection: local` in a playbook still applies.
        command
            .args(["--connection=muster.agent.exec", "--user=root", "--inventory"])
            .arg(folder.join("inventory.json"));
        command.args(&self.options).arg(format!("--limit=@{}", folder.join("limit").display())).arg(&self.playbook);
        if self.collects_results {
            command.env("ANSIBLE_STDOUT_CALLBACK", "muster.agent.results");
            command.stdout(std::io::stderr().as_fd().try_clone_to_owned()?);
        }
        Ok(command)
    }
}
