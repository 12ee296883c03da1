//! Starts the log and the async runtime of a command.

use crate::output::Printer;
use crate::output::log::LogWriter;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;

use crate::context::CommandContext;
use muster_cluster::context::registry::Registry;

/// Runs a command with a new context.
pub fn with_runtime(
    registry: Registry,
    printer: Printer,
    cluster: Option<String>,
    work: impl AsyncFnOnce(&CommandContext) -> Result<ExitStatus, Failure>,
) -> Result<ExitStatus, Failure> {
    // One cryptography provider for the whole program; a second call finds it installed.
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let context = CommandContext::new(registry, printer, cluster)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(work(&context));
    // A thread that waits for a key on the terminal cannot be stopped in any other way.
    muster_stdx::shut_down_before_exit(runtime);
    muster_cluster::state::rollback::note_writes(&context);
    muster_cluster::store::backend::release_leases(&context.paths);
    result
}

/// The default log level. Commands print what users need to know; long-running programs have no user who waits, so their
/// errors go to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Log {
    Nothing,
    Faults,
    /// Faults, of a process whose standard error is a log file of Muster.
    Background,
    Everything,
}

pub fn start_log(log: Log) {
    let usual = match log {
        Log::Nothing => "off",
        Log::Faults | Log::Background => "muster=warn,error",
        Log::Everything => "muster=debug,info",
    };
    let filter = tracing_subscriber::EnvFilter::try_from_env("MUSTER_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(usual));
    let stderr = if log == Log::Background { muster_stdx::bounded_stderr } else { std::io::stderr };
    // The reader of the log may be gone; reporting that error would end the program.
    let log = tracing_subscriber::fmt().with_env_filter(filter).log_internal_errors(false);
    log.with_writer(move || LogWriter(stderr())).with_ansi(false).init();
}
