//! `muster serve`: runs the controller, or a server that is compatible with Occopus or `CQueue`.

use std::net::SocketAddr;
use std::sync::Arc;

use muster_cluster::context::Context;
use muster_cluster::startup::Log;
use muster_compat_cqueue::{CompatArgs, ControllerPart};
use muster_compat_occopus::rest_service;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_controller::Program;
use muster_controller::interfaces::Interface;
use muster_dataavenue::DataAvenue;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::remote::command_line;
use crate::remote::queue_backend::BrokerArgs;
use crate::storage::KeepTransfers;

/// Run the controller: it manages the clusters of this user, and serves commands and programs
///
/// With `--occopus`, it serves the Occopus REST interface instead. `--compat` adds the interface of `CQueue`; with
/// `--broker`, it serves only that. On loopback, these interfaces are open to root and to the account that runs them;
/// others need a token, which is created at the first start and stored in `serve.token` in the state folder.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster serve\n  muster serve --listen 0.0.0.0:7377      accept other machines\n  \
                        muster serve --notify-webhook file:/etc/muster/webhook\n  \
                        muster serve --occopus --provider local\n  \
                        muster serve --compat --broker amqp://rabbit:5672 --results redis://redis:6379"
)]
pub(crate) struct Args {
    #[command(flatten)]
    controller: muster_controller::Options,
    /// Serve only the Occopus REST interface, at this address: `--occopus=127.0.0.1:5001`
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "127.0.0.1:5000",
        value_name = "ADDRESS",
        conflicts_with_all = ["compat", "listen", "group", "dry_run", "notify_webhook", "notify_command"]
    )]
    occopus: Option<SocketAddr>,
    /// Serve the Occopus interface without a token to anyone who can connect, on loopback every account of this machine.
    /// They can build and destroy infrastructures
    #[arg(long, requires = "occopus")]
    occopus_anyone: bool,
    /// Create nodes submitted to the Occopus interface with this provider, instead of the one in their resource sections
    #[arg(long, value_name = "NAME", requires = "occopus")]
    provider: Option<String>,
    /// Also serve the REST interface of Data Avenue, at this address. Clients need an access key; the first one is in
    /// `dataavenue/admin.key` in the state folder
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "127.0.0.1:8080",
        value_name = "ADDRESS",
        conflicts_with = "occopus"
    )]
    dataavenue: Option<SocketAddr>,
    #[command(flatten)]
    compat: CompatArgs,
    #[command(flatten)]
    broker: BrokerArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(1)),
    documents: &[muster_controller::DOCUMENTS],
    execution: |_| Execution { log: Log::Faults, ..Execution::new(Route::Here) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let names = args.controller.names().to_vec();
    if let Some(address) = args.occopus {
        let served = rest_service::Served {
            address,
            names,
            for_anyone: args.occopus_anyone,
            provider: args.provider,
            auth_data: None,
        };
        return rest_service::serve(served, context).await;
    }
    match (args.compat.compat, args.broker.queue()?) {
        (_, Some(_)) if args.dataavenue.is_some() => Err(Failure::usage(
            "`--dataavenue` does not work with a queue in RabbitMQ",
            "run a second `muster serve` for it",
        )),
        // Serves only the interface. Several of these may run.
        (Some(address), Some(queue)) => {
            muster_compat_cqueue::serve(&args.compat, address, names.as_slice(), Arc::new(queue), context).await
        }
        (None, Some(_)) => {
            let hint =
                "add `--compat`, or omit `--broker`, BROKER and RESULT_BACKEND to use the controller's own queue";
            Err(Failure::usage("a queue in RabbitMQ can be served only through the CQueue interface", hint))
        }
        (compat, None) => {
            let part = compat.map(|address| ControllerPart { args: &args.compat, address, names: &names });
            let transfers = KeepTransfers(crate::storage::transfers(context));
            let data = args.dataavenue.map(|address| DataAvenue { address, transfers: transfers.0.clone() });
            let mut interfaces: Vec<&dyn Interface> = vec![&transfers];
            interfaces.extend(part.iter().map(|part| part as &dyn Interface));
            interfaces.extend(data.iter().map(|data| data as &dyn Interface));
            let program = Program { parse: command_line, interfaces: &interfaces };
            muster_controller::serve(args.controller, program, context).await
        }
    }
}
