//! `muster run-operation`: carries out one operation of the API. Hidden; started by the controller.

use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus as _};
use muster_client::request::{AnyRequest, Confirm};
use muster_cluster::context::Context;
use muster_cluster::open::orphans;
use muster_console::context::CommandContext;
use muster_controller::operations::{Ended, Job, Runner};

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

async fn run(context: &CommandContext) -> Result<ExitStatus, Failure> {
    let job = Job::read()?;
    let runner = Runner::claim(&job, context)?;
    let ended = Box::pin(carry_out(&job, &runner, context)).await.unwrap_or_else(Ended::from);
    runner.finish(&ended)?;
    Ok(ended.status())
}

async fn carry_out(job: &Job, runner: &Runner, context: &Context) -> Result<Ended, Failure> {
    let uploads = context.reach.as_ref().map(|reach| reach.root.as_path());
    let (command, cluster) =
        operation::command(&job.request, uploads).map_err(|message| Failure::usage(message, ""))?;
    if let Some(name) = &cluster {
        // `down` also removes what is left of a cluster without a record.
        let (store, is_down) = (context.store()?, matches!(job.request, AnyRequest::Down(_) | AnyRequest::PlanDown(_)));
        if store.cluster(name).await?.is_none() && !(is_down && orphans::names(context).await?.contains(name)) {
            return Err(context.unknown_cluster(store.as_ref(), name).await?);
        }
    }
    let cluster = cluster.map(|name| name.to_string());
    let context =
        &Context { reporter: runner.reporter(), cluster, yes: job.confirm == Confirm::Yes, ..context.clone() };
    let order = command.execution().order;
    audit::recorded(order, context, async || runner.run(Box::pin(operation::perform(command, runner, context))).await)
        .await
}
