//! Converts what agents of earlier releases have stored on this node. Each migration runs once, when the agent starts.
//!
//! An upgrade restores the former agent if the new one fails. For that it copies the content of `before-migration` over
//! the state folder, and deletes that folder and the file `migrated`. So a migration follows three rules:
//!
//! - It changes files that the former agent reads only after [`Node::keep_original`], and deletes nothing.
//! - It can be repeated after a kill, and after the former agent has worked on the node again.
//! - It fails if it cannot read what it needs. The agent then does not start.
//!
//! The way back ends with the first document that the new agent accepts, and [`end_way_back`] deletes what is obsolete.

mod grants;
mod host_backups;
mod ledger;
mod node;
mod scripts;

use std::path::{Path, PathBuf};

use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};
use node::{Marker, Node};

struct Migration {
    /// Completes "cannot".
    task: &'static str,
    run: fn(&mut Node<'_>) -> Result<(), StepError>,
}

/// The marker counts these, so a new one goes to the end.
const MIGRATIONS: [Migration; 7] = [
    Migration { task: "convert the backups of this host's files", run: host_backups::migrate },
    Migration { task: "start the record of this machine's changes", run: ledger::migrate },
    Migration { task: "start the list of the access that users have got", run: grants::start },
    Migration { task: "take over the units and the software that scripts have set up", run: scripts::migrate },
    Migration { task: "add a checksum to the list of the access that users have got", run: grants::add_checksum },
    Migration { task: "list the accounts that expire when they leave", run: grants::add_accounts_and_groups },
    Migration {
        task: "take over the accounts and memberships that the host had",
        run: grants::add_accounts_and_groups,
    },
];

#[derive(Debug, thiserror::Error)]
#[error("cannot {task} in {}: {cause}", folder.display())]
pub struct MigrationError {
    task: &'static str,
    folder: PathBuf,
    cause: String,
}

/// Runs the migrations that are due, before the agent opens anything that they change.
pub(crate) fn before_start(machine: &Machine, state_dir: &Path) -> Result<(), MigrationError> {
    run(machine, state_dir, false)
}

/// Whether the node has records of an earlier agent that `before_start` has yet to convert.
pub(crate) fn are_due(state_dir: &Path) -> Result<bool, StepError> {
    Ok(state_dir.join(node::JOURNAL).exists() && Marker::read(state_dir)?.finished < MIGRATIONS.len())
}

/// The same as `before_start` for a host that leaves its cluster. It needs no way back, and must also get rid of an unreadable document.
pub(crate) fn before_leaving(machine: &Machine, state_dir: &Path) -> Result<(), MigrationError> {
    run(machine, state_dir, true)?;
    end_way_back(machine, state_dir)
}

/// Deletes what only the former agent needs. Its files must not return once the node has got another document.
pub(crate) fn end_way_back(machine: &Machine, state_dir: &Path) -> Result<(), MigrationError> {
    let delete = || {
        let marker = Marker::read(state_dir)?;
        if !marker.has_way_back {
            return Ok(());
        }
        node::delete_originals(state_dir)?;
        host_backups::put_aside(machine)?;
        for path in &marker.obsolete_files {
            Ledger::on(machine).discard_file(&machine.inside(path))?;
        }
        Marker { finished: marker.finished, ..Marker::default() }.write(state_dir)
    };
    delete().map_err(failed("delete the files of the former agent", state_dir))
}

fn run(machine: &Machine, state_dir: &Path, is_leaving: bool) -> Result<(), MigrationError> {
    let not_recorded = || failed("record the migrations of this node", state_dir);
    let marker = Marker::read(state_dir).map_err(not_recorded())?;
    let due = MIGRATIONS.get(marker.finished..).unwrap_or_default();
    if due.is_empty() {
        return Ok(());
    }

    let mut node = Node { machine, state_dir, marker, is_leaving };
    if node.is_new().map_err(not_recorded())? {
        return Marker { finished: MIGRATIONS.len(), ..Marker::default() }.write(state_dir).map_err(not_recorded());
    }
    node.open_way_back().map_err(not_recorded())?;
    node.forget_length_of_journal().map_err(not_recorded())?;
    for migration in due {
        (migration.run)(&mut node).map_err(failed(migration.task, state_dir))?;
        node.marker.finished += 1;
        node.marker.write(state_dir).map_err(not_recorded())?;
    }
    Ok(())
}

fn failed(task: &'static str, folder: &Path) -> impl FnOnce(StepError) -> MigrationError {
    move |error| MigrationError { task, folder: folder.to_owned(), cause: muster_stdx::chain(&error) }
}
