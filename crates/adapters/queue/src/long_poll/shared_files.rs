//! Fails an array whose items disagree about a file: an input that has changed meanwhile, or an output that two items store.

use muster_sql::{Connection, params};
use muster_task::{Exchange, Outcome, RunId, SharedFile, WorkerId};
use sha2::{Digest as _, Sha256};

use crate::driver::Driver;
use crate::error::Fault;
use crate::rows::natural;

impl Driver {
    /// Turns the success of a run that disagrees with an earlier item into a failure, and starts no further items.
    pub(crate) fn compare_shared_files(&mut self, worker: WorkerId, request: &mut Exchange) -> Result<(), Fault> {
        for ended in request.ended.iter_mut().filter(|ended| !ended.shared_files.is_empty()) {
            let files = std::mem::take(&mut ended.shared_files);
            if !ended.outcome.is_success() || !self.queue.is_at(worker, &request.by, ended.run) {
                continue;
            }
            let Some((file, index)) = first_conflict(&self.connection, ended.run, files)? else { continue };
            let cached = self.specs.get(&self.connection, ended.run.task)?;
            let other = cached.items.as_ref().map_or(1, |items| items.number(index));
            let name = file.name;
            let (error, reason) = if file.is_output {
                let error =
                    format!("it has overwritten {name}, which item {other} had stored; write `{{{{.}}}}` in the URL");
                (error, "two of its items have stored the same file")
            } else {
                let error = format!("{name} has changed since item {other} read it; `rerun --all` repeats all items");
                (error, "an input of all its items has changed")
            };
            ended.outcome = Outcome::OUTPUTS_NOT_STORED;
            ended.details.error = Some(error);
            self.queue.halt(ended.run.task, reason);
        }
        Ok(())
    }
}

/// Records the files that are new. Returns the first whose content differs, with the index of the other item.
fn first_conflict(
    connection: &Connection,
    run: RunId,
    files: Vec<SharedFile>,
) -> Result<Option<(SharedFile, u64)>, Fault> {
    for file in files {
        // Names may be long, and a server does not encrypt keys.
        let name = hex::encode(Sha256::digest(&file.name));
        let is_output = i64::from(file.is_output);
        let sql = "SELECT item, digest FROM shared_file WHERE task = ?1 AND is_output = ?2 AND name = ?3";
        if let Some(row) = connection.first(sql, params![run.task.0, is_output, name])? {
            let item = natural(row.get(0)?);
            if row.get::<String>(1)? == file.digest {
                continue;
            }
            if item != run.item {
                return Ok(Some((file, item)));
            }
        }
        let sql = "INSERT INTO shared_file (task, is_output, name, item, digest) VALUES (?1, ?2, ?3, ?4, ?5)
                   ON CONFLICT (task, is_output, name) DO UPDATE SET digest = excluded.digest";
        connection.execute(sql, params![run.task.0, is_output, name, run.item, file.digest])?;
    }
    Ok(None)
}
