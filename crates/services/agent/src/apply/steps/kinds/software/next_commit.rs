//! Tells a plan which files of the host a new commit of a checkout deletes.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_api::Notice;
use muster_cloudinit::{Download, Source};
use muster_program::{Program, Room};

use super::installed::{Installed, Name};
use crate::apply::shell::SHELL;
use crate::apply::steps::Machine;
use crate::apply::subprocess;

/// The owner waits a minute for the whole preview.
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
const NAMED_MAX: usize = 3;
const COPIES: &str = "copies are kept in /var/backups/muster";

/// Fetches the commit only if the checkout still has files of the host.
pub(super) fn notice(machine: &Machine, checkout: &Download) -> Option<Notice> {
    let installed = Installed::read(machine, &checkout.item(), &checkout.path).ok()?;
    let manifest = &installed.manifest;
    if manifest.pin == checkout.source.digits() || manifest.entries.values().all(|entry| entry.original.is_none()) {
        return None;
    }
    let deleted =
        paths_of(&checkout.source).and_then(|paths| installed.ending_files(|name| !paths.contains(&name.path())).ok());
    let effect = match deleted {
        Some(names) if names.is_empty() => return None,
        Some(names) => format!("the commit deletes what the host had before the cluster: {}; {COPIES}", listed(&names)),
        None => format!("the node cannot read the commit yet, which may delete files that the host had; {COPIES}"),
    };
    Some(Notice::new(checkout.item().to_string(), effect).interrupting_if(true))
}

fn paths_of(commit: &Source) -> Option<BTreeSet<PathBuf>> {
    let folder = tempfile::tempdir().ok()?;
    let room = Room::of(folder.path()).ok()?;
    let mut fetch = subprocess::command(Path::new(SHELL), &["-c", Source::SCRIPT, "fetch"]);
    fetch.arg(folder.path()).arg(room.bytes.to_string()).envs(commit.variables());
    let fetch = Program::new(fetch, FETCH_TIMEOUT).without_output().ending_with_caller(folder.path());
    if !fetch.stopping_when(|| room.is_used_up(folder.path())).run_blocking().ok()?.is_success() {
        return None;
    }

    let mut list = subprocess::command(Path::new("tar"), &["--list", "--quoting-style=literal", "--file"]);
    list.arg(folder.path().join(Source::FILE));
    let listed = subprocess::ask(list).ok().filter(muster_program::Finished::is_success)?;
    Some(listed.stdout.split(|byte| *byte == b'\n').map(|line| OsStr::from_bytes(line).into()).collect())
}

fn listed(names: &[Name]) -> String {
    let first: Vec<String> = names.iter().take(NAMED_MAX).map(|name| name.path().display().to_string()).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
