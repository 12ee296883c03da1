//! The hidden commands, by which the program starts its own processes. Each starts while the process has a single thread.

mod agent;
mod controller_socket;
mod node_backup;
mod port_filter;
mod preview_host;
mod program_link;
mod restore_host;
mod supervisor;
mod tunnel;

use std::process::ExitCode;

use muster_agent::relay::{self, Desktop, RelayError};
use muster_console::output::{Format, Printer};

const FAILED: u8 = 70;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Agent(agent::Command),
    /// Runs the nodes of a local cluster; started by `up`
    #[command(hide = true)]
    Shepherd(supervisor::Args),
    /// Undoes the configuration of an existing host whose agent has stopped
    #[command(hide = true)]
    RestoreHost {
        /// What happens to files that other hosts may see
        #[arg(hide = true, value_parser = ["keep", "undo", "undecided"])]
        shared: String,
    },
    /// Tells what a configuration would do on an existing host without an agent; started by `plan` and `up`
    #[command(hide = true)]
    PreviewHost,
    /// Serves this program to another host, until standard input ends
    #[command(hide = true)]
    ServeProgram {
        /// The address to listen on
        #[arg(hide = true)]
        address: std::net::IpAddr,
        /// The hash that a client must know
        #[arg(hide = true)]
        sha256: String,
    },
    /// Runs one service of a node under its lease; started by the agent
    #[command(hide = true)]
    ServiceWatchdog,
    /// Makes, restores or serves the backups of a node; started by its units and by the owner
    #[command(hide = true, subcommand)]
    NodeBackup(node_backup::Command),
    /// Loads, checks or removes the port filter of a node; started by its configuration and at a boot
    #[command(hide = true, subcommand)]
    PortFilter(port_filter::Command),
    /// Runs the tunnel of a node in a VPN; started by the agent
    #[command(hide = true)]
    VpnTunnel(tunnel::Args),
    /// Receives a copy on a node and passes it on, or sends files of the node; started by `copy`
    #[command(hide = true)]
    CopyHelper {
        /// Send files
        #[arg(long)]
        send: bool,
    },
    /// Connects its standard input and output to a port of a node; started by `forward`
    #[command(hide = true)]
    ConnectPort {
        /// The port
        #[arg(hide = true)]
        port: u16,
        /// The node's own address
        #[arg(hide = true)]
        address: std::net::IpAddr,
    },
    /// Connects its standard input and output to the controller of this host; started by clients through SSH
    #[command(hide = true)]
    ConnectController {
        /// Pass on the controller's requests for a new log-in instead, under this name
        #[arg(long)]
        witness: Option<String>,
    },
    /// Speaks VNC on its standard input and output; started by `desktop`
    #[command(hide = true)]
    DesktopSession {
        /// The number of the display
        #[arg(long)]
        display: Option<u32>,
        /// Ignore keys and the mouse
        #[arg(long)]
        view_only: bool,
        /// Only print the display
        #[arg(long)]
        check: bool,
    },
    /// Builds one image
    #[command(hide = true)]
    ImageWorker {
        /// The working folder, shown in process lists
        #[arg(hide = true)]
        folder: std::path::PathBuf,
    },
    /// Runs a helper process of a provider
    #[command(hide = true)]
    ProviderHelper {
        /// The provider's name
        #[arg(hide = true)]
        provider: String,
        /// One of the names that the provider lists
        #[arg(hide = true)]
        helper: String,
        #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
}

impl Command {
    pub(crate) fn run(self) -> ExitCode {
        match self {
            Self::Agent(command) => command.run().into(),
            Self::Shepherd(args) => supervisor::run(&args).into(),
            Self::RestoreHost { shared } => restore_host::run(&shared).into(),
            Self::PreviewHost => preview_host::run().into(),
            Self::ServeProgram { address, sha256 } => {
                muster_ssh::install::serve_program(address, &sha256).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
            }
            Self::ServiceWatchdog => ExitCode::from(muster_agent::run_watchdog()),
            Self::NodeBackup(command) => node_backup::run(&command),
            Self::PortFilter(command) => port_filter::run(command),
            Self::VpnTunnel(args) => tunnel::run(args).into(),
            Self::CopyHelper { send } => {
                muster_sys::limits::raise_open_files().ok();
                let result = if send { muster_storage::serve_files() } else { muster_distribution::receive() };
                result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
            }
            Self::ConnectPort { port, address } => end_relay(relay::connect_port(port, address)),
            Self::ConnectController { witness } => {
                let failed = |error: std::io::Error| RelayError { message: error.to_string(), hint: String::new() };
                end_relay(
                    witness
                        .as_deref()
                        .map_or_else(controller_socket::relay, muster_ssh::witness::relay)
                        .map_err(failed),
                )
            }
            Self::DesktopSession { display, view_only, check } => {
                let shown = relay::show_desktop(Desktop { display, is_view_only: view_only, is_check: check });
                end_relay(shown.map(|display| {
                    if check {
                        Printer::new(Format::Text).line(&format!(":{display}"));
                    }
                }))
            }
            Self::ImageWorker { .. } => run_image_worker().into(),
            Self::ProviderHelper { provider, helper, arguments } => {
                crate::providers::run_helper(&provider, &helper, &arguments)
            }
        }
    }
}

/// The owner reads the two lines as message and hint.
fn end_relay(result: Result<(), RelayError>) -> ExitCode {
    let Err(RelayError { message, hint }) = result else { return ExitCode::SUCCESS };
    Printer::new(Format::Text).raw_error(format!("{message}\n{hint}\n").as_bytes());
    ExitCode::FAILURE
}

fn run_image_worker() -> u8 {
    muster_images::run_image_worker().map_or_else(
        |error| {
            Printer::new(Format::Text).note(&muster_stdx::chain(&error));
            FAILED
        },
        exit_code,
    )
}

fn exit_code(code: i32) -> u8 {
    u8::try_from(code).unwrap_or(FAILED)
}
