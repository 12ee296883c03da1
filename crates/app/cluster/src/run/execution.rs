//! Carries out an approved proposal.

use std::time::Instant;

use futures_util::future::BoxFuture;
use muster_app::error::Failure;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::guards::Consent;
use crate::open::Ready;
use crate::run::approval::{Approved, approve};
use crate::run::goals::Finished;
use crate::run::planning::{Goal, Orders, Proposal, plan};
use crate::run::recording::copied_content;
use crate::run::runner::{Progress, Runner};

/// `ready` has the engine that has made the plan, which keeps the lease afterwards, unless a user's run has waited for
/// services. A cancelled token stops the run at a point from which the next one continues.
pub fn execute<'a: 'e, 'e>(
    ready: &'e mut Ready,
    approved: Approved<'a>,
    progress: Progress<'e>,
    token: CancellationToken,
) -> BoxFuture<'e, Result<Finished, Failure>> {
    Box::pin(async move {
        let begun = Instant::now();
        let Proposal { opened, context, orders, planning_time, .. } = approved.into_proposal();
        // The lease may have been lost while a question was open.
        ready.engine.lease(&opened.name).await?;

        let stores_content = matches!(orders, Orders::Apply(_) | Orders::Repair(_));
        let mut runner = Runner::new(ready, progress, token, context);
        let mut finished = match orders {
            Orders::Apply(plan) => Box::pin(plan.execute(&mut runner)).await,
            Orders::Repair(plan) => Box::pin(plan.execute(&mut runner)).await,
            Orders::Operate(plan) => Box::pin(plan.execute(&mut runner)).await,
            Orders::Fence(plan) => Box::pin(plan.execute(&mut runner)).await,
            Orders::Remove(plan) => Box::pin(plan.execute(&mut runner)).await,
        }?;
        if stores_content
            && let Err(failure) =
                Box::pin(copied_content::remove_unused(opened, runner.engine, &runner.token, context)).await
        {
            context.reporter.warning(&format!("unused files stay in the state: {}", failure.message()));
        }
        runner.finish()?;

        // The engine has measured only the work on nodes, without the waits for services and voters.
        finished.outcome.took = planning_time + begun.elapsed();
        Ok(finished)
    })
}

/// Plans, approves and executes, for callers that have nothing to do between the steps.
pub async fn carry_out(
    ready: &mut Ready,
    goal: Goal<'_>,
    consent: &Consent,
    token: CancellationToken,
    context: &Context,
) -> Result<Finished, Failure> {
    let proposal = plan(&ready.engine, goal, context).await?;
    let approved = approve(proposal, consent)?;
    execute(ready, approved, Progress::Reported, token).await
}
