//! Carries out the command of an operation without a printer, and returns its result.

use std::sync::Arc;

use muster_api::LogStream;
use muster_app::error::Failure;
use muster_app::outcome::{RunEnd, RunResult};
use muster_cluster::context::Context;
use muster_controller::operations::{Ended, Runner};
use muster_operations::exec::{self, Delivery, OutputSink};
use muster_operations::lifecycle::down::Removal;

use crate::commands::down::Performed;
use crate::commands::exec::ExecResult;
use crate::commands::{self, Command};
use crate::declaration::no_operation;

/// Turns the output of programs on nodes into events.
struct OutputEvents(Runner);

pub(crate) async fn perform(command: Command, runner: &Runner, context: &Context) -> Result<Ended, Failure> {
    match command {
        Command::Up(args) => of_run(Box::pin(commands::up::perform(*args, context)).await?),
        Command::Rollback(args) if args.dry_run => Ended::done(&commands::rollback::preview(*args, context).await?),
        Command::Rollback(args) => of_run(commands::rollback::perform(*args, context).await?),
        Command::History(args) => Ended::done(&Box::pin(commands::history::perform(*args, context)).await?),
        Command::Drift(args) if args.unmanaged => {
            Ended::done(&Box::pin(commands::drift::perform(&args, context)).await?)
        }
        Command::Scale(args) => of_run(Box::pin(commands::scale::perform(*args, context)).await?),
        Command::Start(args) => of_run(Box::pin(commands::start::perform(*args, context)).await?),
        Command::Stop(args) => of_run(Box::pin(commands::stop::perform(*args, context)).await?),
        Command::Node(args) => of_run(Box::pin(commands::node::perform(*args, context)).await?),
        Command::Down(args) => of_removal(Box::pin(commands::down::perform(*args, context)).await?),
        Command::Plan(args) => Ended::done(&Box::pin(commands::plan::perform(*args, context)).await?),
        Command::Extend(args) => Ended::done(&Box::pin(commands::extend::perform(*args, context)).await?),
        Command::Service(args) => Ended::done(&Box::pin(commands::service::perform(*args, context)).await?),
        Command::Vpn(args) => Ended::done(&Box::pin(commands::vpn::perform(*args, context)).await?),
        Command::Transfer(args) => Ended::done(&Box::pin(commands::transfer::perform(*args, context)).await?),
        Command::Volume(args) => {
            let list = Box::pin(commands::volume::perform(*args, context)).await?.ok_or_else(declined)?;
            Ended::new(&list, list.failure())
        }
        Command::Ca(args) => {
            let changed = Box::pin(commands::ca::perform(*args, context)).await?;
            Ended::new(&changed, changed.failure())
        }
        Command::Copy(args) => {
            let summary = Box::pin(commands::copy::perform(*args, vec!["--direct".into()], context)).await?;
            Ended::new(&summary.document(), summary.failure())
        }
        Command::Exec(args) => {
            let open = |_: &[String]| -> Arc<dyn OutputSink> { Arc::new(OutputEvents(runner.clone())) };
            let reports = Box::pin(commands::exec::perform(*args, &open, context)).await?;
            Ended::new(&ExecResult::new(&reports, exec::exit_status(&reports)), exec::failure(&reports))
        }
        _ => Err(no_operation()),
    }
}

fn of_run(end: Option<RunEnd>) -> Result<Ended, Failure> {
    let end = end.ok_or_else(declined)?;
    Ok(Ended::done(&RunResult::new(&end))?.with_failure(end.failure))
}

fn of_removal(performed: Performed) -> Result<Ended, Failure> {
    match performed {
        Performed::Preview(preview) => Ended::done(&preview),
        Performed::Removal(removal, status) => match removal {
            Removal::NothingLeft(_) => Ok(Ended::default()),
            Removal::Declined => Err(declined()),
            Removal::Removed { outcome, .. } | Removal::Incomplete(outcome) | Removal::Forgotten(outcome) => {
                of_run(Some(RunEnd::new(outcome, status)))
            }
        },
    }
}

/// The runner replaces this with the question, and who has declined it.
fn declined() -> Failure {
    Failure::declined("nothing was changed", "")
}

impl OutputSink for OutputEvents {
    fn delivery(&self) -> Delivery {
        Delivery::LinesAndResult
    }

    fn bytes(&self, _: LogStream, _: &[u8]) {}

    fn line(&self, node: &str, stream: LogStream, text: &str, _: bool) {
        self.0.output(node, stream, text);
    }

    fn is_open(&self) -> bool {
        true
    }
}
