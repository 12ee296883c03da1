//! Tests the rules of the queue one by one.

use muster_task::{
    Attach, Dependency, Ended, Exchange, Failure, Items, Limit, Outcome, Resources, RetryRule, RunId, TaskId, TaskSpec,
    TaskState, WorkerId,
};
use muster_types::Timestamp;

use muster_queue::{Accepted, Change, Due, Now, Overlap, PastState, Queue, Refusal, Schedule, Settings};

const START_MS: i64 = 1_700_000_000_000;

struct Bench {
    queue: Queue,
    now: Now,
    over: Vec<(TaskId, TaskState, Option<String>)>,
}

impl Bench {
    fn new() -> Self {
        let now = Now { steady_ms: 0, wall_ms: START_MS };
        Self { queue: Queue::new(Settings::default()), now, over: Vec::new() }
    }

    fn submit(&mut self, change: impl FnOnce(&mut TaskSpec)) -> TaskId {
        self.try_submit(change).unwrap().id
    }

    fn try_submit(&mut self, change: impl FnOnce(&mut TaskSpec)) -> Result<Accepted, Refusal> {
        let mut spec = TaskSpec { command: vec!["true".into()], ..TaskSpec::default() };
        change(&mut spec);
        let over = &self.over;
        let accepted = self.queue.submit(self.now, &spec, &mut |on| match over
            .iter()
            .find(|(id, ..)| id.to_string() == on.to_string())
        {
            Some((_, TaskState::Succeeded, _)) => PastState::Succeeded,
            Some(_) => PastState::NotSucceeded,
            None => PastState::Unknown,
        });
        self.collect();
        accepted
    }

    fn worker(&mut self, cpus: u64) -> WorkerId {
        let total = Resources { cpu_milli: cpus * 1000, memory_bytes: 1 << 30, ..Resources::default() };
        self.queue.attach(self.now, Attach { name: "w".into(), total, ..Attach::default() })
    }

    /// The runs that a worker with this many CPUs gets.
    fn next(&mut self, worker: WorkerId, cpus: u64) -> Vec<RunId> {
        let hold = Resources { cpu_milli: cpus * 1000, memory_bytes: 1 << 30, ..Resources::default() };
        let mut request = Exchange { seen: u64::MAX, hold: hold.clone(), ..Exchange::default() };
        self.queue.process_exchange(self.now, worker, &mut request).unwrap();
        let answer = self.queue.answer(self.now, worker, &hold).unwrap();
        self.collect();
        answer.runs.into_iter().map(|(_, run)| run).collect()
    }

    fn end(&mut self, worker: WorkerId, run: RunId, outcome: Outcome) {
        let ended = vec![Ended { duration_us: 2_000_000, ..Ended::new(run, outcome, Timestamp::UNIX_EPOCH) }];
        self.queue.process_exchange(self.now, worker, &mut Exchange { ended, ..Exchange::default() }).unwrap();
        self.collect();
    }

    fn pass(&mut self, ms: u64) {
        self.now.steady_ms += ms;
        self.now.wall_ms += i64::try_from(ms).unwrap();
        self.queue.tick(self.now);
        self.collect();
    }

    fn collect(&mut self) {
        for change in self.queue.take_changes() {
            if let Change::Over { task, state, reason, .. } = change {
                self.over.push((task, state, reason.map(|reason| reason.to_string())));
            }
        }
    }

    fn explain(&self, id: TaskId) -> String {
        self.queue.explain(self.now, id).map_or_else(String::new, |wait| wait.to_string())
    }
}

fn ids(runs: &[RunId]) -> Vec<u64> {
    runs.iter().map(|run| run.task.0).collect()
}

const OK: Outcome = Outcome::Exited { code: 0 };

#[test]
fn priority_comes_first_and_age_outweighs_it() {
    let mut bench = Bench::new();
    let low = bench.submit(|_| {});
    bench.pass(30_000);
    let high = bench.submit(|spec| spec.priority = 1);
    bench.pass(120_000);
    let late = bench.submit(|spec| spec.priority = 1);
    let worker = bench.worker(8);
    assert_eq!(bench.next(worker, 8).iter().map(|run| run.task).collect::<Vec<_>>(), [high, low, late]);
}

#[test]
fn a_million_items_are_one_record() {
    let mut bench = Bench::new();
    let last = 1_000_000;
    let id = bench.submit(|spec| spec.items = Some(Items::range(1, last, 1)));
    assert_eq!(bench.queue.len(), 1);
    let worker = bench.worker(2);
    let runs = bench.next(worker, 2);
    assert_eq!(runs.iter().map(|run| run.item).collect::<Vec<_>>(), [0, 1]);
    bench.end(worker, runs[0], OK);
    bench.end(worker, runs[1], Outcome::Exited { code: 1 });
    let counts = bench.queue.progress(id).unwrap().counts;
    assert_eq!((counts.total, counts.succeeded, counts.failed, counts.running), (1_000_000, 1, 1, 0));
}

#[test]
fn failures_are_tried_again_by_their_class() {
    let mut bench = Bench::new();
    let id = bench.submit(|spec| spec.retry = vec![RetryRule::new(Failure::Exit(75), 2)]);
    let worker = bench.worker(1);
    for pause_ms in [1000, 2000] {
        let runs = bench.next(worker, 1);
        bench.end(worker, runs[0], Outcome::Exited { code: 75 });
        assert!(bench.next(worker, 1).is_empty());
        assert!(bench.explain(id).starts_with("it failed and will be retried in"), "{}", bench.explain(id));
        bench.pass(pause_ms);
    }
    let run = bench.next(worker, 1)[0];
    assert_eq!(run.attempt, 3);
    bench.end(worker, run, Outcome::Exited { code: 75 });
    assert_eq!(bench.over, [(id, TaskState::Failed, None)]);
    // No rule applies to this failure.
    let other = bench.submit(|spec| spec.retry = vec![RetryRule::new(Failure::Exit(75), 2)]);
    let run = bench.next(worker, 1)[0];
    bench.end(worker, run, Outcome::Exited { code: 1 });
    assert_eq!(bench.over[1], (other, TaskState::Failed, None));
}

#[test]
fn a_worker_that_is_silent_loses_its_tasks_after_its_lease() {
    let mut bench = Bench::new();
    let id = bench.submit(|_| {});
    let (silent, other) = (bench.worker(1), bench.worker(1));
    let run = bench.next(silent, 1)[0];
    bench.pass(60_000);
    assert!(bench.next(other, 1).is_empty());
    bench.pass(5_000);
    let again = bench.next(other, 1)[0];
    assert_eq!((again.task, again.attempt), (id, 2));
    // The result of the first worker arrives too late.
    assert!(bench.queue.process_exchange(bench.now, silent, &mut Exchange::default()).is_err());
    bench.end(other, run, OK);
    assert_eq!((bench.queue.late_results(), bench.over.len()), (1, 0));
    bench.end(other, again, OK);
    assert_eq!(bench.over, [(id, TaskState::Succeeded, None)]);
}

#[test]
fn tasks_follow_others_and_groups() {
    let mut bench = Bench::new();
    let after = |text: &str| text.parse::<Dependency>().unwrap();
    let first = bench.submit(|spec| spec.group = Some("g".into()));
    let second = bench.submit(|spec| spec.after = vec![after("1")]);
    let last = bench.submit(|spec| spec.after = vec![after("group:g:ended"), after("2:ended")]);
    let chain = bench.submit(|spec| spec.after = vec![after("2")]);
    assert_eq!(bench.explain(last), "it depends on 2 others that have not ended");
    let worker = bench.worker(4);
    let runs = bench.next(worker, 4);
    assert_eq!(ids(&runs), [first.0]);
    bench.end(worker, runs[0], Outcome::Exited { code: 1 });
    let reason = |id| format!("task {id}, on which it depends, did not succeed");
    assert_eq!(
        bench.over,
        [
            (first, TaskState::Failed, None),
            (second, TaskState::Cancelled, Some(reason(1))),
            (chain, TaskState::Cancelled, Some(reason(2))),
        ]
    );
    assert_eq!(ids(&bench.next(worker, 4)), [last.0]);
    let refused = bench.try_submit(|spec| spec.after = vec![after("99")]);
    assert!(refused.unwrap_err().to_string().contains("`after` names 99"));
    // Past failures are known.
    let late = bench.submit(|spec| spec.after = vec![after("1")]);
    assert_eq!(bench.over[3].0, late);
}

#[test]
fn limits_are_shared_by_name() {
    let mut bench = Bench::new();
    let limit = |running_max, starts_max| Some(Limit { name: "l".into(), running_max, starts_max, per_ms: 1000 });
    for _ in 0..3 {
        bench.submit(|spec| spec.limit = limit(Some(2), None));
    }
    let worker = bench.worker(8);
    let runs = bench.next(worker, 8);
    assert_eq!(ids(&runs), [1, 2]);
    assert_eq!(bench.explain(TaskId(3)), "the limit l is reached: 2 are running");
    bench.end(worker, runs[0], OK);
    assert_eq!(ids(&bench.next(worker, 8)), [3]);

    let mut bench = Bench::new();
    bench.submit(|spec| {
        spec.items = Some(Items::range(1, 100, 1));
        spec.limit = limit(None, Some(10));
    });
    let worker = bench.worker(100);
    let mut begun = 0;
    for _ in 0..20 {
        begun += bench.next(worker, 100).len();
        let wait_ms = bench.queue.wait_ms(bench.now).unwrap();
        assert!((1..=100).contains(&wait_ms), "{wait_ms}");
        bench.pass(wait_ms);
    }
    assert!((19..=21).contains(&begun), "{begun} in 2 s");
}

#[test]
fn a_large_task_is_not_overtaken_for_ever() {
    let mut bench = Bench::new();
    let worker = bench.worker(2);
    bench.submit(|_| {});
    let small = bench.next(worker, 2)[0];
    let large = bench.submit(|spec| spec.needs.cpu_milli = 2000);
    bench.submit(|_| {});
    assert_eq!(ids(&bench.next(worker, 2)), [3]);
    bench.submit(|_| {});
    bench.end(worker, RunId { task: TaskId(3), item: 0, attempt: 1 }, OK);
    bench.pass(40_000);
    bench.next(worker, 0);
    bench.pass(30_000);
    assert!(bench.next(worker, 2).is_empty(), "it runs dry");
    bench.end(worker, small, OK);
    assert_eq!(ids(&bench.next(worker, 2)), [large.0]);
}

#[test]
fn cancelled_tasks_end_with_their_reason() {
    let mut bench = Bench::new();
    let (running, waiting) = (bench.submit(|_| {}), bench.submit(|_| {}));
    let worker = bench.worker(1);
    let run = bench.next(worker, 1)[0];
    assert!(bench.queue.cancel(waiting, "not needed") && bench.queue.cancel(running, "wrong input"));
    bench.collect();
    assert_eq!(bench.over, [(waiting, TaskState::Cancelled, Some("not needed".into()))]);
    let answer = bench.queue.answer(bench.now, worker, &Resources::default()).unwrap();
    assert_eq!((answer.stop[0].run, answer.stop[0].reason.as_str()), (run, "wrong input"));
    bench.end(worker, run, Outcome::Stopped);
    assert_eq!(bench.over[1], (running, TaskState::Cancelled, Some("wrong input".into())));
    assert!(!bench.queue.cancel(running, "again"));
}

#[test]
fn dates_hold_tasks_back_and_end_them() {
    let mut bench = Bench::new();
    let at = |seconds: i64| Timestamp::from_millisecond(START_MS + seconds * 1000).ok();
    let later = bench.submit(|spec| spec.not_before = at(10));
    let expires = bench.submit(|spec| spec.deadline = at(20));
    assert_eq!(bench.explain(later), "it does not start before 2023-11-14T22:13:30Z");
    assert_eq!(bench.explain(expires), "no worker is connected; start one with `muster worker`");
    bench.pass(10_000);
    let worker = bench.worker(1);
    assert_eq!(bench.explain(later), "an idle worker could take it, but has been silent for 0 s");
    bench.pass(10_000);
    assert_eq!(bench.over, [(expires, TaskState::Expired, Some("its deadline passed before it began".into()))]);
    assert_eq!(ids(&bench.next(worker, 1)), [later.0]);
}

#[test]
fn a_unique_key_is_taken_once() {
    let mut bench = Bench::new();
    let unique = |spec: &mut TaskSpec| spec.unique = Some("nightly".into());
    let first = bench.submit(unique);
    let second = bench.try_submit(unique).unwrap();
    assert_eq!((second.id, second.is_new), (first, false));
    bench.queue.cancel(first, "");
    assert!(bench.try_submit(unique).unwrap().is_new);
}

#[test]
fn a_task_that_no_worker_can_run_says_why() {
    let mut bench = Bench::new();
    let id = bench.submit(|spec| {
        spec.needs.cpu_milli = 4000;
        spec.needs.gpus = 1;
        spec.labels.insert("disk".into(), "fast".into());
    });
    bench.worker(2);
    let expected = "none of 1 workers can run it: it needs 4 CPUs, 1 GPU, the label disk=fast in queue default";
    assert_eq!(bench.explain(id), expected);
}

#[test]
fn the_end_is_forecast() {
    let mut bench = Bench::new();
    bench.submit(|spec| spec.items = Some(Items::range(1, 101, 1)));
    assert_eq!(bench.queue.forecast(None).seconds(1.0), None);
    let worker = bench.worker(1);
    let run = bench.next(worker, 1)[0];
    bench.end(worker, run, OK);
    // 100 items of 2 s.
    assert_eq!(bench.queue.forecast(None).seconds(4.0), Some(50.0));
    assert_eq!(bench.queue.forecast(Some("other")).seconds(4.0), Some(0.0));
}

/// In Budapest, clocks skip 2:00 to 3:00 on 29 March 2026, and repeat it on 25 October.
#[test]
fn schedules_go_through_both_changes_of_summer_time_as_debians_cron_does() {
    let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond();
    let times = |cron: &str, from: &str, until: &str| {
        let schedule = Schedule::new(&format!("{cron} Europe/Budapest"), Overlap::Skip).unwrap();
        let next = |after: &i64| schedule.next_ms(*after).filter(|next| *next < ms(until));
        let times = std::iter::successors(next(&ms(from)), next);
        times.map(|ms| Timestamp::from_millisecond(ms).unwrap().strftime("%d %H:%M").to_string()).collect::<Vec<_>>()
    };
    let (spring, autumn) =
        (("2026-03-28T00:00:00Z", "2026-03-30T12:00:00Z"), ("2026-10-24T00:00:00Z", "2026-10-26T12:00:00Z"));
    let cases = [
        // Right after the change, and only the first time.
        ("30 2 * * *", spring, &["28 01:30", "29 01:00", "30 00:30"][..]),
        ("30 2 * * *", autumn, &["24 00:30", "25 00:30", "26 01:30"]),
        ("10,50 2 25 10 *", autumn, &["25 00:10", "25 00:50"]),
        ("0 3 * * *", spring, &["28 02:00", "29 01:00", "30 01:00"]),
        ("0 3 * * *", autumn, &["24 01:00", "25 02:00", "26 02:00"]),
        // Frequent tasks follow the local time.
        ("*/30 2 25 10 *", autumn, &["25 00:00", "25 00:30", "25 01:00", "25 01:30"]),
        ("*/30 2 29 3 *", spring, &[]),
        ("@daily", spring, &["28 23:00", "29 22:00"]),
    ];
    for (cron, (from, until), expected) in cases {
        assert_eq!(times(cron, from, until), expected, "{cron} from {from}");
    }
    assert_eq!(times("@hourly", "2026-10-25T00:30:00Z", "2026-10-25T03:30:00Z"), ["25 01:00", "25 02:00", "25 03:00"]);
    let named = |name: &str| Schedule::new(name, Overlap::Skip).unwrap().next_ms(ms("2026-05-06T07:08:09Z"));
    for (name, next) in
        [("@weekly", "2026-05-10T00:00:00Z"), ("@monthly", "2026-06-01T00:00:00Z"), ("@yearly", "2027-01-01T00:00:00Z")]
    {
        assert_eq!(named(name), Some(ms(next)), "{name}");
    }
    assert!(named("@reboot").is_none() && Schedule::new("@reboot", Overlap::Skip).unwrap().is_at_boot());
    for wrong in ["@never", "@daily Mars/Olympus", "@daily UTC UTC", "0 0 * *", ""] {
        assert!(Schedule::new(wrong, Overlap::Skip).is_err(), "{wrong}");
    }
}

#[test]
fn times_of_cron_know_time_zones() {
    let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond();
    let schedule = Schedule::new("30 2 * * * Europe/Budapest", Overlap::Skip).unwrap();
    assert_eq!(schedule.next_ms(ms("2026-01-10T12:00:00Z")), Some(ms("2026-01-11T01:30:00Z")));
    assert_eq!(schedule.next_ms(ms("2026-07-10T12:00:00Z")), Some(ms("2026-07-11T00:30:00Z")));
    assert_eq!(Schedule::new("0 0 1 1 *", Overlap::Skip).unwrap().next_ms(0), Some(ms("1971-01-01T00:00:00Z")));
    assert!(Schedule::new("61 * * * *", Overlap::Skip).is_err());
    let due = |overlap| Schedule::new("* * * * *", overlap).unwrap().due(Some(TaskId(1)));
    assert_eq!(
        [due(Overlap::Skip), due(Overlap::Allow), due(Overlap::Replace)],
        [Due::Skip, Due::Submit, Due::Replace(TaskId(1))]
    );
}

#[test]
fn a_deadline_says_whether_anything_had_begun() {
    let mut bench = Bench::new();
    let in_a_second = Some(Timestamp::from_millisecond(START_MS + 1000).unwrap());
    let begun = bench.submit(|spec| spec.deadline = in_a_second);
    let waiting = bench.submit(|spec| spec.deadline = in_a_second);
    let worker = bench.worker(1);
    let run = bench.next(worker, 1)[0];
    bench.pass(1000);
    bench.end(worker, run, Outcome::Exited { code: 0 });
    let expired = Some("its deadline passed before it began".to_owned());
    assert_eq!(bench.over, [(waiting, TaskState::Expired, expired), (begun, TaskState::Succeeded, None)]);
}

#[test]
fn only_what_a_worker_could_do_now_is_work_for_it() {
    let mut bench = Bench::new();
    bench.submit(|spec| drop(spec.labels.insert("disk".into(), "ssd".into())));
    bench.submit(|spec| spec.not_before = Some(Timestamp::from_millisecond(START_MS + 60_000).unwrap()));
    bench.submit(|spec| spec.needs.cpu_milli = 8000);
    let total = Resources { cpu_milli: 2000, ..Resources::default() };
    let like = [Attach { total, ..Attach::default() }];
    assert_eq!(bench.queue.load(bench.now, &like).items, 0);
    bench.submit(|spec| spec.items = Some(Items::range(1, 9, 1)));
    assert_eq!(bench.queue.load(bench.now, &like).items, 9);
    bench.pass(60_000);
    assert_eq!(bench.queue.load(bench.now, &like).items, 10);
}

#[test]
fn a_worker_that_has_nothing_to_do_and_is_silent_is_not_called_busy() {
    let mut bench = Bench::new();
    let worker = bench.worker(1);
    bench.pass(12_000);
    let id = bench.submit(|_| ());
    assert_eq!(bench.explain(id), "an idle worker could take it, but has been silent for 12 s");
    bench.next(worker, 1);
    let next = bench.submit(|_| ());
    assert_eq!(bench.explain(next), "it is next; the one worker that could take it is busy");
    bench.pass(65_000);
    assert_eq!(bench.explain(next), "no worker is connected; start one with `muster worker`");
}

#[test]
fn a_higher_priority_is_before_others() {
    let mut bench = Bench::new();
    let worker = bench.worker(1);
    bench.submit(|_| ());
    bench.next(worker, 1);
    let (low, high) = (bench.submit(|_| ()), bench.submit(|spec| spec.priority = 5));
    let ahead = |id| match bench.queue.explain(bench.now, id) {
        Some(muster_queue::Wait::Busy { ahead, .. }) => ahead,
        other => panic!("{other:?}"),
    };
    assert_eq!((ahead(low), ahead(high)), (1, 0));
}

#[test]
fn a_wrong_zone_is_named_as_the_mistake() {
    let error = |text| Schedule::new(text, Overlap::Skip).unwrap_err().to_string();
    assert!(error("0 8 * * 1-5 PST").starts_with("`PST` is not a known time zone"));
    assert!(error("@daily Europe/Nowhere").starts_with("`Europe/Nowhere` is not a known time zone"));
    for text in ["0 25 * * * UTC", "0 0 8 * * 1", "0 8 * PST"] {
        assert!(error(text).contains("is not a valid schedule"), "{text}");
    }
}

/// Runs an array on a worker that fails at once, and on one that needs `item_ms` for each item. Returns the runs of both.
fn sweep_with_a_broken_worker(failure: &Outcome, retry: Vec<RetryRule>, item_ms: u64) -> (usize, usize, TaskState) {
    let mut bench = Bench::new();
    bench.submit(|spec| (spec.items, spec.retry) = (Some(Items::range(1, 40, 1)), retry));
    let (broken, healthy) = (bench.worker(1), bench.worker(1));
    let (mut failures, mut successes) = (0, 0);
    while bench.over.is_empty() {
        // It asks for many runs, as a worker does whose runs are short.
        while let runs @ [_, ..] = &bench.next(broken, 100)[..] {
            failures += runs.len();
            for run in runs {
                bench.end(broken, *run, failure.clone());
            }
        }
        for run in bench.next(healthy, 1) {
            bench.end(healthy, run, OK);
            successes += 1;
        }
        bench.pass(item_ms);
    }
    (failures, successes, bench.over[0].1)
}

#[test]
fn a_worker_that_fails_every_item_is_taken_off_and_retries_go_elsewhere() {
    let (missing, exited) = (Outcome::NotStarted { message: String::new() }, Outcome::Exited { code: 127 });
    let rule = |text: &str| vec![text.parse().unwrap()];
    assert_eq!(sweep_with_a_broken_worker(&missing, Vec::new(), 1000), (3, 40, TaskState::Succeeded));
    assert_eq!(sweep_with_a_broken_worker(&missing, rule("start=0"), 1000), (3, 37, TaskState::Failed));
    assert_eq!(sweep_with_a_broken_worker(&exited, rule("1"), 1000), (3, 40, TaskState::Succeeded));
    assert_eq!(sweep_with_a_broken_worker(&exited, Vec::new(), 1000), (3, 37, TaskState::Failed));
}

#[test]
fn the_trials_of_a_broken_worker_cost_no_item() {
    let exited = Outcome::Exited { code: 127 };
    // The array takes over 18 minutes, so there are trials after 5 and 15 minutes.
    assert_eq!(sweep_with_a_broken_worker(&exited, Vec::new(), 30_000), (5, 37, TaskState::Failed));
    let at_most_once = vec!["lost=0".parse().unwrap()];
    assert_eq!(sweep_with_a_broken_worker(&exited, at_most_once, 30_000), (3, 37, TaskState::Failed));
}

#[test]
fn a_worker_that_is_taken_off_runs_other_tasks_and_gets_another_chance() {
    let mut bench = Bench::new();
    let array = bench.submit(|spec| spec.items = Some(Items::range(1, 40, 1)));
    let (unlucky, other) = (bench.worker(3), bench.worker(1));
    bench.next(other, 1);
    for run in bench.next(unlucky, 3) {
        bench.end(unlucky, run, Outcome::Exited { code: 1 });
    }
    assert_eq!(bench.explain(array), "it has failed on w, so only other workers run it");
    let later = bench.submit(|_| ());
    let mut runs = Vec::new();
    for _ in 0..7 {
        runs.extend(bench.next(unlucky, 3));
        bench.next(other, 1);
        bench.pass(50_000);
    }
    assert_eq!(ids(&runs), [later.0, array.0]);
    bench.end(unlucky, runs[1], OK);
    assert_eq!(ids(&bench.next(unlucky, 3)), [array.0; 2]);
}

#[test]
fn an_array_that_fails_everywhere_ends_and_can_stop_early() {
    for (most, expected) in [(0, 40), (5, 5)] {
        let mut bench = Bench::new();
        bench.submit(|spec| (spec.items, spec.max_failures) = (Some(Items::range(1, 40, 1)), most.try_into().ok()));
        let mut failures = 0;
        for worker in [bench.worker(1), bench.worker(1)].into_iter().cycle().take(100) {
            for run in bench.next(worker, 1) {
                bench.end(worker, run, Outcome::Exited { code: 1 });
                failures += 1;
            }
        }
        assert_eq!((failures, bench.over[0].1), (expected, TaskState::Failed));
    }
}

#[test]
fn an_array_that_has_started_does_not_expire() {
    let mut bench = Bench::new();
    let in_a_second = Timestamp::from_millisecond(START_MS + 1000).ok();
    let id = bench.submit(|spec| (spec.items, spec.deadline) = (Some(Items::range(1, 2, 1)), in_a_second));
    let worker = bench.worker(1);
    for _ in 0..2 {
        let run = bench.next(worker, 1)[0];
        bench.pass(2000);
        bench.end(worker, run, OK);
    }
    assert_eq!(bench.over, [(id, TaskState::Succeeded, None)]);
}

#[test]
fn tasks_that_no_worker_can_run_are_neither_ahead_nor_forecast() {
    let mut bench = Bench::new();
    let worker = bench.worker(1);
    bench.submit(|_| ());
    bench.next(worker, 1);
    bench.submit(|spec| spec.needs.gpus = 1);
    let id = bench.submit(|_| ());
    assert_eq!(bench.explain(id), "it is next; the one worker that could take it is busy");
    let forecast = bench.queue.forecast(None);
    assert_eq!((forecast.items, forecast.without_worker), (2, 1));
}

fn missing_program() -> Outcome {
    Outcome::NotStarted { message: String::new() }
}

#[test]
fn tasks_that_cannot_start_block_no_others_and_wait_a_minute_for_a_busy_worker() {
    let mut bench = Bench::new();
    let (busy, idle) = (bench.worker(1), bench.worker(100));
    bench.submit(|_| ());
    bench.next(busy, 1);
    for _ in 0..100 {
        bench.submit(|_| ());
    }
    let fail_all = |bench: &mut Bench| {
        for run in bench.next(idle, 100) {
            bench.end(idle, run, missing_program());
        }
    };
    fail_all(&mut bench);
    let healthy = bench.submit(|_| ());
    let runs = bench.next(idle, 100);
    assert_eq!(ids(&runs), [healthy.0]);
    bench.end(idle, runs[0], OK);
    bench.pass(60_000);
    fail_all(&mut bench);
    assert_eq!(bench.over.iter().filter(|(_, state, _)| *state == TaskState::Failed).count(), 100);
}

#[test]
fn a_task_expires_if_its_runs_have_not_started() {
    for outcome in [missing_program(), Outcome::Returned] {
        for (before_ms, after_ms) in [(0, 1000), (1000, 0)] {
            let mut bench = Bench::new();
            let id = bench.submit(|spec| spec.deadline = Timestamp::from_millisecond(START_MS + 1000).ok());
            let (worker, _other) = (bench.worker(1), bench.worker(1));
            let run = bench.next(worker, 1)[0];
            bench.pass(before_ms);
            bench.end(worker, run, outcome.clone());
            bench.pass(after_ms);
            assert_eq!(bench.over, [(id, TaskState::Expired, Some("its deadline passed before it began".into()))]);
        }
    }
}

#[test]
fn a_worker_from_before_an_upgrade_gets_no_tasks() {
    let mut bench = Bench::new();
    bench.submit(|_| ());
    bench.queue.restore_worker(bench.now, 1, WorkerId(1), Attach { protocol: 0, ..Attach::default() }, 1000);
    assert!(bench.queue.answer(bench.now, WorkerId(1), &Resources::default()).is_err());
}
