//! Handles requests of workers, and keeps them waiting until there is work.

mod shared_files;

use std::collections::BTreeSet;

use muster_queue::{Answer as Next, Now};
use muster_queue_port::QueueError;
use muster_task::{Exchange, Reply, Resources, Run, WorkerId};

use crate::driver::Driver;
use crate::error::Fault;
use crate::request::Answer;

/// A worker's request that is answered as soon as there is something to send.
pub(crate) struct WaitingWorker {
    turn: u64,
    pub(crate) until_ms: u64,
    hold: Resources,
    answer: Answer<Reply>,
}

impl Driver {
    pub(crate) fn exchange(
        &mut self,
        now: Now,
        worker: WorkerId,
        mut request: Exchange,
        answer: Answer<Reply>,
    ) -> Result<(), Fault> {
        self.compare_shared_files(now, worker, &mut request)?;
        match self.parked.remove(&worker) {
            // A later request has overtaken this one. Its results still count.
            Some(parked) if parked.turn > request.turn => {
                let heard = self.queue.process_exchange(now, worker, &mut request);
                self.parked.insert(worker, parked);
                let reply = heard.map(|()| Reply::default()).map_err(|_| QueueError::Gone { worker });
                self.reply(answer, reply);
                return Ok(());
            }
            Some(parked) => self.reply(parked.answer, Ok(Reply::default())),
            None => {}
        }
        self.process_exchange(now, worker, request, answer)
    }

    fn process_exchange(
        &mut self,
        now: Now,
        worker: WorkerId,
        mut request: Exchange,
        answer: Answer<Reply>,
    ) -> Result<(), Fault> {
        let heard = self.queue.process_exchange(now, worker, &mut request);
        match heard.and_then(|()| self.queue.answer(now, worker, &request.hold)) {
            Err(_) => self.reply(answer, Err(QueueError::Gone { worker })),
            Ok(next) if next.is_empty() && request.wait_ms > 0 => {
                // The lease starts now.
                let wait_ms = request.wait_ms.min(self.config.settings.lease_ms / 3);
                let until_ms = now.steady_ms + wait_ms;
                self.parked.insert(worker, WaitingWorker { turn: request.turn, until_ms, hold: request.hold, answer });
            }
            Ok(next) => {
                let reply = self.add_specs(next)?;
                self.reply(answer, Ok(reply));
            }
        }
        Ok(())
    }

    /// Answers waiting workers for which there is something new.
    pub(crate) fn answer_waiting_workers(&mut self, now: Now) -> Result<(), Fault> {
        let due = |(id, parked): (&WorkerId, &WaitingWorker)| {
            (parked.until_ms <= now.steady_ms || self.queue.may_answer(*id)).then_some(*id)
        };
        let due: Vec<WorkerId> = self.parked.iter().filter_map(due).collect();
        for id in due {
            let parked = self.parked.remove(&id).expect("it was there");
            // The connection is closed. The worker will ask again, or has ended and would only block the tasks that it gets.
            if parked.answer.is_closed() {
                continue;
            }
            match self.queue.answer(now, id, &parked.hold) {
                Err(_) => self.reply(parked.answer, Err(QueueError::Gone { worker: id })),
                Ok(next) if next.is_empty() && parked.until_ms > now.steady_ms => {
                    self.parked.insert(id, parked);
                }
                Ok(next) => {
                    let reply = self.add_specs(next)?;
                    self.reply(parked.answer, Ok(reply));
                }
            }
        }
        Ok(())
    }

    /// Answers all waiting workers without news.
    pub(crate) fn release_waiting_workers(&mut self) {
        for parked in std::mem::take(&mut self.parked).into_values() {
            self.reply(parked.answer, Ok(Reply::default()));
        }
    }

    /// Adds the specifications of the tasks.
    fn add_specs(&mut self, next: Next) -> Result<Reply, Fault> {
        let mut reply = Reply { number: next.number, stop: next.stop, ..Reply::default() };
        let mut said = BTreeSet::new();
        self.specs.prefetch(&self.connection, &next.runs.iter().map(|(_, id)| id.task).collect::<Vec<_>>())?;
        for (number, id) in next.runs {
            let kept = self.specs.get(&self.connection, id.task)?;
            if said.insert(id.task) {
                reply.tasks.push((id.task, std::sync::Arc::clone(&kept.spec)));
            }
            let value = kept.items.as_ref().and_then(|items| items.value(id.item));
            reply.runs.push(Run { id, reply: number, value, returned: self.queue.returned_before(id) });
        }
        Ok(reply)
    }
}
