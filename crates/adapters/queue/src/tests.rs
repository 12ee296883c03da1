//! Tests the queue on a real disk and on a real server, with simulated workers.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use muster_queue::{Now, Settings};
use muster_queue_port::{Frontend, QueueError, WorkSource as _};
use muster_task::{
    Attach, DataFile, Ended, Exchange, Items, Outcome, Output, OutputChunk, Reply, RerunRequest, Resources, RunId,
    SharedFile, Stream, TaskId, TaskSet, TaskSpec, TaskState, WorkerId,
};
use muster_testkit::Postgres;
use muster_types::Timestamp;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::{Filter, ItemFilter, Place, ScheduleEntry, Submission, TaskQueue};

const START_MS: i64 = 1_700_000_000_000;

thread_local! {
    /// Whether the test of this thread uses a server.
    static IS_SHARED: Cell<bool> = const { Cell::new(false) };
}

/// Runs the tests again that do not depend on the boots of a machine.
macro_rules! on_postgres {
    ($($test:ident,)*) => {
        mod on_postgres {$(
            #[test]
            fn $test() {
                super::IS_SHARED.set(true);
                super::$test();
            }
        )*

            #[tokio::test]
            async fn workers_keep_their_runs_through_an_outage_and_on_another_machine() {
                super::IS_SHARED.set(true);
                super::outlast_an_outage().await;
            }
        }
    };
}

on_postgres! {
    a_task_goes_from_its_sender_to_a_worker_and_its_result_back,
    a_restart_changes_nothing_for_workers,
    a_worker_keeps_its_granted_lease_when_the_next_start_has_a_shorter_one,
    nothing_is_given_to_a_worker_that_went_away_while_it_waited,
    several_tasks_are_accepted_together_or_not_at_all,
    failed_tasks_are_run_again_with_what_succeeded_kept,
    a_waiting_worker_hears_of_work_and_of_its_own_later_request,
    output_is_kept_once_however_often_it_comes,
    a_client_cannot_act_for_the_worker_of_another,
    other_programs_know_tasks_by_their_long_names,
    other_programs_get_all_of_a_long_output,
    schedules_of_clusters_wait_for_their_list_and_leave_those_of_users_alone,
    schedules_submit_when_they_are_due,
    a_bulk_request_does_not_delay_others,
    a_text_is_cut_between_letters_and_says_so,
    a_worker_that_leaves_is_not_taken_for_a_free_one,
    workers_that_claim_any_number_of_cpus_do_not_stop_the_queue,
    a_request_without_tasks_can_be_repeated_with_its_key,
    no_input_makes_the_database_fail,
    a_rerun_revives_later_steps_and_refuses_what_cannot_run,
    a_rerun_takes_chosen_items_and_changes_and_keeps_earlier_attempts,
    items_must_agree_on_their_shared_files,
    an_item_whose_output_was_overwritten_fails_too,
    a_failure_counts_only_for_its_round_of_a_group,
    a_queue_from_before_the_last_migration_is_listed_and_rerun,
}

struct Bench {
    place: Place,
    passed_ms: Arc<AtomicU64>,
    queue: Option<TaskQueue>,
    turn: u64,
    seen: u64,
    settings: Settings,
    /// While it is locked, the queue does nothing.
    gate: Arc<Mutex<()>>,
    postgres: Option<Postgres>,
    _folder: TempDir,
}

impl Bench {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (passed_ms, settings) = (Arc::new(AtomicU64::new(0)), Settings::default());
        let (postgres, gate) = (IS_SHARED.get().then(Postgres::start), Arc::default());
        let place =
            postgres.as_ref().map_or_else(|| Place::Folder(folder.path().to_owned()), |it| Place::Server(it.open()));
        let mut bench =
            Self { place, passed_ms, queue: None, turn: 0, seen: 0, settings, gate, postgres, _folder: folder };
        bench.open("boot 1");
        bench
    }

    fn open(&mut self, boot: &str) {
        self.queue = None;
        let (passed, gate) = (Arc::clone(&self.passed_ms), Arc::clone(&self.gate));
        let clock = move || {
            drop(gate.lock());
            let steady_ms = passed.load(Ordering::Relaxed);
            Now { steady_ms, wall_ms: START_MS + i64::try_from(steady_ms).unwrap() }
        };
        let queue = TaskQueue::open_with(self.place.clone(), self.settings.clone(), Arc::new(clock), boot.to_owned());
        self.queue = Some(queue.unwrap());
    }

    fn queue(&self) -> &TaskQueue {
        self.queue.as_ref().unwrap()
    }

    async fn submit(&self, specs: Vec<TaskSpec>) -> TaskSet {
        self.queue().submit(Submission::new(specs, None).unwrap()).await.unwrap()
    }

    async fn worker(&self) -> WorkerId {
        let total = Resources { cpu_milli: 2000, ..Resources::default() };
        self.queue().attach(&Attach { name: "w1".into(), total, ..Attach::default() }).await.unwrap().worker
    }

    async fn exchange(&mut self, worker: WorkerId, ended: Vec<Ended>) -> Result<Reply, QueueError> {
        self.turn += 1;
        let hold = Resources { cpu_milli: 2000, ..Resources::default() };
        let request = Exchange { turn: self.turn, seen: self.seen, hold, ended, ..Exchange::default() };
        let reply = self.queue().exchange(worker, &request).await?;
        self.seen = self.seen.max(reply.number);
        Ok(reply)
    }

    /// Runs all that can run, with these exit codes.
    async fn work(&mut self, worker: WorkerId, code: impl Fn(RunId) -> i32) {
        let mut results = Vec::new();
        loop {
            let runs = self.exchange(worker, results).await.unwrap().runs;
            if runs.is_empty() {
                return;
            }
            results = runs.iter().map(|run| ended(run.id, code(run.id), "")).collect();
        }
    }

    /// The queued tasks, followed by the refusals.
    async fn rerun(&self, ids: &str, change: impl FnOnce(&mut RerunRequest)) -> String {
        let mut request = RerunRequest::new(ids.parse().unwrap());
        change(&mut request);
        let result = self.queue().rerun(request, None).await.unwrap();
        format!("{}{}", result.ids, result.refused.concat())
    }

    /// The value, state and attempts of each item.
    async fn table(&self, id: u64) -> String {
        let filter = ItemFilter { from: 0, limit: 100, is_failed_only: false };
        let items = self.queue().items(TaskId(id), filter).await.unwrap().items.into_iter();
        let rows = items.map(|item| format!("{} {} {}", item.value.unwrap(), item.state.as_str(), item.attempts));
        rows.collect::<Vec<_>>().join(", ")
    }

    async fn view(&self, id: u64) -> muster_task::TaskView {
        let filter = Filter { ids: Some([TaskId(id)].into_iter().collect()), ..Filter::default() };
        self.queue().list(filter, 1).await.unwrap().pop().unwrap()
    }
}

fn spec(command: &str) -> TaskSpec {
    TaskSpec { command: command.split(' ').map(str::to_owned).collect(), ..TaskSpec::default() }
}

fn ended(run: RunId, code: i32, stdout: &str) -> Ended {
    let stdout = Output(stdout.as_bytes().to_owned());
    Ended { duration_us: 5, stdout, ..Ended::new(run, Outcome::Exited { code }, Timestamp::UNIX_EPOCH) }
}

#[tokio::test]
async fn a_task_goes_from_its_sender_to_a_worker_and_its_result_back() {
    let mut bench = Bench::new();
    let ids = bench.submit(vec![spec("echo a"), spec("false")]).await;
    assert_eq!(ids.to_string(), "1-2");
    let worker = bench.worker().await;
    let reply = bench.exchange(worker, Vec::new()).await.unwrap();
    let commands: Vec<_> = reply.tasks.iter().map(|(id, spec)| (id.0, spec.command.join(" "))).collect();
    assert_eq!(commands, [(1, "echo a".to_owned()), (2, "false".to_owned())]);
    assert_eq!(bench.view(1).await.state, TaskState::Running);
    let results = vec![ended(reply.runs[0].id, 0, "a\n"), ended(reply.runs[1].id, 1, "")];
    bench.exchange(worker, results).await.unwrap();
    assert!(bench.queue().wait(ids.clone(), Duration::from_mins(1)).await.unwrap());
    let (first, second) = (bench.view(1).await, bench.view(2).await);
    assert_eq!((first.state, first.worker.as_deref()), (TaskState::Succeeded, Some("w1")));
    assert_eq!((second.state, second.outcome), (TaskState::Failed, Some(Outcome::Exited { code: 1 })));
    let progress = bench.queue().progress(ids).await.unwrap();
    assert_eq!((progress.tasks, progress.over, progress.unsuccessful), (2, 2, 1));
    assert_eq!(bench.queue().runs(TaskId(1), 0, 9).await.unwrap()[0].stdout.0, b"a\n");
}

#[tokio::test]
async fn a_restart_changes_nothing_for_workers() {
    let mut bench = Bench::new();
    let values = ["a", "b", "c"].map(str::to_owned).to_vec();
    bench.submit(vec![TaskSpec { items: Some(Items::Values(values)), ..spec("echo {{.}}") }]).await;
    let worker = bench.worker().await;
    let reply = bench.exchange(worker, Vec::new()).await.unwrap();
    let got: Vec<_> = reply.runs.iter().filter_map(|run| run.value.as_deref()).collect();
    assert_eq!(got, ["a", "b"]);
    bench.exchange(worker, vec![ended(reply.runs[0].id, 0, "a")]).await.unwrap();
    bench.open("boot 1");
    let counts = bench.view(1).await.items.unwrap();
    assert_eq!((counts.total, counts.running, counts.succeeded), (3, 2, 1));
    // Everything is sent again, since it is unknown what the worker received.
    let again = bench.exchange(worker, Vec::new()).await.unwrap().runs;
    let last = RunId { task: TaskId(1), item: 2, attempt: 1 };
    assert_eq!(again.iter().map(|run| run.id).collect::<Vec<_>>(), [reply.runs[1].id, last]);
    bench.exchange(worker, vec![ended(reply.runs[1].id, 0, "b"), ended(last, 0, "c")]).await.unwrap();
    assert_eq!(bench.view(1).await.state, TaskState::Succeeded);
    // The next task gets the next number.
    assert_eq!(bench.submit(vec![spec("true")]).await.to_string(), "2");
}

#[tokio::test]
async fn after_another_boot_nothing_begins_before_old_leases_are_over() {
    let mut bench = Bench::new();
    bench.submit(vec![spec("true")]).await;
    let old = bench.worker().await;
    assert_eq!(bench.exchange(old, Vec::new()).await.unwrap().runs.len(), 1);
    bench.open("boot 2");
    assert!(matches!(bench.exchange(old, Vec::new()).await, Err(QueueError::Gone { .. })));
    let new = bench.worker().await;
    assert!(bench.exchange(new, Vec::new()).await.unwrap().runs.is_empty());
    bench.passed_ms.fetch_add(64_000, Ordering::Relaxed);
    assert!(bench.exchange(new, Vec::new()).await.unwrap().runs.is_empty());
    bench.passed_ms.fetch_add(1_000, Ordering::Relaxed);
    let third = bench.worker().await;
    let runs = bench.exchange(third, Vec::new()).await.unwrap().runs;
    assert_eq!(runs[0].id.attempt, 2);
}

#[tokio::test]
async fn a_worker_keeps_its_granted_lease_when_the_next_start_has_a_shorter_one() {
    let mut bench = Bench::new();
    bench.submit(vec![spec("true")]).await;
    let old = bench.worker().await;
    assert_eq!(bench.exchange(old, Vec::new()).await.unwrap().runs.len(), 1);
    bench.settings.lease_ms = 2000;
    for boot in ["boot 1", "boot 2"] {
        bench.open(boot);
        bench.passed_ms.fetch_add(64_000, Ordering::Relaxed);
        let new = bench.worker().await;
        assert!(bench.exchange(new, Vec::new()).await.unwrap().runs.is_empty(), "{boot}");
    }
    bench.passed_ms.fetch_add(1_000, Ordering::Relaxed);
    let new = bench.worker().await;
    assert_eq!(bench.exchange(new, Vec::new()).await.unwrap().runs[0].id.attempt, 2);
}

#[tokio::test]
async fn nothing_is_given_to_a_worker_that_went_away_while_it_waited() {
    let mut bench = Bench::new();
    let gone = bench.worker().await;
    let hold = Resources { cpu_milli: 2000, ..Resources::default() };
    let request = Exchange { turn: 1, hold, wait_ms: 20_000, ..Exchange::default() };
    let asked = bench.queue().exchange(gone, &request);
    assert!(tokio::time::timeout(Duration::from_millis(50), asked).await.is_err());
    bench.submit(vec![spec("true")]).await;
    let worker = bench.worker().await;
    assert_eq!(bench.exchange(worker, Vec::new()).await.unwrap().runs.len(), 1);
}

#[tokio::test]
async fn several_tasks_are_accepted_together_or_not_at_all() {
    let bench = Bench::new();
    let refused = bench.queue().submit(Submission::new(vec![spec("true"), after("77")], None).unwrap()).await;
    let message = muster_stdx::chain(&refused.unwrap_err());
    assert!(message.contains("task 2 of 2 was rejected") && message.contains("77"), "{message}");
    assert!(bench.queue().list(Filter::default(), 9).await.unwrap().is_empty());
    let grouped = TaskSpec { group: Some("g".into()), ..spec("true") };
    let key = Some("once".to_owned());
    let batch = Submission::new(vec![grouped, after("group:g")], key).unwrap();
    let first = bench.queue().submit(batch.clone()).await.unwrap();
    assert_eq!((first.to_string().as_str(), bench.queue().submit(batch).await.unwrap()), ("1-2", first.clone()));
    assert_eq!(bench.view(2).await.reason.unwrap(), "it depends on group g, which has not ended");
}

#[tokio::test]
async fn failed_tasks_are_run_again_with_what_succeeded_kept() {
    let mut bench = Bench::new();
    let items = Some(Items::range(1, 2, 1));
    let ids = bench.submit(vec![TaskSpec { items, ..spec("x {{.}}") }]).await;
    let worker = bench.worker().await;
    let runs = bench.exchange(worker, Vec::new()).await.unwrap().runs;
    bench.exchange(worker, vec![ended(runs[0].id, 0, ""), ended(runs[1].id, 1, "")]).await.unwrap();
    assert_eq!(bench.view(1).await.state, TaskState::Failed);
    assert_eq!(bench.rerun("1", |_| ()).await, ids.to_string());
    let runs = bench.exchange(worker, Vec::new()).await.unwrap().runs;
    assert_eq!(runs.iter().map(|run| run.id).collect::<Vec<_>>(), [RunId { task: TaskId(1), item: 1, attempt: 2 }]);
    bench.exchange(worker, vec![ended(runs[0].id, 0, "")]).await.unwrap();
    assert_eq!(bench.view(1).await.state, TaskState::Succeeded);
    assert_eq!(bench.rerun("1", |_| ()).await, "");
}

#[tokio::test]
async fn a_waiting_worker_hears_of_work_and_of_its_own_later_request() {
    let bench = Bench::new();
    let worker = bench.worker().await;
    let ask = |turn| {
        let hold = Resources { cpu_milli: 2000, ..Resources::default() };
        let (queue, request) = (bench.queue().clone(), Exchange { turn, hold, wait_ms: 20_000, ..Exchange::default() });
        async move { queue.exchange(worker, &request).await.unwrap() }
    };
    let (first, second) = (ask(1), ask(2));
    let submit = async {
        bench.submit(vec![spec("true")]).await;
    };
    let (first, second, ()) = tokio::join!(first, second, submit);
    assert_eq!((first.runs.len(), second.runs.len()), (0, 1));
}

#[tokio::test]
async fn output_is_kept_once_however_often_it_comes() {
    let mut bench = Bench::new();
    bench.submit(vec![spec("x")]).await;
    let worker = bench.worker().await;
    let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
    let chunk = |offset, text: &str| OutputChunk { run, stream: Stream::Stdout, offset, data: Output(text.into()) };
    bench.queue().output(worker, &[chunk(0, "abc"), chunk(3, "def")]).await.unwrap();
    bench.queue().output(worker, &[chunk(3, "defgh")]).await.unwrap();
    assert_eq!(bench.queue().read_output(run, Stream::Stdout, 2, 100).await.unwrap().unwrap(), b"cdefgh");
    assert_eq!(bench.queue().read_output(run, Stream::Stderr, 0, 100).await.unwrap(), None);
}

#[tokio::test]
async fn a_client_cannot_act_for_the_worker_of_another() {
    let mut bench = Bench::new();
    bench.submit(vec![spec("x")]).await;
    let worker = bench.worker().await;
    let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
    let request = Exchange { turn: 9, by: "w2".into(), ended: vec![ended(run, 0, "")], ..Exchange::default() };
    assert!(matches!(bench.queue().exchange(worker, &request).await, Err(QueueError::Gone { .. })));
    let chunk = OutputChunk { run, stream: Stream::Stdout, offset: 0, data: Output("no".into()) };
    bench.queue().output_by(worker, "w2".into(), vec![chunk]).await.unwrap();
    assert_eq!(bench.queue().read_output(run, Stream::Stdout, 0, 100).await.unwrap(), None);
    assert_eq!(bench.view(1).await.state, TaskState::Running);
}

#[tokio::test]
async fn other_programs_know_tasks_by_their_long_names() {
    let mut bench = Bench::new();
    let queue = bench.queue().clone();
    let id = Frontend::submit(&queue, spec("echo a")).await.unwrap();
    assert_eq!((id.len(), &id[..5]), (41, "task_"));
    assert_eq!(queue.status(&id).await.unwrap().state, TaskState::Waiting);
    let worker = bench.worker().await;
    let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
    bench.exchange(worker, vec![ended(run, 0, "a\n")]).await.unwrap();
    let status = queue.status(&id).await.unwrap();
    assert_eq!((status.state, status.stdout.0), (TaskState::Succeeded, b"a\n".to_vec()));
    // The number alone is not accepted as a name.
    let guessed = format!("task_00000000-0000-4000-8000-{}", &id[id.len() - 12..]);
    assert!(matches!(queue.status(&guessed).await, Err(QueueError::NotFound { .. })));
    Frontend::forget(&queue, &id).await.unwrap();
    assert!(matches!(queue.status(&id).await, Err(QueueError::NotFound { .. })));
    assert!(matches!(queue.status("task_x").await, Err(QueueError::NotFound { .. })));
}

#[tokio::test]
async fn other_programs_get_all_of_a_long_output() {
    let mut bench = Bench::new();
    let queue = bench.queue().clone();
    let id = Frontend::submit(&queue, spec("x")).await.unwrap();
    let worker = bench.worker().await;
    let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
    let chunk = OutputChunk { run, stream: Stream::Stdout, offset: 0, data: Output("head and tail".into()) };
    queue.output(worker, &[chunk]).await.unwrap();
    bench.exchange(worker, vec![Ended { stdout_bytes: 13, ..ended(run, 0, "head") }]).await.unwrap();
    assert_eq!(queue.result(&id).await.unwrap().stdout.0, b"head and tail");
}

fn schedule(name: &str, cron: &str) -> ScheduleEntry {
    let (cron, overlap, task) = (cron.to_owned(), "skip".to_owned(), spec("true"));
    let request = muster_task::ScheduleRequest { cron, overlap, delay_ms: None, deadline_ms: None, task };
    ScheduleEntry::new(name.to_owned(), request)
}

#[tokio::test]
async fn schedules_of_clusters_wait_for_their_list_and_leave_those_of_users_alone() {
    let bench = Bench::new();
    let of_cluster = |name| {
        let mut entry = ScheduleEntry { cluster: Some("lab".into()), ..schedule(name, "* * * * *") };
        (entry.schedule.delay_ms, entry.schedule.deadline_ms) = (Some(5000), Some(9000));
        entry
    };
    let tasks = async || {
        bench.queue().stats().await.unwrap();
        bench.queue().list(Filter::default(), 9).await.unwrap()
    };
    let own = bench.queue().put_schedule(schedule("lab/own", "@yearly")).await.unwrap();
    // As after a restart.
    bench.queue().put_schedule(of_cluster("lab/a")).await.unwrap();
    bench.passed_ms.fetch_add(60_000, Ordering::Relaxed);
    assert!(tasks().await.is_empty());
    bench.queue().set_cluster_schedules(vec![of_cluster("lab/a"), of_cluster("lab/own")]).await.unwrap();
    let started = tasks().await;
    assert_eq!(started.len(), 1);
    let times = [started[0].spec.not_before, started[0].spec.deadline].map(|at| at.unwrap().as_millisecond());
    assert_eq!(times, [START_MS + 65_000, START_MS + 69_000]);
    assert!(bench.queue().put_schedule(schedule("lab/a", "@daily")).await.is_err());
    assert!(bench.queue().remove_schedule("lab/a".into()).await.is_err());
    bench.queue().set_cluster_schedules(Vec::new()).await.unwrap();
    assert_eq!(bench.queue().schedules().await.unwrap(), [own]);
}

#[tokio::test]
async fn a_schedule_whose_items_are_refused_leaves_a_failed_task() {
    let bench = Bench::new();
    let mut entry = schedule("lab/a", "* * * * *");
    entry.schedule.task = TaskSpec { outputs: vec![DataFile::output("out:s3://b/{{.}}").unwrap()], ..list("a a") };
    assert!(bench.queue().put_schedule(entry.clone()).await.is_err());
    bench.queue().set_cluster_schedules(vec![ScheduleEntry { cluster: Some("lab".into()), ..entry }]).await.unwrap();
    bench.passed_ms.fetch_add(60_000, Ordering::Relaxed);
    bench.queue().stats().await.unwrap();
    let task = bench.view(1).await;
    assert_eq!(task.state, TaskState::Failed);
    assert!(task.reason.unwrap().starts_with("its schedule cannot run: the items 1 and 2 would store `out`"));
}

#[tokio::test]
async fn schedules_submit_when_they_are_due() {
    let bench = Bench::new();
    let entry = schedule("m", "* * * * *");
    let added = bench.queue().put_schedule(entry).await.unwrap();
    assert_eq!(added.next_ms, Some(START_MS - START_MS % 60_000 + 60_000));
    for _ in 0..3 {
        bench.passed_ms.fetch_add(60_000, Ordering::Relaxed);
        bench.queue().stats().await.unwrap();
    }
    // The first one still waits, so the others were skipped.
    assert_eq!(bench.queue().list(Filter::default(), 9).await.unwrap().len(), 1);
    assert!(bench.queue().put_schedule(schedule("m", "x")).await.is_err());
    assert!(bench.queue().remove_schedule("m".into()).await.unwrap().is_some());
}

#[tokio::test]
async fn a_bulk_request_does_not_delay_others() {
    let bench = Bench::new();
    let all = bench.submit(vec![spec("true"); 12_000]).await;
    let is_cancelled = AtomicBool::new(false);
    let cancel = async {
        let cancelled = bench.queue().cancel(all.clone(), "too many".into()).await.unwrap();
        is_cancelled.store(true, Ordering::Relaxed);
        cancelled
    };
    let submit = async {
        bench.submit(vec![spec("true")]).await;
        is_cancelled.load(Ordering::Relaxed)
    };
    // Both are requested before either is done.
    let held = bench.gate.lock();
    let (cancelled, was_cancelled, ()) = tokio::join!(cancel, submit, async move { drop(held) });
    assert_eq!((cancelled, was_cancelled), (all.clone(), false));

    // They disappear for clients first, and then from disk: at 200 per second this would take a minute.
    bench.queue().forget(all.clone()).await.unwrap();
    let left = bench.queue().list(Filter::default(), 9).await.unwrap();
    assert_eq!(left.iter().map(|task| task.id.0).collect::<Vec<_>>(), [12_001]);
    assert_eq!(bench.queue().progress(all).await.unwrap().tasks, 0);
    let database = bench.place.connect().unwrap();
    let rows = || database.one("SELECT count(*) FROM task", &[]).unwrap().get::<i64>(0).unwrap();
    muster_testkit::wait_for("the tasks to be removed", Duration::from_secs(40), || (rows() == 1).then_some(()));
}

#[tokio::test]
async fn a_text_is_cut_between_letters_and_says_so() {
    let mut bench = Bench::new();
    bench.submit(vec![spec("x")]).await;
    let worker = bench.worker().await;
    let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
    let cut = Ended { stdout: Output(b"caf\xc3".to_vec()), stdout_bytes: 5, ..ended(run, 0, "") };
    bench.exchange(worker, vec![cut]).await.unwrap();
    let run = bench.queue().runs(TaskId(1), 0, 1).await.unwrap().pop().unwrap();
    assert_eq!((run.stdout.0.as_slice(), run.stdout_bytes, run.stdout_truncated), (&b"caf"[..], 5, true));
    assert!(!run.stderr_truncated);
}

#[tokio::test]
async fn a_schedule_may_wait_for_the_next_boot() {
    let mut bench = Bench::new();
    let entry = schedule("b", "@reboot");
    bench.queue().put_schedule(entry).await.unwrap();
    for (boot, tasks) in [("boot 1", 0), ("boot 2", 1), ("boot 2", 1)] {
        bench.open(boot);
        assert_eq!(bench.queue().list(Filter::default(), 9).await.unwrap().len(), tasks, "{boot}");
    }
}

#[tokio::test]
async fn a_worker_that_leaves_is_not_taken_for_a_free_one() {
    let mut bench = Bench::new();
    let worker = bench.worker().await;
    bench.exchange(worker, Vec::new()).await.unwrap();
    let nothing = Resources { cpu_milli: 0, ..Resources::default() };
    let leaving = Exchange { turn: 9, hold: nothing, ..Exchange::default() };
    bench.queue().exchange(worker, &leaving).await.unwrap();
    assert!(bench.queue().workers().await.unwrap().is_empty());
    bench.submit(vec![TaskSpec { needs: Resources { cpu_milli: 0, ..Resources::default() }, ..spec("true") }]).await;
    assert!(bench.queue().exchange(worker, &Exchange { turn: 10, ..leaving }).await.unwrap().runs.is_empty());
    for _ in 0..2 {
        let why = bench.view(1).await.reason.unwrap();
        assert!(why.starts_with("w1, which could take it, was drained or stopped"), "{why}");
        assert!(bench.view(1).await.lacks_worker);
        // It is remembered after its lease has expired.
        bench.passed_ms.fetch_add(70_000, Ordering::Relaxed);
    }
    bench.worker().await;
    let view = bench.view(1).await;
    assert!(!view.lacks_worker && !view.reason.unwrap().contains("drained"));
}

#[tokio::test]
async fn workers_that_claim_any_number_of_cpus_do_not_stop_the_queue() {
    let bench = Bench::new();
    for name in ["w1", "w2"] {
        let total = Resources { cpu_milli: u64::MAX, ..Resources::default() };
        bench.queue().attach(&Attach { name: name.into(), total, ..Attach::default() }).await.unwrap();
    }
    assert_eq!(bench.queue().forecast(None).await.unwrap().1, u64::MAX);
}

#[tokio::test]
async fn a_request_without_tasks_can_be_repeated_with_its_key() {
    let bench = Bench::new();
    for _ in 0..2 {
        let batch = Submission::new(Vec::new(), Some("nothing".to_owned())).unwrap();
        assert!(bench.queue().submit(batch).await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn no_input_makes_the_database_fail() {
    let mut bench = Bench::new();
    let name = "a\u{1}b";
    let task = TaskSpec { keep_ms: Some(u64::MAX), ..spec("true") };
    let key =
        (0..2000_u32).map(|number| format!("{:x}", number.wrapping_mul(2_654_435_761))).collect::<Vec<_>>().join("\0");
    let submit = || Submission::new(vec![task.clone()], Some(key.clone())).unwrap();
    let ids = bench.queue().submit(submit()).await.unwrap();
    assert_eq!(bench.queue().submit(submit()).await.unwrap(), ids);
    let total = Resources { cpu_milli: 2000, ..Resources::default() };
    let worker =
        bench.queue().attach(&Attach { name: format!("{name}\0"), total, ..Attach::default() }).await.unwrap().worker;
    let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
    bench.exchange(worker, vec![ended(run, 0, "\0")]).await.unwrap();
    let view = bench.view(1).await;
    assert_eq!((view.state, view.worker), (TaskState::Succeeded, Some(format!("{name}\0"))));
    let beyond = Filter { ids: Some([TaskId(u64::MAX - 1)].into_iter().collect()), ..Filter::default() };
    assert!(bench.queue().list(beyond, 9).await.unwrap().is_empty());
}

fn after(dependencies: &str) -> TaskSpec {
    TaskSpec { after: dependencies.split(' ').map(|text| text.parse().unwrap()).collect(), ..spec("true") }
}

fn list(values: &str) -> TaskSpec {
    TaskSpec { items: Some(Items::Values(values.split(' ').map(str::to_owned).collect())), ..spec("x {{.}}") }
}

#[tokio::test]
async fn a_rerun_revives_later_steps_and_refuses_what_cannot_run() {
    let mut bench = Bench::new();
    let unique = TaskSpec { unique: Some("key".into()), ..spec("true") };
    for task in [spec("true"), unique.clone(), after("1"), after("3"), after("1 2"), after("1")] {
        bench.submit(vec![task]).await;
    }
    bench.queue().cancel("6".parse().unwrap(), "not wanted".into()).await.unwrap();
    let worker = bench.worker().await;
    bench.work(worker, |_| 1).await;
    assert!(bench.rerun("3", |_| ()).await.starts_with("task 3 cannot run again: it runs after 1, which did not"));
    assert_eq!(bench.rerun("1", |_| ()).await, "1,3-4");
    bench.submit(vec![unique]).await;
    assert!(bench.rerun("2", |_| ()).await.contains("task 7 has the same unique key"));
    bench.work(worker, |_| 0).await;
    assert_eq!(bench.rerun("2", |_| ()).await, "2,5");
    bench.work(worker, |_| 0).await;
    assert_eq!(bench.queue().progress("1-7".parse().unwrap()).await.unwrap().unsuccessful, 1);
    assert_eq!(bench.view(6).await.reason.unwrap(), "not wanted");
}

#[tokio::test]
async fn a_rerun_takes_chosen_items_and_changes_and_keeps_earlier_attempts() {
    let mut bench = Bench::new();
    bench.submit(vec![TaskSpec { max_failures: 1.try_into().ok(), ..list("a b c d") }]).await;
    let worker = bench.worker().await;
    bench.work(worker, |run| i32::from(run.item == 1)).await;
    assert_eq!(bench.table(1).await, "a succeeded 1, b failed 1, c cancelled 0, d cancelled 0");

    bench.rerun("1", |request| (request.items, request.timeout_ms) = (Some(vec![2, 4]), Some(9000))).await;
    let reply = bench.exchange(worker, Vec::new()).await.unwrap();
    assert_eq!(reply.tasks[0].1.timeout_ms, Some(9000));
    let returned = Ended::new(reply.runs[0].id, Outcome::Returned, Timestamp::UNIX_EPOCH);
    let again = bench.exchange(worker, vec![returned, ended(reply.runs[1].id, 0, "")]).await.unwrap().runs.remove(0);
    assert_eq!((again.id.attempt, again.returned), (3, 1));
    bench.exchange(worker, vec![ended(again.id, 0, "")]).await.unwrap();
    assert_eq!(bench.table(1).await, "a succeeded 1, b succeeded 2, c cancelled 0, d succeeded 1");
    assert_eq!(bench.view(1).await.state, TaskState::Cancelled);
    let earlier = bench.queue().earlier_runs(TaskId(1), 1, 1).await.unwrap();
    let earlier: Vec<_> = earlier.into_iter().map(|run| (run.attempt, run.outcome.unwrap())).collect();
    assert_eq!(earlier, [(1, Outcome::Exited { code: 1 })]);

    bench.rerun("1", |_| ()).await;
    assert_eq!(bench.rerun("1", |request| (request.copy, request.items) = (true, Some(vec![1, 3]))).await, "2");
    bench.work(worker, |_| 0).await;
    assert_eq!(bench.view(1).await.state, TaskState::Succeeded);
    bench.rerun("2", |request| request.all = true).await;
    bench.work(worker, |_| 0).await;
    assert_eq!(bench.table(2).await, "a succeeded 2, c succeeded 2");
}

#[tokio::test]
async fn items_must_agree_on_their_shared_files() {
    let mut bench = Bench::new();
    bench.submit(vec![list("a b c d e")]).await;
    let worker = bench.worker().await;
    let with = |run, digest: &str| with_shared_file(run, digest, false);
    let runs = bench.exchange(worker, Vec::new()).await.unwrap().runs;
    let runs = bench.exchange(worker, vec![with(runs[0].id, "old"), with(runs[1].id, "old")]).await.unwrap().runs;
    bench.exchange(worker, vec![with(runs[0].id, "old"), with(runs[1].id, "new")]).await.unwrap();
    assert_eq!(bench.table(1).await, "a succeeded 1, b succeeded 1, c succeeded 1, d failed 1, e cancelled 0");
    assert!(bench.view(1).await.error.unwrap().starts_with("s3://b/file has changed since item 1 read it"));
}

fn with_shared_file(run: RunId, digest: &str, is_output: bool) -> Ended {
    let file = SharedFile { name: "s3://b/file".into(), digest: digest.into(), is_output };
    Ended { shared_files: vec![file], ..ended(run, 0, "") }
}

#[tokio::test]
async fn a_rerun_accepts_a_changed_input_only_after_reporting_it() {
    let mut bench = Bench::new();
    bench.submit(vec![list("a b")]).await;
    let worker = bench.worker().await;
    let runs = bench.exchange(worker, Vec::new()).await.unwrap().runs;
    bench.exchange(worker, vec![with_shared_file(runs[0].id, "old", false), ended(runs[1].id, 1, "")]).await.unwrap();
    for expected in ["a succeeded 1, b failed 2", "a succeeded 1, b succeeded 3"] {
        bench.rerun("1", |_| ()).await;
        let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
        bench.exchange(worker, vec![with_shared_file(run, "new", false)]).await.unwrap();
        assert_eq!(bench.table(1).await, expected);
    }
}

#[tokio::test]
async fn an_item_whose_output_was_overwritten_fails_too() {
    let mut bench = Bench::new();
    let worker = bench.worker().await;
    for (task, results_per_exchange) in [(1, 1), (2, 2)] {
        bench.submit(vec![list("a b")]).await;
        let runs = bench.exchange(worker, Vec::new()).await.unwrap().runs;
        let results = [with_shared_file(runs[0].id, "a", true), with_shared_file(runs[1].id, "b", true)];
        for results in results.chunks(results_per_exchange) {
            bench.exchange(worker, results.to_vec()).await.unwrap();
        }
        assert_eq!(bench.table(task).await, "a failed 1, b failed 1");
        let view = bench.view(task).await;
        assert_eq!(view.items.map(|items| (items.succeeded, items.failed)), Some((0, 2)));
        assert!(view.error.unwrap().starts_with("item 2 has overwritten s3://b/file"));
    }
}

#[tokio::test]
async fn a_rerun_waits_for_its_dependencies_after_a_restart() {
    let mut bench = Bench::new();
    bench.submit(vec![spec("true")]).await;
    bench.submit(vec![after("1")]).await;
    let worker = bench.worker().await;
    bench.work(worker, |_| 0).await;
    assert_eq!(bench.rerun("1-2", |request| request.all = true).await, "1-2");
    bench.open("boot 1");
    bench.work(worker, |run| i32::from(run.task == TaskId(1))).await;
    let follower = bench.view(2).await;
    assert_eq!((follower.state, follower.attempts), (TaskState::Cancelled, 1));
}

#[tokio::test]
async fn a_rerun_raises_the_limit_of_failures_and_a_copy_keeps_the_index_of_its_item() {
    let mut bench = Bench::new();
    bench.submit(vec![TaskSpec { max_failures: 2.try_into().ok(), ..list("a b c") }]).await;
    let worker = bench.worker().await;
    bench.work(worker, |_| 1).await;
    bench.rerun("1", |request| request.max_failures = 3.try_into().ok()).await;
    bench.work(worker, |run| i32::from(run.item < 2)).await;
    assert_eq!(bench.table(1).await, "a failed 2, b failed 2, c succeeded 1");

    bench.rerun("1", |request| (request.copy, request.items) = (true, Some(vec![3]))).await;
    let copy = bench.exchange(worker, Vec::new()).await.unwrap().tasks.remove(0).1;
    assert_eq!((copy.original_index(0), &copy.items), (2, &list("c").items));
}

#[tokio::test]
async fn a_failure_counts_only_for_its_round_of_a_group() {
    let mut bench = Bench::new();
    let worker = bench.worker().await;
    for (codes, expected) in
        [([1, 0], TaskState::Cancelled), ([0, 0], TaskState::Succeeded), ([0, 1], TaskState::Cancelled)]
    {
        for code in codes {
            bench.submit(vec![TaskSpec { group: Some("g".into()), ..spec("true") }]).await;
            bench.work(worker, |_| code).await;
        }
        for follower in bench.submit(vec![after("group:g"); 2]).await.iter() {
            bench.work(worker, |_| 0).await;
            assert_eq!(bench.view(follower.0).await.state, expected, "{follower}");
        }
    }
    assert_eq!(bench.rerun("1", |_| ()).await, "1,3-4");
}

#[tokio::test]
async fn a_queue_from_before_the_last_migration_is_listed_and_rerun() {
    let mut bench = Bench::new();
    bench.submit(vec![list("a b")]).await;
    bench.submit(vec![after("1")]).await;
    let worker = bench.worker().await;
    let runs = bench.exchange(worker, Vec::new()).await.unwrap().runs;
    let failed = Ended { stderr: Output("reading\nno such file\n".into()), ..ended(runs[1].id, 1, "") };
    bench.exchange(worker, vec![ended(runs[0].id, 0, ""), failed]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let old = muster_sql::Connection::open(&folder.path().join(crate::QUEUE_FILE), &crate::UNMIGRATED_QUEUE).unwrap();
    let source = bench.place.connect().unwrap();
    source.begin_snapshot().unwrap();
    crate::UNMIGRATED_QUEUE.copy(&source, &old).unwrap();
    source.rollback();
    bench.place = Place::Folder(folder.path().to_owned());
    bench.open("boot 1");

    let filter = ItemFilter { from: 0, limit: 9, is_failed_only: true };
    let item = bench.queue().items(TaskId(1), filter).await.unwrap().items.remove(0);
    assert_eq!((item.number, item.error.as_deref()), (2, Some("no such file")));
    assert_eq!(bench.rerun("1", |_| ()).await, "1-2");
    bench.work(worker, |_| 0).await;
    assert_eq!(bench.table(1).await, "a succeeded 1, b succeeded 2");
    assert_eq!(bench.view(2).await.state, TaskState::Succeeded);
}

async fn outlast_an_outage() {
    let mut bench = Bench::new();
    bench.submit(vec![spec("true")]).await;
    let worker = bench.worker().await;
    let run = bench.exchange(worker, Vec::new()).await.unwrap().runs[0].id;
    bench.postgres.as_mut().unwrap().stop();
    for _ in 0..3 {
        assert!(matches!(
            bench.exchange(worker, Vec::new()).await,
            Err(QueueError::Disk(_) | QueueError::Unavailable(_))
        ));
        bench.passed_ms.fetch_add(40_000, Ordering::Relaxed);
    }
    assert!(matches!(bench.exchange(worker, Vec::new()).await, Err(QueueError::Disk(_))));
    assert!(bench.queue().stats().await.is_err());
    bench.postgres.as_mut().unwrap().start_again();
    muster_testkit::wait_for("the connection", muster_testkit::PATIENCE, || {
        bench.place.connect().ok()?.one("SELECT 1", &[]).ok()
    });
    bench.passed_ms.fetch_add(1000, Ordering::Relaxed);
    bench.exchange(worker, Vec::new()).await.unwrap();
    bench.open("boot of another machine");
    bench.exchange(worker, vec![ended(run, 0, "")]).await.unwrap();
    let view = bench.view(1).await;
    assert_eq!((view.state, view.attempts), (TaskState::Succeeded, 1));
}
