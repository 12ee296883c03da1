//! `muster run-operation`: carries out one operation of the API. Hidden; started by the controller.

use std::sync::Arc;

use muster_api::LogStream;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_client::request::{AnyRequest, Confirm};
use muster_cluster::context::Context;
use muster_cluster::state::orphans;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::printer::Capture;
use muster_controller::operations::{Job, Runner};

use crate::declaration::{Declaration, Execution, Route, Run};
use crate::{audit, operation};

/// Runs the operation whose request is its standard input
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {
    /// Its id, for lists of processes
    #[arg(value_name = "ID")]
    _id: String,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|_, context| Box::pin(run(context))),
};

#[derive(Debug)]
struct Captured(Runner);

impl Capture for Captured {
    fn document(&self, json: &str) {
        self.0.set_document(json);
    }

    fn note(&self, text: &str) {
        self.0.note(text);
    }

    fn output(&self, node: &str, stream: LogStream, text: &str) {
        self.0.output(node, stream, text);
    }
}

async fn run(context: &CommandContext) -> Result<ExitStatus, Failure> {
    let job = Job::read()?;
    let runner = Runner::claim(&job, context)?;
    let ended = Box::pin(carry_out(&job, &runner, context)).await;
    runner.finish(&ended)?;
    ended
}

async fn carry_out(job: &Job, runner: &Runner, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let uploads = context.reach.as_ref().map(|reach| reach.root.as_path());
    let (command, cluster) =
        operation::command(&job.request, uploads).map_err(|message| Failure::usage(message, ""))?;
    if let Some(name) = &cluster {
        // `down` also removes what is left of a cluster without a record.
        let (store, is_down) = (context.store()?, matches!(job.request, AnyRequest::Down(_) | AnyRequest::PlanDown(_)));
        if store.cluster(name).await?.is_none() && !(is_down && orphans::names(context).await?.contains(name)) {
            let failure = context.unknown_cluster(store.as_ref(), name).await?;
            runner.refuse("no_cluster", &failure);
            return Err(failure);
        }
    }
    let cluster = cluster.map(|name| name.to_string());
    let context = &CommandContext {
        app: Context { reporter: runner.reporter(), cluster, yes: job.confirm == Confirm::Yes, ..context.app.clone() },
        printer: Printer::captured(Arc::new(Captured(runner.clone()))),
        controller: None,
        is_direct: true,
    };
    let order = command.execution().order;
    audit::recorded(order, context, async || runner.run(command.run(context)).await).await
}
