//! Carries out each kind of update of the queue.

use std::collections::BTreeSet;

use muster_queue::{Now, PastState, Queue};
use muster_queue_port::QueueError;
use muster_task::{Attached, DependsOn, TaskId, TaskSet};

use crate::bulk::PendingChange;
use crate::driver::Driver;
use crate::error::Fault;
use crate::groups;
use crate::load::past;
use crate::request::{KeyReused, Live, Refused, Submission, Update};
use crate::rows::{self, integer};

impl Driver {
    pub(crate) fn handle(&mut self, now: Now, update: Update) -> Result<(), Fault> {
        match update {
            Update::Submit { batch, answer } => {
                let result = self.submit(now, batch);
                self.answer(answer, result)?;
            }
            Update::Attach { attach, answer } => {
                let worker = self.queue.attach(now, attach.clone());
                let silence_max_ms = self.config.settings.silence_max_ms();
                let written = rows::insert_worker(&self.connection, worker, &attach, silence_max_ms);
                let attached = Attached { worker, lease_ms: self.config.settings.lease_ms };
                self.answer(answer, written.map(|()| Ok(attached)))?;
            }
            Update::Exchange { worker, request, answer } => self.exchange(now, worker, request, answer)?,
            Update::BulkAction { order, ids, answer } => self.orders.push_back(PendingChange::new(order, &ids, answer)),
            Update::Schedule { entry, answer } => {
                let result = self.schedules.put(&self.connection, now, *entry);
                self.answer(answer, result)?;
            }
            Update::ClusterSchedules { entries, answer } => {
                let result = self.schedules.set_of_clusters(&self.connection, now, entries).map(Ok);
                self.answer(answer, result)?;
            }
            Update::Unschedule { name, answer } => {
                let removed = self.schedules.remove(&self.connection, &name);
                self.answer(answer, removed)?;
            }
        }
        Ok(())
    }

    pub(crate) fn submit(&mut self, now: Now, batch: Submission) -> Result<Result<TaskSet, QueueError>, Fault> {
        if let Some(key) = &batch.key
            && let Some((tasks, is_same)) = rows::find_request(&self.connection, key)?
        {
            let reused = || QueueError::Refused(KeyReused(key.text.clone()).into());
            return Ok(if is_same { Ok(tasks) } else { Err(reused()) });
        }
        let mut fault = None;
        let count = batch.tasks.len();
        let mut own_groups = BTreeSet::new();
        for (index, (spec, _)) in batch.tasks.iter().enumerate() {
            let mut past = |on: &DependsOn| match on {
                // Tasks that are submitted together may depend on each other by group.
                DependsOn::Group(name) if own_groups.contains(name) => PastState::Succeeded,
                on => past(&self.connection, on, i64::MAX, &mut fault),
            };
            if let Err(source) = self.queue.admit(spec, count, &mut past) {
                let refused = Refused { number: index + 1, count, source };
                return fault.map_or_else(|| Ok(Err(QueueError::Refused(refused.into()))), Err);
            }
            own_groups.extend(spec.group.clone());
        }
        let mut ids = Vec::with_capacity(count);
        for (spec, text) in batch.tasks {
            let starts_round = match spec.group.as_deref().filter(|name| !self.queue.is_group_live(name)) {
                Some(name) => groups::is_followed(&self.connection, name)?,
                None => false,
            };
            let accepted = self.queue.submit(now, &spec, &mut |on| past(&self.connection, on, i64::MAX, &mut fault));
            let accepted = match accepted {
                Ok(accepted) => accepted,
                Err(refusal) => return Err(fault.unwrap_or(Fault::Admitted(refusal))),
            };
            if accepted.is_new {
                rows::insert_task(&self.connection, &accepted, &spec, &text)?;
                if starts_round {
                    groups::start_round(&self.connection, accepted.id)?;
                }
                groups::follow(&self.connection, &spec)?;
                self.specs.offer(accepted.id, spec);
            }
            ids.push(accepted.id);
            // A task that cannot succeed ends immediately, and the tasks after it must see that.
            self.write_changes(now)?;
        }
        if let Some(last) = self.queue.last_task() {
            crate::facts::set_fact(&self.connection, "last_task", integer(last.0))?;
        }
        let ids: TaskSet = ids.into_iter().collect();
        if let Some(key) = &batch.key {
            rows::remember_request(&self.connection, key, &ids, now.wall_ms)?;
        }
        fault.map_or(Ok(Ok(ids)), Err)
    }
}

pub(crate) fn live(queue: &Queue, now: Now, id: TaskId) -> Live {
    let progress = queue.progress(id);
    let worker = progress.and_then(|progress| progress.worker);
    Live {
        progress,
        wait: queue.explain(now, id),
        worker: worker.and_then(|id| queue.worker_name(id)).map(str::to_owned),
    }
}
