//! Runs scripts on machines by `muster exec`, in a process of its own: only that knows the ways to all controllers.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;

use muster_api::LogStream;
use muster_cluster::context::Context;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_ssh::Target;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

/// The default number of machines that send or receive archives at once.
pub(super) const FANOUT: u16 = 64;

#[derive(Clone)]
pub(super) struct Exec {
    program: PathBuf,
    /// The global options of this process.
    global: Vec<OsString>,
    hosts: bool,
    ssh_config: Option<PathBuf>,
}

/// A machine's name in messages, and how `muster exec` is told to use it.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) address: String,
}

/// The result of a script on one machine, from the events of `muster exec`.
#[derive(Debug, Deserialize)]
pub(super) struct Ran {
    pub(super) node: String,
    code: i32,
    error: Option<String>,
    #[serde(skip)]
    stderr: String,
    pub(super) duration_ms: u64,
}

impl Ran {
    pub(super) fn result(self) -> Result<(), String> {
        match (self.code, self.error) {
            (0, None) => Ok(()),
            (_, Some(error)) => Err(error),
            (code, None) => Err(reason(&self.stderr, code)),
        }
    }
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Event {
    Output { node: String, stream: LogStream, text: String },
    Exit(Ran),
}

#[derive(Deserialize)]
struct Names {
    nodes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Answer<T> {
    Error { error: ErrorReport },
    Document(T),
}

#[derive(Deserialize)]
struct ErrorReport {
    message: String,
    hint: String,
    exit: u8,
}

/// Parses the output of `sha256sum` for its standard input.
fn sha256(line: &str) -> Option<&str> {
    line.strip_suffix("  -").filter(|hash| hash.len() == 64)
}

/// Whether a line of stderr can be the cause of a failure. `tar` ends with a line that only refers to earlier ones.
fn is_cause(line: &str) -> bool {
    let others = ["hint:", "tar: Exiting with failure", "tar: Error is not recoverable", "tar: error exit delayed"];
    !line.is_empty() && sha256(line).is_none() && !others.iter().any(|start| line.starts_with(start))
}

/// The last cause that a program wrote to stderr.
pub(super) fn reason(stderr: &str, code: i32) -> String {
    let line = stderr.lines().map(str::trim).rfind(|line| is_cause(line));
    let line = line.map(|line| line.strip_prefix("error: ").unwrap_or(line).to_owned());
    line.unwrap_or_else(|| format!("failed with exit code {code}"))
}

impl Exec {
    pub(super) fn new(context: &Context, hosts: bool, ssh_config: Option<PathBuf>) -> Result<Self, Failure> {
        let mut words: Vec<OsString> = Vec::new();
        if context.is_direct {
            words.push("--direct".into());
        }
        for (flag, value) in [("--context", &context.controller), ("--cluster", &context.cluster)] {
            words.extend(value.iter().flat_map(|value| [flag.into(), value.into()]));
        }
        Ok(Self { program: std::env::current_exe()?, global: words, hosts, ssh_config })
    }

    fn command(&self, words: &[&OsStr]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.global).args(words).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(super) fn has_hosts(&self) -> bool {
        self.hosts
    }

    /// The command that connects this process with receivers on these nodes.
    pub(super) fn relay(&self, nodes: &str, path: &str) -> std::process::Command {
        self.command(&["copy-relay", nodes, path].map(OsStr::new)).into_std()
    }

    /// The command that runs a script on these machines.
    pub(super) fn on(&self, machines: &str, options: &[&str], script: &[OsString]) -> Command {
        let mut command = self.command(&["exec".as_ref()]);
        command.args(options);
        if let Some(config) = self.ssh_config.as_ref().filter(|_| self.hosts) {
            command.arg("--ssh-config").arg(config);
        }
        if self.hosts {
            command.arg("--hosts");
        }
        command.arg(machines).arg("--").args(script);
        command
    }

    /// The machines of a node set, or of a list of hosts.
    pub(super) async fn names(&self, machines: &str) -> Result<Vec<Machine>, Failure> {
        if self.hosts {
            let targets = Target::parse_all(machines).map_err(|error| Failure::usage(error, "write n[01-16]:/PATH"))?;
            let machine = |target: &Target| Machine { name: target.to_string(), address: target.to_string() };
            return Ok(targets.iter().map(machine).collect());
        }
        let cluster = machines.rfind(':').map_or("", |at| &machines[..=at]);
        let words = ["--json", "nodes", "expand", machines].map(OsStr::new);
        let Names { nodes } = document(self.command(&words)).await?;
        Ok(nodes.into_iter().map(|name| Machine { address: format!("{cluster}{name}"), name }).collect())
    }

    /// Runs a script on one machine, and writes its output to a file. Returns the SHA-256 that the script has reported.
    pub(super) async fn output_to_file(
        &self,
        machine: &str,
        script: &[OsString],
        file: &File,
    ) -> Result<Option<String>, String> {
        let mut command = self.on(machine, &["--no-stdin"], script);
        let output = file.try_clone().map_err(|error| error.to_string())?;
        // `output()` would replace the file by a pipe.
        let child = command.stdout(output).stderr(Stdio::piped()).spawn().map_err(|error| error.to_string())?;
        let result = child.wait_with_output().await.map_err(|error| error.to_string())?;
        let stderr = String::from_utf8_lossy(&result.stderr);
        if result.status.success() {
            return Ok(stderr.lines().find_map(sha256).map(str::to_owned));
        }
        Err(reason(&stderr, result.status.code().unwrap_or(-1)))
    }
}

/// Runs `muster exec --jsonl`; each machine reads the file as its standard input. `on_line` gets the machine and each line of its
/// standard output.
pub(super) async fn with_input(
    mut command: Command,
    input: File,
    on_line: impl Fn(&str, &str),
) -> Result<Vec<Ran>, Failure> {
    let mut child = command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().expect("it is a pipe")).lines();
    let events = async {
        let (mut results, mut causes) = (Vec::new(), HashMap::new());
        while let Some(line) = lines.next_line().await? {
            match serde_json::from_str(&line) {
                Ok(Answer::Document(Event::Output { node, stream: LogStream::Stdout, text })) => on_line(&node, &text),
                Ok(Answer::Document(Event::Output { node, text, .. })) if is_cause(&text) => {
                    causes.insert(node, text);
                }
                Ok(Answer::Document(Event::Exit(ran))) => {
                    results.push(Ran { stderr: causes.remove(&ran.node).unwrap_or_default(), ..ran });
                }
                Ok(Answer::Error { error }) => return Err(error.into()),
                _ => {}
            }
        }
        Ok::<_, Failure>(results)
    };
    let (results, output) = tokio::try_join!(events, async { Ok(child.wait_with_output().await?) })?;
    if results.is_empty() { Err(without_answer(&output)) } else { Ok(results) }
}

/// Runs a command with `--json`.
async fn document<T: DeserializeOwned>(mut command: Command) -> Result<T, Failure> {
    let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output().await?;
    match serde_json::from_slice(&output.stdout) {
        Ok(Answer::Document(document)) => Ok(document),
        Ok(Answer::Error { error }) => Err(error.into()),
        Err(_) => Err(without_answer(&output)),
    }
}

fn without_answer(output: &std::process::Output) -> Failure {
    let reason = reason(&String::from_utf8_lossy(&output.stderr), output.status.code().unwrap_or(-1));
    Failure::new(reason, "", ExitStatus::FAILED)
}

impl From<ErrorReport> for Failure {
    fn from(ErrorReport { message, hint, exit }: ErrorReport) -> Self {
        Self::new(message, hint, ExitStatus(exit))
    }
}
