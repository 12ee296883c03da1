//! Starts the agent. `run` is its one entry point; the hidden commands differ only in where they find its `AgentStart`.
//!
//! Units, scripts and supervisors keep naming these commands while the program is replaced by an upgrade, so their
//! spellings stay.

use std::path::PathBuf;

use muster_agent::upgrade::{Start, Upgrade};
use muster_agent::{Agent, AgentConfig, NodeLimits};
use muster_console::output::{Format, Printer};
use muster_provider::AgentStart;
use muster_stdx::chain;
use muster_types::Redacted;
use tokio::signal::unix::{SignalKind, signal};

use crate::internal::{FAILED, exit_code};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// The first process of a local node
    #[command(hide = true)]
    NodeInit {
        /// The machine's folder, shown in process lists
        #[arg(hide = true)]
        folder: PathBuf,
    },
    /// The agent of a local node that runs systemd
    #[command(hide = true)]
    NodeAgent,
    /// The agent of a virtual machine of QEMU
    #[command(hide = true)]
    VmAgent,
    /// The agent of a machine with an operating system of its own
    #[command(hide = true)]
    MachineAgent {
        /// What it starts with, as its provider wrote it
        #[arg(hide = true, default_value = muster_api::BOOTSTRAP_FILE)]
        bootstrap: PathBuf,
    },
    /// Runs in a container that is a node: as its first process, as its agent, or as a connection to it
    #[command(hide = true)]
    Container {
        /// The arguments of the provider `docker`
        #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

impl Command {
    pub(super) fn run(self) -> u8 {
        let code = match self {
            Self::MachineAgent { bootstrap } => {
                // The agent is also the way to repair a machine, so it starts without the link.
                if let Err(error) = super::program_link::create() {
                    failure(&error);
                }
                fs_err::read_to_string(bootstrap).map(|text| run(AgentStart::new(Redacted::new(text))))
            }
            Self::NodeAgent => muster_provider_local::agent_start().map(run),
            Self::VmAgent => muster_provider_qemu::agent_start().map(run),
            // These two may stay as PID 1, and then run the agent in a child process.
            Self::NodeInit { .. } => muster_provider_local::run_node_init(run),
            Self::Container { words } => muster_provider_docker::run_in_container(&words, run),
        };
        exit_code(code.unwrap_or_else(|error| failure(&error)))
    }
}

/// Runs the agent until it is terminated; returns the exit code.
fn run(start: AgentStart) -> i32 {
    run_this_or_former(start).map_or_else(|error| failure(error.as_ref()), |()| 0)
}

fn run_this_or_former(start: AgentStart) -> anyhow::Result<()> {
    let bootstrap = start.user_data.clone();
    let config = config(start)?;
    let upgrade = Upgrade::of(&config.state_dir);
    if let Start::FormerAgent(program) = upgrade.begin(&std::env::current_exe()?)? {
        config.ready.into_iter().for_each(|report| report());
        return Err(upgrade.run_former(&program, bootstrap.expose()).into());
    }

    let result = serve(config, &upgrade);
    if let Err(error) = &result {
        upgrade.fail(&chain(error.as_ref()))?;
    }
    result
}

fn failure(error: &(dyn std::error::Error + 'static)) -> i32 {
    Printer::new(Format::Text).note(&format!("agent: {}", chain(error)));
    FAILED.into()
}

fn config(start: AgentStart) -> anyhow::Result<AgentConfig> {
    let AgentStart { user_data, boot_id, rebooted_from_inside, limits, reports_memory_kills, ready } = start;
    Ok(AgentConfig {
        boot_id,
        rebooted_from_inside,
        reports_memory_kills,
        ready: Some(Box::new(move || {
            if let Some(Err(error)) = ready.map(|report| report()) {
                tracing::error!(%error, "cannot report that the agent is ready");
            }
        })),
        node_limits: Box::new(move || {
            let size = limits();
            NodeLimits { memory_bytes: size.memory.map(|memory| memory.0), cpus: size.cpus }
        }),
        ..AgentConfig::new(serde_json::from_str(user_data.expose())?)
    })
}

fn serve(config: AgentConfig, upgrade: &Upgrade) -> anyhow::Result<()> {
    // If the console is gone, reporting that error to the console would end the program.
    let log =
        tracing_subscriber::fmt().with_writer(muster_stdx::bounded_stderr).with_ansi(false).log_internal_errors(false);
    log.with_max_level(tracing::Level::INFO).init();
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    // One thread is enough, because nodes are small.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(4).build()?;
    runtime.block_on(serve_until_terminated(config, upgrade))?;
    // Its tasks would end the steps and commands that they have started, which must outlast a restart of the agent.
    std::mem::forget(runtime);
    Ok(())
}

/// After SIGTERM, the agent keeps renewing the leases of its services until they have stopped.
async fn serve_until_terminated(config: AgentConfig, upgrade: &Upgrade) -> anyhow::Result<()> {
    let mut agent = Agent::build(config)?;
    let (shutdown, mut terminate) = (agent.take_shutdown(), signal(SignalKind::terminate())?);
    let mut running = Box::pin(agent.run(tokio_util::sync::CancellationToken::new()));
    let ending = async {
        terminate.recv().await;
        shutdown.await;
    };
    tokio::select! {
        // The process ends after each of these.
        reason = upgrade.expiry() => anyhow::bail!(reason),
        result = &mut running => result?,
        () = ending => std::mem::forget(running),
    }
    Ok(())
}
