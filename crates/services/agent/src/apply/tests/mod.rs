//! Applies documents to a folder in place of a node, with real shells.

mod commands;
mod contract;
mod copies;
mod crash;
mod damage;
mod day_two;
mod first_trial;
mod limits;
mod preview;
mod reload;
mod removal;
mod removal_kills;
mod streams;
mod takeover;
mod tools;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_api::{ApplyEvent, ApplyRequest, StepOutcome};
use muster_stdx::Supervisor;
use muster_types::{Generation, NodeName};
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;

use super::{Applier, ApplierConfig};
use crate::resources::memory_kills::MemoryKills;

/// Time limit for everything in these tests.
const LIMIT: Duration = Duration::from_mins(2);

/// A node's disk, which remains when an agent stops.
struct Node {
    folder: tempfile::TempDir,
    boot: String,
    rebooted_from_inside: bool,
}

/// One process of the agent.
struct Agent {
    applier: Applier,
    supervisor: Supervisor,
}

impl Node {
    fn new() -> Self {
        Self::on(tempfile::tempdir().unwrap())
    }

    fn on(folder: tempfile::TempDir) -> Self {
        fs_err::create_dir_all(folder.path().join("root/etc")).unwrap();
        Self { folder, boot: "boot-1".to_owned(), rebooted_from_inside: false }
    }

    fn root(&self) -> PathBuf {
        self.folder.path().join("root")
    }

    fn state_dir(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    fn agent(&self) -> Agent {
        agent_in(self.folder.path(), &self.boot, self.rebooted_from_inside)
    }

    fn reboot(&mut self, boot: &str, from_inside: bool) {
        boot.clone_into(&mut self.boot);
        self.rebooted_from_inside = from_inside;
    }

    /// Reads a file below the node's root; commands start there, so they can use the same relative path.
    fn read(&self, path: &str) -> String {
        fs_err::read_to_string(self.root().join(path)).unwrap_or_default()
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.root().join(path);
        fs_err::create_dir_all(path.parent().unwrap()).unwrap();
        fs_err::write(path, text).unwrap();
    }

    /// Creates a named pipe that commands can wait for.
    fn gate(&self, name: &str) -> Gate {
        let path = self.root().join(name);
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        Gate(fs_err::OpenOptions::new().read(true).write(true).open(path).unwrap())
    }
}

fn agent_in(folder: &Path, boot: &str, rebooted_from_inside: bool) -> Agent {
    let supervisor = Supervisor::new();
    let applier = Applier::open(config_in(folder, boot, rebooted_from_inside), supervisor.clone()).unwrap();
    Agent { applier, supervisor }
}

fn config_in(folder: &Path, boot: &str, rebooted_from_inside: bool) -> ApplierConfig {
    ApplierConfig {
        state_dir: folder.join("state"),
        root: folder.join("root"),
        node: NodeName::new("web-1").unwrap(),
        boot_id: boot.to_owned(),
        rebooted_from_inside,
        memory_kills: MemoryKills::default(),
    }
}

/// Opened in both directions, so that opening never blocks and a line can wait for its reader.
struct Gate(fs_err::File);

impl Gate {
    /// Lets one `read x < gate` continue, now or when it starts.
    fn open(&mut self) {
        self.0.write_all(b"go\n").unwrap();
    }
}

fn request(generation: u64, document: &str) -> ApplyRequest {
    ApplyRequest {
        is_on_trial: false,
        withholds_access: false,
        offered_sources: Vec::new(),
        lineage: None,
        reload: false,
        origins: muster_api::Origins { irreversible: Some([].into()), ..muster_api::Origins::default() },
        generation: Generation(generation),
        hash: hex::encode(Sha256::digest(document.as_bytes())),
        document: document.to_owned(),
        step_timeout_ms: None,
    }
}

impl Agent {
    async fn start(&self, document: &str) -> mpsc::Receiver<ApplyEvent> {
        self.applier.apply(request(1, document)).await.unwrap()
    }

    /// Applies a document to its end and returns the events as text.
    async fn apply(&self, document: &str) -> Vec<String> {
        reported(self.start(document).await).await
    }

    /// Simulates a crash: all work is aborted.
    async fn end(self) {
        assert!(self.supervisor.shutdown(LIMIT).await, "tasks stop on request");
    }

    fn outcomes(&self) -> String {
        let state = self.applier.state().unwrap();
        let steps = state.steps.iter().map(|step| format!("{}={}", step.id, outcome(step.outcome)));
        format!("{:?}: {}", state.phase, steps.collect::<Vec<_>>().join(" "))
    }

    async fn logged(&self, step: Option<&str>) -> Vec<String> {
        let mut lines = self.applier.logs(usize::MAX, step.map(str::to_owned), false).await.unwrap();
        let mut texts = Vec::new();
        while let Some(line) = within(lines.recv()).await {
            texts.push(line.text);
        }
        texts
    }
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.expect("it finishes within the limit")
}

/// Reads a stream to its end and returns the events as text.
async fn reported(mut events: mpsc::Receiver<ApplyEvent>) -> Vec<String> {
    let mut words = Vec::new();
    while let Some(event) = within(events.recv()).await {
        words.push(word(&event));
    }
    words
}

fn outcome(outcome: StepOutcome) -> &'static str {
    match outcome {
        StepOutcome::Pending => "pending",
        StepOutcome::Running => "running",
        StepOutcome::Done => "done",
        StepOutcome::Unchanged => "unchanged",
        StepOutcome::Failed => "failed",
    }
}

fn word(event: &ApplyEvent) -> String {
    match event {
        ApplyEvent::Warning { message } => format!("warning {message}"),
        ApplyEvent::Started { step, index, total, .. } => format!("{step} {index}/{total}"),
        ApplyEvent::Output { step, text, .. } => format!("{step} > {text}"),
        ApplyEvent::Done { step, outcome: how, .. } => format!("{step} {}", outcome(*how)),
        ApplyEvent::Failed { step, exit_code, message, log } => {
            format!("{step} failed {exit_code:?} {message} {log:?}")
        }
        ApplyEvent::Finished { phase, changed, total, .. } => format!("{phase:?} {changed}/{total}"),
    }
}

fn last(words: &[String]) -> &str {
    words.last().map_or("", String::as_str)
}

/// Checks repeatedly, with short pauses, until the condition is true.
async fn until(mut is_so: impl AsyncFnMut() -> bool) {
    within(async {
        while !is_so().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}
