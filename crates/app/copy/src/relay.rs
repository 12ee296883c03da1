//! Reaches nodes through `muster copy-relay`, in a process of its own: only that knows the ways to all controllers.

use std::ffi::OsString;
use std::io::{self, BufReader, Read as _};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use muster_app::env::ERROR_DOCUMENT;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_distribution::{Link, LinkEvent, read_frame, write_frame};
use muster_storage::NodeReader;
use serde::Deserialize;

/// Kinds of frames from the relay. The first one has the names and addresses of the nodes in JSON.
pub const NODES: u8 = 0;
pub const OUTPUT: u8 = 1;
/// With the reason.
pub const ENDED: u8 = 2;
/// The frames of nodes are small. With fewer, the relay could stop reading while this process writes to it.
const FRAMES_MAX: usize = 1 << 16;

pub type Nodes = Vec<(String, Option<IpAddr>)>;

/// This program, with the global options of this process.
#[derive(Clone)]
pub struct Program {
    pub path: PathBuf,
    pub options: Vec<OsString>,
}

/// The document of `muster node set expand`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Expansion {
    Nodes { nodes: Vec<String> },
    Error { error: ErrorReport },
}

#[derive(Deserialize)]
struct ErrorReport {
    message: String,
    hint: String,
    exit: u8,
}

impl Program {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.options).args(words).env(ERROR_DOCUMENT, "1").stdin(Stdio::null());
        command
    }

    /// Connects this process with receivers on these nodes.
    pub(crate) fn relay(&self, nodes: &str, path: &str) -> Command {
        self.command(&["copy-relay", nodes, path])
    }

    /// The names in a node set.
    pub(crate) async fn nodes(&self, set: &str) -> Result<Vec<String>, Failure> {
        let mut command = tokio::process::Command::from(self.command(&["--json", "node", "set", "expand", set]));
        let output = command.env_remove(ERROR_DOCUMENT).output().await?;
        match serde_json::from_slice(&output.stdout) {
            Ok(Expansion::Nodes { nodes }) => Ok(nodes),
            Ok(Expansion::Error { error }) => Err(Failure::new(error.message, error.hint, ExitStatus(error.exit))),
            Err(_) => Err(Failure::new(reason(&String::from_utf8_lossy(&output.stderr)), "", ExitStatus::FAILED)),
        }
    }
}

impl NodeReader for Program {
    fn file_server(&self, node: &str, path: &str) -> tokio::process::Command {
        self.command(&["copy-relay", "--send", node, path]).into()
    }

    fn failure(&self, stderr: &str) -> Option<String> {
        reported_failure(stderr)
    }
}

/// The message of the failure that a relay has reported on stderr.
fn reported_failure(stderr: &str) -> Option<String> {
    stderr.lines().find_map(|line| match serde_json::from_str(line) {
        Ok(Expansion::Error { error }) => Some(error.message),
        _ => None,
    })
}

fn reason(stderr: &str) -> String {
    reported_failure(stderr).unwrap_or_else(|| "cannot reach the nodes".to_owned())
}

pub(crate) struct Relay {
    process: Child,
    input: Option<ChildStdin>,
    frames: Receiver<(u32, Vec<u8>)>,
    pub(crate) nodes: Nodes,
}

impl Relay {
    /// Returns when the relay has found the nodes. If it fails, this returns its exit code and the reason.
    pub(crate) fn start(mut command: Command) -> io::Result<Result<Self, (ExitStatus, String)>> {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (input, mut output) = (process.stdin.take(), BufReader::new(process.stdout.take().expect("it is a pipe")));
        let first = read_frame(&mut output).ok();
        let Some(nodes) = first.and_then(|(_, bytes)| serde_json::from_slice(bytes.strip_prefix(&[NODES])?).ok())
        else {
            drop(input);
            let mut messages = String::new();
            process.stderr.take().map(|mut stderr| stderr.read_to_string(&mut messages));
            let code = process.wait()?.code().and_then(|code| code.try_into().ok());
            return Ok(Err((code.map_or(ExitStatus::FAILED, ExitStatus), reason(&messages))));
        };
        let (sender, frames) = sync_channel(FRAMES_MAX);
        std::thread::Builder::new()
            .spawn(move || while read_frame(&mut output).is_ok_and(|frame| sender.send(frame).is_ok()) {})?;
        Ok(Ok(Self { process, input, frames, nodes }))
    }
}

fn lost<T>(_: T) -> io::Error {
    io::Error::other("the connection to the nodes was lost; run the command again to continue")
}

impl Link for Relay {
    fn send(&mut self, node: usize, bytes: &[u8]) -> io::Result<()> {
        write_frame(self.input.as_mut().expect("it is open"), node.try_into().map_err(lost)?, bytes).map_err(lost)
    }

    fn next(&mut self) -> io::Result<Option<(usize, LinkEvent)>> {
        let (node, frame) = match self.frames.recv_timeout(Duration::from_secs(1)) {
            Err(RecvTimeoutError::Timeout) => return Ok(None),
            frame => frame.map_err(lost)?,
        };
        let event = match frame.split_first() {
            Some((&OUTPUT, bytes)) => LinkEvent::Output(bytes.to_vec()),
            _ => LinkEvent::Ended(String::from_utf8_lossy(frame.get(1..).unwrap_or_default()).into_owned()),
        };
        Ok(Some((node as usize, event)))
    }
}

impl Drop for Relay {
    /// It ends with its input.
    fn drop(&mut self) {
        self.input = None;
        self.process.wait().ok();
    }
}
