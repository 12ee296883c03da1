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
use muster_task::template::fill;
use muster_task::{DataFile, Ended, Outcome, Output, Run, Stream, TaskSpec};
use muster_types::Timestamp;

use crate::container;
use crate::data::{self, DATA_COMMAND, MOUNT_VARIABLE, RunFolder};
use crate::output::{Collector, Sink};
use crate::process::{self, Environment, ProcessRun};
use crate::process_group::{SlotGroup, WorkerGroup};
use crate::shortage::{not_started, retry_on_shortage};
use crate::stop_signal::StopSignal;
use crate::task_range;

/// An environment variable of every run; identifies the processes that it leaves behind.
pub(crate) const RUN: &str = "MUSTER_RUN";
/// `EX_IOERR`.
const OUTPUTS_NOT_STORED: i32 = 74;
const OUTPUT_BYTES_MAX: u32 = 64 * 1024;
const BUFFER_BYTES: usize = 64 * 1024;

/// What the slots of a worker share.
#[derive(Debug)]
pub struct Shared {
    scope: Option<WorkerGroup>,
    /// The environment of every run, without the task's own variables.
    environment: BTreeMap<String, String>,
    containers: Option<Engine>,
    /// The account of the programs that run outside of containers, if it is not the worker's.
    user: Option<UserIds>,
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
    stop_signal: StopSignal,
    buffer: Box<[u8]>,
}

/// The result of a run, before it is reported to the queue.
#[derive(Debug, Default)]
pub(crate) struct Finished {
    pub(crate) usage: Usage,
    pub(crate) failed_items: Vec<String>,
}

impl Shared {
    /// Must be called on the runtime that talks to the container engine. After this, only slots may start programs.
    pub fn new(environment: BTreeMap<String, String>, containers: Option<Engine>) -> io::Result<Self> {
        let scope = WorkerGroup::open().filter(|scope| SlotGroup::new(scope, 0).is_ok());
        if scope.is_none() {
            tracing::info!("cannot create cgroups: tasks are tracked by their sessions, without memory limits");
            adopt_orphans()?;
        }
        let null = fs_err::File::open("/dev/null")?.into_parts().0;
        Ok(Self { scope, environment, containers, user: None, null, runtime: tokio::runtime::Handle::current() })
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
        let mut stdout = Collector::new(run, Stream::Stdout, kept_max, sink);
        let mut stderr = Collector::new(run, Stream::Stderr, kept_max, sink);
        self.stop_signal.reset(run);
        // The worker of the previous attempt may have died on this machine.
        if run.attempt > 1
            && let Some(scope) = &self.shared.scope
        {
            scope.kill_leftovers();
        }
        let until = spec.timeout_ms.map(|timeout| begun + Duration::from_millis(timeout));
        let (outcome, finished) = if spec.inputs.is_empty() && spec.outputs.is_empty() {
            self.carry_out(assignment, until, None, [&mut stdout, &mut stderr])
        } else {
            self.carry_out_with_data(assignment, until, [&mut stdout, &mut stderr])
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
        }
    }

    fn carry_out_with_data(
        &mut self,
        assignment: &Assignment,
        until: Option<Instant>,
        [stdout, stderr]: [&mut Collector<'_>; 2],
    ) -> (Outcome, Finished) {
        let spec = &*assignment.spec;
        let needs_folder = spec.directory.is_none() || spec.container.is_some();
        let own = match needs_folder.then(|| RunFolder::new(self.shared.user.as_ref())).transpose() {
            Ok(own) => own,
            Err(error) => {
                return (not_started(format!("cannot create its folder: {error}"), &error), Finished::default());
            }
        };
        let folder = own.as_ref().map_or(Path::new(spec.directory.as_deref().unwrap_or_default()), |own| &own.path);
        match self.move_data(("fetch", &spec.inputs), assignment, folder, until, [stdout, stderr]) {
            Outcome::Exited { code: 0 } => {}
            Outcome::Exited { .. } => {
                let message = String::from_utf8_lossy(&stderr.kept).trim().replace('\n', "; ");
                return (Outcome::NotStarted { message }, Finished::default());
            }
            other => return (other, Finished::default()),
        }
        let here = Assignment {
            spec: Arc::new(TaskSpec { directory: folder.to_str().map(str::to_owned), ..spec.clone() }),
            ..assignment.clone()
        };
        let running = if spec.container.is_some() { assignment } else { &here };
        let (outcome, finished) = self.carry_out(running, until, Some(folder), [stdout, stderr]);
        if !outcome.is_success() {
            return (outcome, finished);
        }
        let stored = self.move_data(("store", &spec.outputs), assignment, folder, until, [stdout, stderr]);
        if let Some(own) = own.filter(|_| !stored.is_success()) {
            stderr.write(own.keep().as_bytes());
        }
        match stored {
            Outcome::Exited { code: 1.. } => (Outcome::Exited { code: OUTPUTS_NOT_STORED }, finished),
            other => (other, finished),
        }
    }

    /// Uses the worker's variables and the task's, which may both contain credentials.
    fn move_data(
        &mut self,
        (verb, files): (&str, &[DataFile]),
        assignment: &Assignment,
        folder: &Path,
        until: Option<Instant>,
        [stdout, stderr]: [&mut Collector<'_>; 2],
    ) -> Outcome {
        if files.is_empty() {
            return Outcome::Exited { code: 0 };
        }
        let item = assignment.run.value.as_deref();
        let is_one_of_many = item.is_some() && assignment.spec.items.as_ref().is_none_or(|items| items.count() > 1);
        let variable = match data::variable(files, item, is_one_of_many) {
            Ok(variable) => variable,
            Err(error) => return Outcome::NotStarted { message: error.to_string() },
        };
        // The limit of the task's memory is not meant for the buffers of a transfer.
        if let Some(Err(error)) = self.place.as_mut().map(|place| place.limit_memory(0)) {
            return not_started(format!("cannot change the limit of memory on this node: {error}"), &error);
        }
        let mount = if assignment.spec.container.is_some() { data::mount_point(&assignment.spec) } else { "" };
        let own = [variable, (MOUNT_VARIABLE.to_owned(), mount.to_owned())];
        let all = self.shared.environment.clone().into_iter().chain(self.environment(assignment)).chain(own);
        let environment: Vec<_> = all.collect::<BTreeMap<_, _>>().into_iter().collect();
        let (run, command) = (assignment.run.id, ["/proc/self/exe", DATA_COMMAND, verb].map(str::to_owned));
        let (directory, input) = (Some(folder), self.shared.null.as_fd());
        let order = ProcessRun { run, command: &command, environment: &environment, directory, until, input };
        let around = Environment {
            stop_signal: &self.stop_signal,
            place: self.place.as_ref(),
            shared: false,
            user: self.shared.user.as_ref(),
        };
        let running =
            || process::run(&mut self.launcher, &order, &around, &mut self.buffer, [&mut *stdout, &mut *stderr]);
        retry_on_shortage(&self.stop_signal, run, running).0
    }

    /// A container gets `mount` as its working folder.
    fn carry_out(
        &mut self,
        assignment: &Assignment,
        until: Option<Instant>,
        mount: Option<&Path>,
        [stdout, stderr]: [&mut Collector<'_>; 2],
    ) -> (Outcome, Finished) {
        let refused = |message: String| (Outcome::NotStarted { message }, Finished::default());
        let (run, spec) = (assignment.run.id, &*assignment.spec);
        let environment = self.environment(assignment);
        if let Some(batch) = &spec.batch {
            if spec.container.is_some() {
                return refused("batches cannot run in containers; use an array (`items`)".to_owned());
            }
            return task_range::run(
                self,
                &task_range::BatchRun { run, spec, batch, environment: &environment, until },
                [stdout, stderr],
            );
        }
        let command = match &assignment.run.value {
            Some(value) => match fill(&spec.command, value) {
                Ok(command) => command,
                Err(error) => return refused(error.to_string()),
            },
            None => spec.command.clone(),
        };
        if let Some(wanted) = &spec.container {
            let Some(engine) = &self.shared.containers else {
                return refused("this worker cannot reach Docker or Podman".to_owned());
            };
            let gpus = assignment.gpus.as_slice();
            let order = container::ContainerRun {
                run,
                spec,
                wanted,
                command: &command,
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
        if let Some(place) = &mut self.place
            && let Err(error) = place.limit_memory(spec.needs.memory_bytes)
        {
            let message = format!("cannot limit the task's memory on this node: {error}");
            return (not_started(message, &error), Finished::default());
        }
        let submitted_from = spec.submitted_from.as_deref().map(Path::new).filter(|folder| folder.is_dir());
        let directory = spec.directory.as_deref().map(Path::new).or(submitted_from);
        let input = self.shared.null.as_fd();
        let order = ProcessRun { run, command: &command, environment: &environment, directory, until, input };
        let around = Environment {
            stop_signal: &self.stop_signal,
            place: self.place.as_ref(),
            shared: false,
            user: self.shared.user.as_ref(),
        };
        let (outcome, usage) = retry_on_shortage(&self.stop_signal, run, || {
            process::run(&mut self.launcher, &order, &around, &mut self.buffer, [&mut *stdout, &mut *stderr])
        });
        (self.explain(outcome), Finished { usage, ..Finished::default() })
    }

    /// The kernel's out-of-memory kill looks like any other SIGKILL; a shell reports it by its exit code.
    pub(crate) fn explain(&mut self, outcome: Outcome) -> Outcome {
        const KILLED: i32 = libc::SIGKILL;
        const SHELL_CODE_KILLED: i32 = 128 + libc::SIGKILL;
        let suspicious =
            matches!(outcome, Outcome::Signalled { signal: KILLED } | Outcome::Exited { code: SHELL_CODE_KILLED });
        let out_of_memory = suspicious && self.place.as_mut().is_some_and(SlotGroup::ran_out_of_memory);
        if out_of_memory { Outcome::OutOfMemory } else { outcome }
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
    fn environment(&self, assignment: &Assignment) -> Vec<(String, String)> {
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
        let Run { id, reply: _, value } = &assignment.run;
        let mut add = |name: &str, value: String| all.push((name.to_owned(), value));
        add(RUN, id.to_string());
        add("MUSTER_TASK_ID", id.task.to_string());
        add("MUSTER_ATTEMPT", id.attempt.to_string());
        if let Some(value) = value {
            add("MUSTER_ITEM", value.clone());
            add("MUSTER_ITEM_INDEX", id.item.to_string());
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

/// The total size of the output if it exceeds the kept part.
fn size_if_truncated(collector: &Collector<'_>) -> u64 {
    if collector.total > collector.kept.len() as u64 { collector.total } else { 0 }
}
