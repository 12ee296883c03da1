//! Serves the REST interface of `CQueue` (`muster serve --cqueue`), for the controller's queue or for a queue in `RabbitMQ`.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::state::audit;
use muster_controller::interfaces::{Audience, Interface, guarded};
use muster_queue_port::Frontend;
use muster_server::{Controller, Listening};

use crate::routes::{Options, router};

/// Options of the `CQueue` interface.
#[derive(Debug, Clone, clap::Args)]
pub struct CompatArgs {
    /// Serve the REST interface of `CQueue` at this address. On loopback, root and the account that runs it have access;
    /// others need the token that is created at the first start and stored in `serve.token` in the state folder
    #[arg(
        long = "cqueue",
        // Units that the recipe `cqueue` has written may have this name and `--compat-anyone`.
        alias = "compat",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "127.0.0.1:8080",
        value_name = "ADDRESS"
    )]
    pub compat: Option<SocketAddr>,
    /// Serve it without a token to anyone who can connect, like `CQueue`; on loopback, every account of this machine.
    /// They can run commands on every worker, with the account of the worker
    #[arg(long = "cqueue-anyone", alias = "compat-anyone", requires = "compat")]
    compat_anyone: bool,
    /// Answer `GET /task/ID` with status 302, like `CQueue`, instead of 200
    #[arg(long = "cqueue-found", requires = "compat")]
    compat_found: bool,
    /// Repeat a failed task of this interface up to this many times
    #[arg(long = "cqueue-retry", value_name = "TIMES", requires = "compat", value_parser = clap::value_parser!(u32).range(0..=20))]
    compat_retry: Option<u32>,
}

impl CompatArgs {
    /// Opens a socket and creates the router for this queue; prints the address.
    pub(crate) async fn front(
        &self,
        address: SocketAddr,
        names: &[String],
        queue: Arc<dyn Frontend>,
        context: &Context,
    ) -> Result<(Listening, Router), Failure> {
        let (listening, address) = Listening::bind(address).await.map_err(|error| {
            let hint = "choose another address: `--cqueue=127.0.0.1:8081`";
            Failure::new(muster_stdx::chain(&error), hint, ExitStatus::FAILED)
        })?;
        context.reporter.notice(&format!("The CQueue interface is available at http://{address}"));
        let (listening, access) =
            guarded(listening, address, Audience { for_anyone: self.compat_anyone, names }, context)?;
        let retries = self.compat_retry.unwrap_or_default();
        let options = Options { access, found: self.compat_found, retries, log: audit::task_log(context) };
        Ok((listening, router(queue, options)))
    }
}

/// The interface as a part of the controller.
pub struct ControllerPart<'a> {
    pub args: &'a CompatArgs,
    pub address: SocketAddr,
    /// Further names of this machine that browsers may use.
    pub names: &'a [String],
}

#[async_trait(?Send)]
impl Interface for ControllerPart<'_> {
    async fn add(
        &self,
        controller: &mut Controller,
        queue: Arc<dyn Frontend>,
        context: &Context,
    ) -> Result<(), Failure> {
        let (listening, router) = self.args.front(self.address, self.names, queue, context).await?;
        controller.front("the CQueue interface", listening, router);
        Ok(())
    }
}

/// Serves only the interface, for a queue in `RabbitMQ`. Several of these may run.
pub async fn serve(
    args: &CompatArgs,
    address: SocketAddr,
    names: &[String],
    queue: Arc<dyn Frontend>,
    context: &Context,
) -> Result<ExitStatus, Failure> {
    let interrupt = context.reporter.resumable("muster serve")?;
    let (listening, router) = args.front(address, names, queue, context).await?;
    listening.serve(router, interrupt.token.clone()).await;
    Ok(ExitStatus::DONE)
}
