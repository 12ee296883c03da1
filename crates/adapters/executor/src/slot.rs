//! A slot: runs tasks one after the other.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_containers::Engine;
use muster_sys::launch::Launcher;
use muster_sys::process::Usage;
use muster_sys::session::UserIds;
use muster_sys::watchdog::adopt_orphans;
use muster_task::{Ended, Outcome, Output, Run, RunDetails, RunId, SharedFile, Stream, TaskSpec};
use muster_types::Timestamp;
use parking_lot::Mutex;

use crate::container;
use crate::kept_folders::KEPT_DAYS;
use crate::output::{Collector, Order, Sink};
use crate::process::{self, Environment, ProcessRun};
use crate::process_group::{SlotGroup, WorkerGroup};
use crate::shortage::{not_started, retry_on_shortage};
use crate::staging::{OutputsInUse, StagedRun};
use crate::stop_signal::StopSignal;
use crate::task_range;

/// An environment variable of every run; identifies the processes that it leaves behind.
pub(crate) const RUN: &str = "MUSTER_RUN";
const OUTPUT_BYTES_MAX: u32 = 64 * 1024;
const BUFFER_BYTES: usize = 64 * 1024;

/// What the slots of a worker share.
#[derive(Debug)]
pub struct Shared {
    scope: Option<WorkerGroup>,
    /// The environment of every run, without the task's own variables.
    pub(crate) environment: BTreeMap<String, String>,
    enforces_memory: bool,
    pub(crate) outputs_in_use: OutputsInUse,
    containers: Option<Engine>,
    /// The account of the programs that run outside of containers, if it is not the worker's.
    pub(crate) user: Option<UserIds>,
    pub(crate) null: File,
    runtime: tokio::runtime::Handle,
}

/// A run, with everything needed to start it.
#[derive(Debug, Clone)]
pub struct Assignment {
    pub run: Run,
    pub spec: Arc<TaskSpec>,
    /// Indexes of the GPUs that are reserved for the run.
    pub gpus: Vec<u32>,
}

/// Belongs to one thread: starts programs, waits for them, and cleans up after them.
pub struct Slot {
    pub(crate) shared: Arc<Shared>,
    launcher: Launcher,
    place: Option<SlotGroup>,
    pub(crate) stop_signal: StopSignal,
    buffer: Box<[u8]>,
}

/// The result of a run, before it is reported to the queue.
#[derive(Debug, Default)]
pub(crate) struct Finished {
    pub(crate) usage: Usage,
    pub(crate) failed_items: Vec<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) kept_folder: Option<String>,
    pub(crate) shared_files: Vec<SharedFile>,
}

/// A process of a run.
pub(crate) struct Program<'a> {
    pub(crate) command: &'a [String],
    pub(crate) environment: &'a [(String, String)],
    pub(crate) directory: Option<&'a Path>,
}

impl Shared {
    /// Must be called on the runtime that talks to the container engine. After this, only slots may start programs.
    pub fn new(environment: BTreeMap<String, String>, containers: Option<Engine>) -> io::Result<Self> {
        let scope = WorkerGroup::open();
        let first_slot = scope.as_ref().and_then(|scope| SlotGroup::new(scope, 0).ok());
        let enforces_memory = first_slot.as_ref().is_some_and(SlotGroup::can_limit_memory);
        let scope = scope.filter(|_| first_slot.is_some());
        if scope.is_none() {
            tracing::info!("cannot create cgroups: tasks are tracked by their sessions, without memory limits");
            adopt_orphans()?;
        }
        let null = fs_err::File::open("/dev/null")?.into_parts().0;
        let (outputs_in_use, runtime) = (OutputsInUse::default(), tokio::runtime::Handle::current());
        Ok(Self { scope, environment, enforces_memory, outputs_in_use, containers, user: None, null, runtime })
    }

    /// Whether the memory of runs outside of containers is limited.
    pub fn enforces_memory(&self) -> bool {
        self.enforces_memory
    }

    /// Only root can start programs as another account.
    #[must_use]
    pub fn with_user(self, user: Option<UserIds>) -> Self {
        Self { user, ..self }
    }
}

impl Slot {
    pub fn new(shared: Arc<Shared>, number: usize) -> io::Result<Self> {
        let place = shared.scope.as_ref().map(|scope| SlotGroup::new(scope, number)).transpose()?;
        let buffer = vec![0; BUFFER_BYTES].into_boxed_slice();
        Ok(Self { shared, launcher: Launcher::default(), place, stop_signal: StopSignal::new()?, buffer })
    }

    /// Stops the run whose id is passed to it.
    pub fn stop_signal(&self) -> StopSignal {
        self.stop_signal.clone()
    }

    /// Runs a task until it ends. None of its processes are left on the machine when this returns.
    pub fn run(&mut self, assignment: &Assignment, sink: &dyn Sink) -> Ended {
        let run = assignment.run.id;
        let spec = &assignment.spec;
        let (started_at, begun) = (Timestamp::now(), Instant::now());
        let kept_max = spec.output_bytes_max.unwrap_or(OUTPUT_BYTES_MAX) as usize;
        let order = Mutex::new(Order::default());
        let mut stdout = Collector::new(run, Stream::Stdout, kept_max, sink).ordered_by(&order);
        let mut stderr = Collector::new(run, Stream::Stderr, kept_max, sink).ordered_by(&order);
        self.stop_signal.reset(run);
        // The worker of the previous attempt may have died on this machine.
        if run.attempt > 1
            && let Some(scope) = &self.shared.scope
        {
            scope.kill_leftovers();
        }
        let until = spec.timeout_ms.map(|timeout| begun + Duration::from_millis(timeout));
        let (outcome, finished) = self.fill_in_and_run(assignment, until, [&mut stdout, &mut stderr]);

        // The message of a run that has not started is in its outcome.
        let has_error = outcome.failure().is_some() && !matches!(outcome, Outcome::NotStarted { .. });
        let error = has_error.then(|| Output::last_line(stderr.last_bytes())).flatten();
        if let Some(folder) = &finished.kept_folder {
            stderr
                .write_line(&format!("the files of this run stay on its node for up to {KEPT_DAYS} days, in {folder}"));
        }
        let details = RunDetails {
            error,
            notes: finished.notes,
            folder: finished.kept_folder,
            order: std::mem::take(&mut order.lock().marks),
            stdout_end: Output(std::mem::take(&mut stdout.end)),
            stderr_end: Output(std::mem::take(&mut stderr.end)),
        };
        Ended {
            run,
            outcome,
            started_at,
            duration_us: u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX),
            cpu_us: u64::try_from(finished.usage.cpu.as_micros()).unwrap_or(u64::MAX),
            memory_bytes_max: finished.usage.memory_bytes_max,
            stdout_bytes: size_if_truncated(&stdout),
            stderr_bytes: size_if_truncated(&stderr),
            stdout: Output(stdout.kept),
            stderr: Output(stderr.kept),
            failed_items: finished.failed_items,
            details,
            shared_files: finished.shared_files,
        }
    }

    fn fill_in_and_run(
        &mut self,
        written: &Assignment,
        until: Option<Instant>,
        streams: [&mut Collector<'_>; 2],
    ) -> (Outcome, Finished) {
        let mut assignment = written.clone();
        if let Some(value) = &written.run.value
            && let Err(error) = Arc::make_mut(&mut assignment.spec).fill_in(value)
        {
            return (Outcome::NotStarted { message: error.to_string() }, Finished::default());
        }
        let spec = &assignment.spec;
        if spec.files.is_empty() && spec.inputs.is_empty() && spec.outputs.is_empty() {
            return self.carry_out(&assignment, until, None, streams);
        }
        let staged = StagedRun::new(&assignment, &written.spec, until);
        if spec.works_in_shared_folder() {
            self.run_in_shared_folder(&staged, streams)
        } else {
            self.run_in_own_folder(staged, streams)
        }
    }

    /// A container gets `mount` as its working folder.
    pub(crate) fn carry_out(
        &mut self,
        assignment: &Assignment,
        until: Option<Instant>,
        mount: Option<&Path>,
        [stdout, stderr]: [&mut Collector<'_>; 2],
    ) -> (Outcome, Finished) {
        let refused = |message: String| (Outcome::NotStarted { message }, Finished::default());
        let (run, spec) = (assignment.run.id, &*assignment.spec);
        let environment = self.environment(assignment);
        if spec.batch.is_some() && spec.container.is_some() {
            return refused("batches cannot run in containers; use an array (`items`)".to_owned());
        }
        if let Some(wanted) = &spec.container {
            let Some(engine) = &self.shared.containers else {
                return refused("this worker cannot reach Docker or Podman".to_owned());
            };
            let gpus = assignment.gpus.as_slice();
            let order = container::ContainerRun {
                run,
                spec,
                wanted,
                command: &spec.command,
                environment: &environment,
                gpus,
                mount,
                until,
            };
            return retry_on_shortage(&self.stop_signal, run, || {
                let running = container::run(engine, &order, &self.stop_signal, [&mut *stdout, &mut *stderr]);
                (self.shared.runtime.block_on(running), Finished::default())
            });
        }
        if let Err(outcome) = self.limit_memory(spec.needs.memory_bytes) {
            return (outcome, Finished::default());
        }
        let mut notes = Vec::new();
        if spec.needs.memory_bytes > 0 && !self.shared.enforces_memory {
            notes.push("its worker does not enforce the limit of memory".to_owned());
        }
        if let Some(batch) = &spec.batch {
            let order = task_range::BatchRun { run, spec, batch, environment: &environment, until };
            let (outcome, finished) = task_range::run(self, &order, [stdout, stderr]);
            return (outcome, Finished { notes, ..finished });
        }
        let directory = working_folder(spec, &mut notes);
        let program = Program { command: &spec.command, environment: &environment, directory };
        let (outcome, usage) = self.run_program(run, &program, until, [stdout, stderr]);
        (outcome, Finished { usage, notes, ..Finished::default() })
    }

    /// Applies to the next programs; 0 means no limit.
    pub(crate) fn limit_memory(&mut self, bytes: u64) -> Result<(), Outcome> {
        let limited = self.place.as_mut().map_or(Ok(()), |place| place.limit_memory(bytes));
        limited.map_err(|error| not_started(format!("cannot set the limit of memory on this node: {error}"), &error))
    }

    pub(crate) fn run_program(
        &mut self,
        run: RunId,
        program: &Program<'_>,
        until: Option<Instant>,
        [stdout, stderr]: [&mut Collector<'_>; 2],
    ) -> (Outcome, Usage) {
        let Program { command, environment, directory } = *program;
        let order = ProcessRun { run, command, environment, directory, until, input: self.shared.null.as_fd() };
        let around = Environment {
            stop_signal: &self.stop_signal,
            place: self.place.as_ref(),
            shared: false,
            user: self.shared.user.as_ref(),
        };
        let (outcome, usage) = retry_on_shortage(&self.stop_signal, run, || {
            process::run(&mut self.launcher, &order, &around, &mut self.buffer, [&mut *stdout, &mut *stderr])
        });
        (self.explain(outcome), usage)
    }

    /// A kill for lack of memory fails the run whatever its exit code: the rest of a pipeline would succeed with half its input.
    pub(crate) fn explain(&mut self, outcome: Outcome) -> Outcome {
        let is_out_of_memory = self.place.as_mut().is_some_and(SlotGroup::ran_out_of_memory);
        if is_out_of_memory && outcome != Outcome::Stopped { Outcome::OutOfMemory } else { outcome }
    }

    pub(crate) fn environment_of_run(&self) -> Environment<'_> {
        Environment {
            stop_signal: &self.stop_signal,
            place: self.place.as_ref(),
            shared: true,
            user: self.shared.user.as_ref(),
        }
    }

    pub(crate) fn clear(&self) {
        if let Some(place) = &self.place {
            place.clear();
        }
    }

    /// If a variable is set twice, the last value is used.
    pub(crate) fn environment(&self, assignment: &Assignment) -> Vec<(String, String)> {
        let spec = &assignment.spec;
        let own = spec.env.iter().map(|(name, value)| (name.clone(), value.expose().clone()));
        if spec.env_only {
            return own.collect();
        }
        // A container has its image's environment.
        let base = self.shared.environment.iter().filter(|_| spec.container.is_none());
        let base = base.filter(|(name, _)| !spec.env.contains_key(*name));
        let base = base.map(|(name, value)| (name.clone(), value.clone()));
        let mut all: Vec<(String, String)> = base.chain(own).collect();
        let Run { id, reply: _, value, returned } = &assignment.run;
        let mut add = |name: &str, value: String| all.push((name.to_owned(), value));
        add(RUN, id.to_string());
        add("MUSTER_TASK_ID", id.task.to_string());
        add("MUSTER_ATTEMPT", id.attempt.saturating_sub(*returned).to_string());
        if let Some(value) = value {
            add("MUSTER_ITEM", value.clone());
            add("MUSTER_ITEM_INDEX", spec.original_index(id.item).to_string());
        }
        // The engine assigns a container's GPUs, and renumbers them inside.
        if !assignment.gpus.is_empty() && spec.container.is_none() {
            let numbers: Vec<String> = assignment.gpus.iter().map(ToString::to_string).collect();
            for name in ["CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES"] {
                add(name, numbers.join(","));
            }
        }
        all
    }
}

/// `None` for the worker's own folder.
fn working_folder<'a>(spec: &'a TaskSpec, notes: &mut Vec<String>) -> Option<&'a Path> {
    if let Some(directory) = &spec.directory {
        return Some(Path::new(directory));
    }
    let submitted_from = Path::new(spec.submitted_from.as_deref()?);
    if submitted_from.is_dir() {
        return Some(submitted_from);
    }
    let own = std::env::current_dir().unwrap_or_default();
    notes.push(format!("its node has no folder {}, so it ran in {}", submitted_from.display(), own.display()));
    None
}

/// The total size of the output if it exceeds the kept part.
fn size_if_truncated(collector: &Collector<'_>) -> u64 {
    if collector.total > collector.kept.len() as u64 { collector.total } else { 0 }
}
