//! `muster worker`: runs tasks from a queue on this machine.

use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::startup::Log;
use muster_console::values::parse_duration;
use muster_operations::worker::{self, WorkerRequest, containers};
use muster_sys::cgroup::scope::{Manager, Scope};
use muster_sys::user::is_root_of_machine;
use muster_sys::watchdog::Guarded;
use muster_task::QueueName;
use muster_types::ByteSize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::remote::queue_backend::QueueBackend;

/// The lowest exit code of a process that was killed by a signal: 128 plus the signal number.
const KILLED_FROM: i32 = 129;
/// Run tasks from the queue on this machine
///
/// Runs as many tasks as the machine has resources for, until it is stopped. After Ctrl-C or SIGTERM, running tasks finish
/// and the others are returned to the queue; a second signal kills running tasks, and the queue gives them to other
/// workers. SIGUSR1 always lets them finish. No process of a task is left behind, even if the worker is killed.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster worker\n  muster worker --cpus 8 --memory 32G --label site=budapest\n  \
                        muster worker --server https://lab.example.org:7377\n  muster worker --broker amqp://rabbit:5672 --results redis://redis:6379")]
pub(crate) struct Args {
    #[command(flatten)]
    queue: QueueBackend,
    /// The name of the worker; default: the name of this machine
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// CPUs for tasks; default: all
    #[arg(long, value_name = "N", value_parser = parse_cpus)]
    cpus: Option<u64>,
    /// Memory for tasks; default: 90% of this machine's
    #[arg(long, value_name = "SIZE")]
    memory: Option<ByteSize>,
    /// GPUs for tasks; default: the NVIDIA GPUs of this machine
    #[arg(long, value_name = "N")]
    gpus: Option<u32>,
    /// Another resource that tasks may need, such as `license=2`
    #[arg(long = "resource", value_name = "NAME=N", value_parser = parse_resource)]
    resources: Vec<(String, u64)>,
    /// A label that tasks can require, such as `disk=ssd`
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Only run tasks of this queue; can be repeated
    #[arg(long = "queue", value_name = "NAME")]
    queues: Vec<QueueName>,
    /// Stop after this time, as with Ctrl-C
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Run tasks outside of containers as this account; the worker itself must run as root
    #[arg(long, value_name = "ACCOUNT")]
    user: Option<String>,
    /// Set by the watchdog process
    #[arg(skip)]
    guarded: Option<Guarded>,
}

/// Runs `work` in a child process, and kills everything that it started when it ends. Must be called while the process has
/// a single thread.
pub(crate) fn guard(mut args: Args, work: impl FnOnce(Args) -> ExitStatus) -> ExitStatus {
    // Tasks could read the worker's initial environment in /proc.
    if let Err(error) = muster_sys::environment::hide(&worker::secret_variables()) {
        let hint = format!("start it without {}, which tasks could read", worker::secret_variables().join(", "));
        Printer::new(muster_console::output::Format::Text).failure(&Failure::new(error, hint, ExitStatus::FAILED));
        return ExitStatus::FAILED;
    }
    enter_scope();
    // Two watchdogs, so that one is left if the worker is killed together with the other.
    watch_over(None, |outer| {
        watch_over(Some(&outer), |guarded| {
            args.guarded = Some(guarded);
            work(args)
        })
    })
}

/// An ordinary user's worker needs a cgroup of its own to limit tasks. One that runs as a service keeps that of its unit.
fn enter_scope() {
    let Some(manager) = Manager::find().filter(|manager| !is_root_of_machine() && !manager.is_in_service()) else {
        return;
    };
    let (stop_signal, stop_timeout) = (nix::sys::signal::SIGTERM as i32, Duration::from_secs(90));
    if let Err(error) =
        manager.enter(&Scope { name: "worker", description: "Worker of Muster", stop_signal, stop_timeout })
    {
        Printer::new(muster_console::output::Format::Text).note(&format!("warning: {error}"));
    }
}

fn watch_over(outer: Option<&Guarded>, work: impl FnOnce(Guarded) -> ExitStatus) -> ExitStatus {
    match muster_sys::watchdog::run(outer, |guarded| work(guarded).0.into()) {
        Ok(code) => {
            if code >= KILLED_FROM {
                end_containers();
            }
            ExitStatus(u8::try_from(code).unwrap_or(u8::MAX))
        }
        Err(error) => {
            let failure = Failure::new(error, "check whether this machine has too many processes", ExitStatus::FAILED);
            Printer::new(muster_console::output::Format::Text).failure(&failure);
            ExitStatus::FAILED
        }
    }
}

/// Containers keep running after their worker was killed, so they are removed here.
fn end_containers() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let printer = Printer::new(muster_console::output::Format::Text);
    let swept = runtime.map_err(Failure::from).and_then(|runtime| runtime.block_on(containers(&printer)));
    if let Err(failure) = swept {
        printer.failure(&failure);
    }
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(7)),
    documents: &[],
    execution: |_| Execution { log: Log::Faults, ..Execution::new(Route::Here) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    muster_sys::limits::raise_open_files()?;
    let Args { queue, name, cpus, memory, gpus, resources, labels, queues, timeout, user, guarded } = args;
    let guarded = guarded.expect("`guard` started this process");
    let request = WorkerRequest { name, cpus, memory, gpus, resources, labels, queues, timeout, user, guarded };
    worker::run(request, queue.work_source(context)?, context).await
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is between 0 and 100,000")]
fn parse_cpus(text: &str) -> Result<u64, String> {
    let number = text.parse::<f64>().ok().filter(|number| (0.001..=100_000.0).contains(number));
    number.map(|number| (number * 1000.0).round() as u64).ok_or_else(|| "use a number, such as 4 or 0.5".to_owned())
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or_else(|| "use NAME=VALUE".to_owned())
}

fn parse_resource(text: &str) -> Result<(String, u64), String> {
    let (name, number) = parse_label(text).map_err(|_| "use NAME=NUMBER, as in license=2")?;
    let number = number.parse().map_err(|_| format!("`{number}` is not a whole number"))?;
    Ok((name, number))
}
