//! Fails an array whose items disagree about a file: an input that has changed meanwhile, or an output that two items store.

use std::collections::BTreeMap;

use muster_queue::Now;
use muster_sql::{Connection, params};
use muster_task::{Ended, Exchange, Outcome, RunDetails, RunId, SharedFile, TaskId, WorkerId};
use sha2::{Digest as _, Sha256};

use crate::driver::Driver;
use crate::error::Fault;
use crate::read::details;
use crate::rows::{INPUT_CHANGED, natural};

/// The items with which a run disagrees, by their indexes, each with the name of a file.
#[derive(Default)]
struct Conflicts {
    inputs: BTreeMap<u64, String>,
    outputs: BTreeMap<u64, String>,
}

impl Driver {
    /// Turns the success of a run that disagrees with an earlier item into a failure, and starts no further items. An item whose
    /// output was overwritten fails too.
    pub(crate) fn compare_shared_files(
        &mut self,
        now: Now,
        worker: WorkerId,
        request: &mut Exchange,
    ) -> Result<(), Fault> {
        for position in 0..request.ended.len() {
            let (run, files) = (request.ended[position].run, std::mem::take(&mut request.ended[position].shared_files));
            let is_new_success = |driver: &Self, ended: &Ended| {
                ended.outcome.is_success() && driver.queue.is_at(worker, &request.by, ended.run)
            };
            if files.is_empty() || !is_new_success(self, &request.ended[position]) {
                continue;
            }
            let Conflicts { inputs, outputs } = record(&self.connection, run, files)?;
            let cached = self.specs.get(&self.connection, run.task)?;
            let number = |index| cached.items.as_ref().map_or(1, |items| items.number(index));

            let (error, reason) = if let Some((index, name)) = inputs.first_key_value() {
                let other = number(*index);
                (
                    format!("{name} has changed since item {other} read it; `rerun --all` repeats all items"),
                    INPUT_CHANGED,
                )
            } else if let Some((index, name)) = outputs.first_key_value() {
                let other = number(*index);
                let error =
                    format!("it has overwritten {name}, which item {other} had stored; write `{{{{.}}}}` in the URL");
                (error, "two of its items have stored the same file")
            } else {
                continue;
            };
            fail(&mut request.ended[position], error);
            self.queue.halt(run.task, reason);

            for (index, name) in outputs {
                let error = format!("item {} has overwritten {name}; write `{{{{.}}}}` in the URL", number(run.item));
                let mut earlier = request.ended[..position].iter_mut();
                match earlier
                    .find(|ended| (ended.run.task, ended.run.item) == (run.task, index) && is_new_success(self, ended))
                {
                    Some(ended) => fail(ended, error),
                    None => self.fail_stored(now, run.task, index, error)?,
                }
            }
        }
        Ok(())
    }

    /// Does nothing unless the item has succeeded.
    fn fail_stored(&mut self, now: Now, task: TaskId, index: u64, error: String) -> Result<(), Fault> {
        self.write_changes(now)?;
        let sql = "SELECT details FROM item WHERE task = ?1 AND item = ?2 AND result = 1";
        let Some(row) = self.connection.first(sql, params![task.0, index])? else { return Ok(()) };
        let details = serde_json::to_string(&RunDetails { error: Some(error), ..details(&row, 0)? })?;
        let outcome = serde_json::to_string(&Outcome::OUTPUTS_NOT_STORED)?;
        let sql = "UPDATE item SET result = 2, outcome = ?3, details = ?4 WHERE task = ?1 AND item = ?2";
        self.connection.execute(sql, params![task.0, index, outcome, details])?;
        self.queue.revoke_success(task);
        Ok(())
    }
}

fn fail(ended: &mut Ended, error: String) {
    ended.outcome = Outcome::OUTPUTS_NOT_STORED;
    ended.details.error = Some(error);
}

/// Records the first version of each input, and the last version of each output.
fn record(connection: &Connection, run: RunId, files: Vec<SharedFile>) -> Result<Conflicts, Fault> {
    let mut conflicts = Conflicts::default();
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
            if !file.is_output {
                conflicts.inputs.entry(item).or_insert(file.name);
                continue;
            }
            if item != run.item {
                conflicts.outputs.entry(item).or_insert(file.name);
            }
        }
        let sql = "INSERT INTO shared_file (task, is_output, name, item, digest) VALUES (?1, ?2, ?3, ?4, ?5)
                   ON CONFLICT (task, is_output, name) DO UPDATE SET item = excluded.item, digest = excluded.digest";
        connection.execute(sql, params![run.task.0, is_output, name, run.item, file.digest])?;
    }
    Ok(conflicts)
}
