//! `muster serve`: runs the controller, or a server that is compatible with Occopus or `CQueue`.

use std::net::SocketAddr;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_compat_cqueue::{CompatArgs, ControllerPart};
use muster_compat_occopus::rest_service;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::startup::Log;
use muster_console::values::parse_duration;
use muster_controller::interfaces::Interface;
use muster_controller::{Announced, Endpoint, NotifyOptions, Options, Program};
use muster_dataavenue::DataAvenue;

use crate::backups::BackupArgs;
use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::remote::command_line;
use crate::remote::queue_backend::BrokerArgs;
use crate::storage::KeepTransfers;

/// Run the controller: it manages the clusters of this user, and serves commands and programs
///
/// Of several controllers with the same `MUSTER_STORE`, one is active, and the others wait to take over.
///
/// With `--occopus`, it serves the Occopus REST interface instead. `--cqueue` adds the interface of `CQueue`; with
/// `--broker`, it serves only that. On loopback, these interfaces are open to root and to the account that runs them;
/// others need a token, which is created at the first start and stored in `serve.token` in the state folder.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster serve\n  muster serve --listen 0.0.0.0:7377      accept other machines\n  \
                        muster serve --notify-webhook file:/etc/muster/webhook\n  \
                        muster serve --backup-to s3://lab/muster/ --backup-key-file backup.key\n  \
                        muster serve --occopus --provider local\n  \
                        muster serve --cqueue --broker amqp://rabbit:5672 --results redis://redis:6379"
)]
pub(crate) struct Args {
    /// Serve HTTPS at this address, to clients with a token or an operator certificate
    #[arg(long, value_name = "ADDRESS", default_value_t = SocketAddr::from(([127, 0, 0, 1], muster_api::CONTROLLER_PORT)))]
    listen: SocketAddr,
    /// An additional name by which clients connect; the names of this machine are included automatically
    #[arg(long = "name", value_name = "NAME")]
    names: Vec<String>,
    /// With a shared state, the name or address by which other controllers connect to this one; default: that of `--listen`,
    /// else the name of this machine
    #[arg(long, value_name = "HOST")]
    advertise: Option<String>,
    /// Allow members of this group to use the Unix socket, as operators
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Only log which failed nodes would be repaired; see `muster audit`
    #[arg(long)]
    dry_run: bool,
    /// Post changes of health to this URL, as JSON. Give a URL that contains a secret as `file:PATH` or `env:NAME`
    #[arg(long, value_name = "URL")]
    notify_webhook: Option<String>,
    /// Run this shell command for changes of health, with JSON as its input and a summary in `MUSTER_TEXT`
    #[arg(long, value_name = "COMMAND")]
    notify_command: Option<String>,
    /// A worker that cannot reach the controller for this time stops its tasks, and other workers run them. Must be longer
    /// than a restart of the controller
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_lease)]
    task_lease: Duration,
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
    backups: BackupArgs,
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

fn parse_lease(text: &str) -> Result<Duration, String> {
    let lease = parse_duration(text)?;
    let fits = (Duration::from_secs(1)..=Duration::from_hours(24)).contains(&lease);
    if fits { Ok(lease) } else { Err("use a duration from 1s to 24h".to_owned()) }
}

fn announce(announced: &Announced<'_>, printer: &Printer) -> Result<(), Failure> {
    if !printer.is_text() {
        return printer.json_line(announced);
    }
    let (socket, address, fingerprint) = match announced {
        Announced::Serving { socket, address, fingerprint, .. } => (socket, address, fingerprint),
        Announced::Waiting { address, active, .. } => {
            printer.note(&format!("Waiting as a standby at https://{address}; the active controller is {active}"));
            return Ok(());
        }
    };
    printer.note(&format!("Serving commands of this user at {}", socket.display()));
    printer.note(&format!(
        "Serving remote operators at https://{address}; add one with `muster operator add NAME --role ROLE`"
    ));
    printer.note(&format!("The certificate is signed by {fingerprint}"));
    Ok(())
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let names = args.names.clone();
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
            muster_compat_cqueue::serve(&args.compat, address, names.as_slice(), queue, context).await
        }
        (None, Some(_)) => {
            let hint =
                "add `--cqueue`, or omit `--broker`, BROKER and RESULT_BACKEND to use the controller's own queue";
            Err(Failure::usage("a queue in RabbitMQ can be served only through the CQueue interface", hint))
        }
        (compat, None) => {
            let part = compat.map(|address| ControllerPart { args: &args.compat, address, names: &names });
            let transfers = KeepTransfers(crate::storage::transfers(context));
            let data = args.dataavenue.map(|address| DataAvenue { address, transfers: transfers.0.clone() });
            let backups = args.backups.part(context)?;
            let mut interfaces: Vec<&dyn Interface> = vec![&transfers];
            interfaces.extend(backups.iter().map(|backups| backups as &dyn Interface));
            interfaces.extend(part.iter().map(|part| part as &dyn Interface));
            interfaces.extend(data.iter().map(|data| data as &dyn Interface));
            let program = Program {
                parse: command_line,
                examine: crate::operation::examine,
                interfaces: &interfaces,
                on_ready: &|announced| announce(announced, &context.printer),
            };
            let options = Options {
                endpoint: Endpoint {
                    listen: args.listen,
                    names: args.names,
                    advertised: args.advertise,
                    group: args.group,
                },
                dry_run: args.dry_run,
                notify: NotifyOptions { webhook: args.notify_webhook, command: args.notify_command },
                task_lease: args.task_lease,
            };
            muster_controller::serve(options, program, context).await
        }
    }
}
