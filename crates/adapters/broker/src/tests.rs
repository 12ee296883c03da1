//! Tests with Debian's `RabbitMQ` and Redis: every accepted task ends exactly once, whatever fails meanwhile.

use std::sync::atomic::Ordering;
use std::time::Duration;

use muster_queue_port::{Frontend, QueueError, TaskStatus, WorkSource};
use muster_task::{
    Attach, Container, Ended, Exchange, Outcome, Output, OutputChunk, Reply, Resources, Stream, TaskSpec, TaskState,
    WorkerId,
};
use muster_testkit::Server;
use muster_types::Timestamp;

use crate::BrokerQueue;
use crate::frontend::Submitted;

fn task(word: &str) -> TaskSpec {
    TaskSpec { command: vec![word.to_owned()], ..TaskSpec::default() }
}

struct Fixture {
    rabbit: Server,
    redis: Server,
}

impl Fixture {
    /// Each call simulates a separate process.
    fn queue(&self) -> BrokerQueue {
        BrokerQueue::new(&self.rabbit.address(), &self.redis.address()).unwrap()
    }
}

/// A simulated worker.
struct Worker {
    queue: BrokerQueue,
    id: WorkerId,
    turn: u64,
    seen: u64,
}

impl Worker {
    async fn attach(place: &Fixture) -> Self {
        Self::with(place, &Attach::default()).await
    }

    async fn with(place: &Fixture, hello: &Attach) -> Self {
        let queue = place.queue();
        let id = queue.attach(hello).await.unwrap().worker;
        Self { queue, id, turn: 0, seen: 0 }
    }

    async fn say(&mut self, places: u64, wait_ms: u64, ended: Vec<Ended>) -> Result<Reply, QueueError> {
        self.turn += 1;
        let hold = Resources { cpu_milli: places * 1000, ..Resources::default() };
        let request = Exchange { turn: self.turn, seen: self.seen, hold, wait_ms, ended, ..Exchange::default() };
        let reply = self.queue.exchange(self.id, &request).await?;
        self.seen = reply.number;
        Ok(reply)
    }
}

fn ended(reply: &Reply, index: usize, outcome: Outcome) -> Ended {
    let mut ended = Ended::new(reply.runs[index].id, outcome, Timestamp::now());
    ended.stdout = Output(b"what it said\n".to_vec());
    ended
}

async fn until(queue: &BrokerQueue, id: &str, state: TaskState) -> TaskStatus {
    for _ in 0..600 {
        if let Ok(status) = queue.status(id).await
            && status.state == state
        {
            return status;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("{id} does not become {state:?}: {:?}", queue.status(id).await);
}

/// Makes `RabbitMQ` report a lack of disk space, and time out acknowledgements after a second.
const IN_TROUBLE: [&str; 3] =
    ["{disk_free_limit, 9000000000000000}", "{consumer_timeout, 1000}", "{channel_tick_interval, 200}"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak long"]
async fn tasks_survive_their_workers_and_both_servers() {
    let (rabbit, redis) = (Server::rabbitmq(None), Server::redis(None));
    let mut place = Fixture { rabbit, redis };
    let queue = place.queue();
    // As on a server upgraded from a version before 3.10. All others first try to declare the queue with expiry.
    queue.rabbit.dead_stay.store(true, Ordering::Relaxed);
    a_task_is_done_and_its_result_kept(&place, &queue).await;
    a_failed_task_is_repeated_by_its_rule(&place, &queue).await;
    what_waits_can_be_cancelled_and_forgotten(&place, &queue).await;
    what_a_worker_had_goes_to_the_next_when_its_lease_is_over(&place, &queue).await;
    what_is_over_does_not_run_when_its_message_comes_again(&place, &queue).await;
    what_redis_forgets_runs_on(&place, &queue).await;
    a_container_waits_for_a_worker_with_an_engine(&place, &queue).await;

    let id = queue.submit(task("kept")).await.unwrap();
    place.rabbit.configure(&IN_TROUBLE);
    tokio::task::block_in_place(|| {
        place.rabbit.start();
        place.redis.start();
    });
    assert_eq!(until(&queue, &id, TaskState::Waiting).await.spec.command, ["kept"]);
    let error = queue.submit(task("refused")).await.unwrap_err();
    assert!(muster_stdx::chain(&error).contains("short of memory or disk"), "{error:?}");
    let mut worker = Worker::attach(&place).await;
    let reply = worker.say(1, 20_000, Vec::new()).await.unwrap();
    assert_eq!(reply.tasks[0].1.command, ["kept"]);
    a_message_that_comes_again_joins_its_run(&mut worker).await;

    let mut other = Worker::attach(&place).await;
    place.rabbit.configure(&[]);
    tokio::task::block_in_place(|| place.rabbit.start());
    // Whichever of them gets the message of the running task, the other task has a free place.
    while queue.submit(task("other")).await.is_err() {}
    let mut taken = Vec::new();
    while taken.is_empty() {
        assert!(worker.say(1, 500, Vec::new()).await.unwrap().runs.is_empty());
        // While RabbitMQ cannot be reached, a worker without running tasks gets an error.
        let Ok(reply) = other.say(1, 500, Vec::new()).await else { continue };
        taken.extend(reply.tasks.iter().map(|(_, spec)| spec.command.clone()));
    }
    assert_eq!(taken, [["other"]]);
    worker.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 0 })]).await.unwrap();
    until(&queue, &id, TaskState::Succeeded).await;
}

async fn a_message_that_comes_again_joins_its_run(worker: &mut Worker) {
    let attachment = worker.queue.attachment(worker.id).unwrap();
    for _ in 0..600 {
        let reply = worker.say(2, 100, Vec::new()).await.unwrap();
        assert!(reply.runs.is_empty() && reply.stop.is_empty(), "{reply:?}");
        if attachment.state.lock().await.held.values().any(|held| held.message.delivery.redelivered) {
            return;
        }
    }
    panic!("RabbitMQ does not give up on the acknowledgement");
}

async fn a_task_is_done_and_its_result_kept(place: &Fixture, queue: &BrokerQueue) {
    let ids = [queue.submit(task("one")).await.unwrap(), queue.submit(task("two")).await.unwrap()];
    assert!(ids[0].starts_with("task_") && queue.status(&ids[0]).await.unwrap().state == TaskState::Waiting);
    let mut worker = Worker::attach(place).await;
    let mut reply = worker.say(2, 20_000, Vec::new()).await.unwrap();
    while reply.runs.len() < 2 {
        let more = worker.say(2, 20_000, Vec::new()).await.unwrap();
        reply.runs.extend(more.runs);
    }
    assert_eq!(queue.status(&ids[1]).await.unwrap().state, TaskState::Running);
    let reported = vec![ended(&reply, 0, Outcome::Exited { code: 0 }), ended(&reply, 1, Outcome::Exited { code: 4 })];
    worker.say(2, 0, reported.clone()).await.unwrap();
    // A repeated report counts once.
    worker.say(2, 0, reported).await.unwrap();
    let done = queue.status(&ids[0]).await.unwrap();
    assert_eq!((done.state, done.stdout.0.as_slice()), (TaskState::Succeeded, &b"what it said\n"[..]));
    let failed = queue.status(&ids[1]).await.unwrap();
    assert_eq!((failed.state, failed.outcome), (TaskState::Failed, Some(Outcome::Exited { code: 4 })));
    queue.forget(&ids[0]).await.unwrap();
    assert!(matches!(queue.status(&ids[0]).await, Err(QueueError::NotFound { .. })));
    assert!(matches!(queue.forget(&ids[0]).await, Err(QueueError::NotFound { .. })));
    let array = TaskSpec { priority: 3, ..task("x") };
    assert!(matches!(queue.submit(array).await, Err(QueueError::Unsupported { feature: "a priority", .. })));
}

async fn what_waits_can_be_cancelled_and_forgotten(place: &Fixture, queue: &BrokerQueue) {
    let [cancelled, forgotten, stays] = [
        queue.submit(task("a")).await.unwrap(),
        queue.submit(task("b")).await.unwrap(),
        queue.submit(task("c")).await.unwrap(),
    ];
    queue.cancel(&cancelled, "changed my mind").await.unwrap();
    queue.forget(&forgotten).await.unwrap();
    let status = queue.status(&cancelled).await.unwrap();
    assert_eq!((status.state, status.reason.as_deref()), (TaskState::Cancelled, Some("changed my mind")));
    assert!(matches!(queue.status(&forgotten).await, Err(QueueError::NotFound { .. })));
    let mut worker = Worker::attach(place).await;
    let reply = worker.say(1, 20_000, Vec::new()).await.unwrap();
    assert_eq!(reply.tasks[0].1.command, ["c"]);
    // A running task is stopped by its worker.
    queue.cancel(&stays, "enough").await.unwrap();
    let stop = worker.say(1, 20_000, Vec::new()).await.unwrap().stop;
    assert_eq!((stop[0].run, stop[0].reason.as_str()), (reply.runs[0].id, "enough"));
    worker.say(0, 0, vec![ended(&reply, 0, Outcome::Stopped)]).await.unwrap();
    assert_eq!(queue.status(&stays).await.unwrap().state, TaskState::Cancelled);
}

/// More often than a task may lose its worker.
async fn a_failed_task_is_repeated_by_its_rule(place: &Fixture, queue: &BrokerQueue) {
    let retry = vec![muster_task::RetryRule { pause_ms: 10, .."exit=5".parse().unwrap() }];
    let id = queue.submit(TaskSpec { retry, ..task("failing") }).await.unwrap();
    let mut worker = Worker::attach(place).await;
    for attempt in 1..=6 {
        assert_eq!(queue.status(&id).await.unwrap().state, TaskState::Waiting);
        let reply = worker.say(1, 20_000, Vec::new()).await.unwrap();
        assert_eq!(reply.runs[0].id.attempt, attempt);
        worker.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 3 })]).await.unwrap();
    }
    assert_eq!(until(queue, &id, TaskState::Failed).await.outcome, Some(Outcome::Exited { code: 3 }));
}

async fn what_a_worker_had_goes_to_the_next_when_its_lease_is_over(place: &Fixture, queue: &BrokerQueue) {
    let id = queue.submit(task("long")).await.unwrap();
    let mut first = Worker::attach(place).await;
    let lost = first.say(1, 20_000, Vec::new()).await.unwrap();
    assert_eq!(lost.runs[0].id.attempt, 1);
    // The first response was lost, and the output had grown when the chunk was sent again.
    for said in ["what the first attempt said, ", "what the first attempt said, at length\n"] {
        let data = Output(said.as_bytes().to_vec());
        let chunk = OutputChunk { run: lost.runs[0].id, stream: Stream::Stdout, offset: 0, data };
        first.queue.output(first.id, &[chunk]).await.unwrap();
        assert_eq!(queue.result(&id).await.unwrap().stdout.0, said.as_bytes());
    }
    drop(first);
    let mut second = Worker::attach(place).await;
    assert!(second.say(1, 3000, Vec::new()).await.unwrap().runs.is_empty(), "the lease of the first is not over");
    let over = "return redis.call('HSET', KEYS[1], 'until', '0')";
    queue.records.run::<u32>(over, &[format!("muster:task:{id}")], &[]).await.unwrap();
    let mut reply = second.say(1, 20_000, Vec::new()).await.unwrap();
    while reply.runs.is_empty() {
        reply = second.say(1, 20_000, Vec::new()).await.unwrap();
    }
    assert_eq!(reply.runs[0].id.attempt, 2);
    // A task that was not started does not count as an attempt.
    second.say(0, 0, vec![ended(&reply, 0, Outcome::Returned)]).await.unwrap();
    let mut third = Worker::attach(place).await;
    let reply = third.say(1, 20_000, Vec::new()).await.unwrap();
    assert_eq!(reply.runs[0].id.attempt, 2);
    third.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 0 })]).await.unwrap();
    until(queue, &id, TaskState::Succeeded).await;
    assert_eq!(queue.result(&id).await.unwrap().stdout.0, b"what it said\n");
}

async fn what_is_over_does_not_run_when_its_message_comes_again(place: &Fixture, queue: &BrokerQueue) {
    let short = TaskSpec { keep_ms: Some(1), ..task("short") };
    let [short_lived, deleted, withdrawn] = [
        queue.submit(short.clone()).await.unwrap(),
        queue.submit(task("deleted")).await.unwrap(),
        "task_withdrawn".to_owned(),
    ];
    queue.records.withdraw(&withdrawn).await.unwrap();
    let mut worker = Worker::attach(place).await;
    for id in [&short_lived, &deleted] {
        let reply = worker.say(1, 20_000, Vec::new()).await.unwrap();
        worker.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 0 })]).await.unwrap();
        queue.forget(id).await.ok();
        assert!(matches!(queue.status(id).await, Err(QueueError::NotFound { .. })));
    }
    for id in [short_lived, deleted, withdrawn] {
        let body = serde_json::to_vec(&Submitted { id: id.clone(), spec: task("again") }).unwrap();
        queue.rabbit.publish(&id, &body).await.unwrap();
    }
    let last = queue.submit(task("last")).await.unwrap();
    let reply = worker.say(1, 20_000, Vec::new()).await.unwrap();
    assert_eq!(reply.tasks[0].1.command, ["last"]);
    worker.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 0 })]).await.unwrap();
    until(queue, &last, TaskState::Succeeded).await;
}

async fn a_container_waits_for_a_worker_with_an_engine(place: &Fixture, queue: &BrokerQueue) {
    let container = Some(Container { image: "ubuntu".to_owned(), name: None });
    let id = queue.submit(TaskSpec { container, ..task("inside") }).await.unwrap();
    queue.submit(task("behind")).await.unwrap();
    let mut without = Worker::attach(place).await;
    let reply = without.say(1, 20_000, Vec::new()).await.unwrap();
    assert_eq!(reply.tasks[0].1.command, ["behind"]);
    without.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 0 })]).await.unwrap();
    assert_eq!(queue.status(&id).await.unwrap().state, TaskState::Waiting);
    // Its messages return with its connection.
    drop(without);
    let mut with = Worker::with(place, &Attach { containers: true, ..Attach::default() }).await;
    let reply = with.say(1, 20_000, Vec::new()).await.unwrap();
    assert_eq!(reply.tasks[0].1.command, ["inside"]);
    with.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 0 })]).await.unwrap();
    until(queue, &id, TaskState::Succeeded).await;
}

async fn what_redis_forgets_runs_on(place: &Fixture, queue: &BrokerQueue) {
    let forget = async || queue.records.run::<()>("redis.call('FLUSHALL')", &[], &[]).await.unwrap();
    let id = queue.submit(task("long")).await.unwrap();
    let mut worker = Worker::attach(place).await;
    let reply = worker.say(1, 20_000, Vec::new()).await.unwrap();
    forget().await;
    while queue.status(&id).await.is_err() {
        assert!(worker.say(1, 500, Vec::new()).await.unwrap().stop.is_empty());
    }
    assert_eq!(queue.status(&id).await.unwrap().state, TaskState::Running);
    forget().await;
    worker.say(0, 0, vec![ended(&reply, 0, Outcome::Exited { code: 0 })]).await.unwrap();
    assert_eq!(until(queue, &id, TaskState::Succeeded).await.spec.command, ["long"]);
}
