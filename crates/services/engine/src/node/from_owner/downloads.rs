//! Fetches a pinned file or commit on the owner's machine, once in a run, and copies it to the nodes that cannot.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use muster_cloudinit::{Document, Pin, Source, Step, StepKind};
use muster_program::{Program, Room, RunError};
use muster_types::Phase;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;
use tokio::time::Instant;

use crate::agents::link::AgentLink;
use crate::agents::script::{Access, NodeScript};
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};

/// Where agents look before they fetch anything.
const FOLDER: &str = "/var/lib/muster/apply/downloads";
/// A folder in it for a file that is arriving. The agent deletes such folders at the end of each run.
const PARTIAL: &str = "arriving";
const TIMEOUT: Duration = Duration::from_mins(30);

/// The steps for which a node asks before its first change. The large archives of recipes are not among them, since a new
/// node can fetch these itself once it has its packages.
pub(crate) fn offered(steps: &[Step]) -> BTreeSet<String> {
    let offered =
        steps.iter().filter(|step| step.kind.source().is_some() && !matches!(step.kind, StepKind::Archive(_)));
    offered.map(|step| step.id.to_string()).collect()
}

/// Returns whether the node has the step's source now. If not, the reason is a warning beside the node's own error.
pub(crate) async fn send(
    node: &mut NodeRun<'_>,
    link: &dyn AgentLink,
    document: &Document,
    id: &str,
) -> Result<bool, Stop> {
    let Some((source, limit)) = document.step(id).and_then(|step| Some((step.kind.source()?, step.timeout()))) else {
        return Ok(false);
    };
    node.run.hold.check()?;
    node.enter(Phase::Configuring, &format!("{source}, which it cannot fetch itself")).await;

    let deadline = Instant::now() + limit.unwrap_or(TIMEOUT);
    let Err(reason) = transfer(node, link, &source, deadline).await else { return Ok(true) };
    if reason.kind() == io::ErrorKind::InvalidData {
        let fault = Fault::new(format!("{id} failed: {reason}"), "correct its address, or what it is pinned to");
        return Err(Fault { step: Some(id.to_owned()), ..fault }.into());
    }
    node.run
        .emitter
        .warn(Some(node.name()), format!("{id}: fetching it in the node's place failed, too: {reason}"))
        .await;
    Ok(false)
}

async fn transfer(node: &NodeRun<'_>, link: &dyn AgentLink, source: &Source, deadline: Instant) -> io::Result<()> {
    let name = source.file_name();
    let mut known = tokio::time::timeout_at(deadline, node.run.downloads.lock()).await?;
    if !known.contains_key(&name) {
        known.insert(name.clone(), fetch(source, time_until(deadline)).await);
    }
    let folder = known[&name].as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
    let file = folder.path().join(Source::FILE);
    drop(known);

    let copied = copy(link, &file, &name, deadline).await;
    if copied.is_err() {
        let remove = format!("rm -rf {FOLDER}/{PARTIAL}");
        NodeScript::new(&remove, node.run.config.limits.ask).output(link).await.ok();
    }
    copied
}

async fn copy(link: &dyn AgentLink, file: &Path, name: &str, deadline: Instant) -> io::Result<()> {
    let size = fs_err::metadata(file)?.len();
    let measure = format!("umask 077; mkdir -p {FOLDER} && cd {FOLDER} && {}", Room::SCRIPT);
    let measured = NodeScript::new(&measure, time_until(deadline)).stdout(Access::Agent(link)).await;
    let room = Room::parse(&measured.map_err(io::Error::other)?);
    let room = room.ok_or_else(|| io::Error::other(format!("the free space of {FOLDER} is unknown")))?;
    if size > room.bytes {
        return Err(io::Error::other(format!("it does not fit on the disk of {FOLDER}, which keeps a reserve")));
    }

    // A lost connection looks like the end of the input.
    let receive = format!(
        "umask 077; cd {FOLDER} && mkdir -p {PARTIAL} && cat >{PARTIAL}/file && [ $(wc -c <{PARTIAL}/file) = {size} ] && \
         mv {PARTIAL}/file {name}"
    );
    match NodeScript::feed(link, &receive, file, time_until(deadline)).await.map_err(io::Error::other)?.code {
        0 => Ok(()),
        _ => Err(io::Error::other(format!("it cannot be written to {FOLDER}"))),
    }
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Files of this machine are never fetched: the cluster file may come from a client of a controller.
/// `InvalidData` means that the server has something else.
async fn fetch(source: &Source, limit: Duration) -> io::Result<TempDir> {
    let folder = tempfile::Builder::new().prefix("muster-download-").tempdir()?;
    let room = Room::of(folder.path())?;
    let mut command = Command::new("sh");
    command.args(["-c", Source::SCRIPT, "fetch"]).arg(folder.path()).arg(room.bytes.to_string());
    command.envs(source.variables()).env("MUSTER_PROTOCOLS", "=http,https,ftp").stdin(Stdio::null());
    let program = Program::new(command, limit).ending_with_caller(folder.path());

    let no_room = || {
        let place = std::env::temp_dir();
        io::Error::other(format!(
            "it does not fit into {} of this machine; `TMPDIR` sets another folder",
            place.display()
        ))
    };
    let finished = match program.stopping_when(|| room.is_used_up(folder.path())).run().await {
        Err(RunError::Stopped) => return Err(no_room()),
        result => result?,
    };
    match finished.code() {
        0 => {}
        Source::NO_ROOM => return Err(no_room()),
        Source::NO_COMMIT => return Err(io::Error::new(io::ErrorKind::InvalidData, finished.first_error())),
        _ => return Err(io::Error::other(finished.first_error())),
    }

    let Pin::Sha256(wanted) = &source.pin else { return Ok(folder) };
    let mut opened = fs_err::tokio::File::open(folder.path().join(Source::FILE)).await?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 256 << 10];
    while let length @ 1.. = opened.read(&mut buffer).await? {
        hash.update(&buffer[..length]);
    }
    let found = hex::encode(hash.finalize());
    if found == *wanted { Ok(folder) } else { Err(io::Error::new(io::ErrorKind::InvalidData, source.mismatch(&found))) }
}
