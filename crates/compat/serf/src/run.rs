//! Runs Serf's command line with the arguments and the environment of this process.

use std::ffi::OsString;
use std::io;

use muster_stdx::{OnError, Supervisor};
use muster_types::Redacted;

use crate::commands::{Environment, Terminal, run as run_command};

/// Returns the exit code. `program` is the name to show in the help.
pub fn run(program: &str, arguments: Vec<OsString>) -> u8 {
    let words: Vec<String> = arguments.into_iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error),
    };
    let status = runtime.block_on(command(program, &words));
    muster_stdx::shut_down(runtime);
    status
}

async fn command(program: &str, words: &[String]) -> u8 {
    let supervisor = Supervisor::new();
    let interrupt = supervisor.token().child_token();
    let interrupted = interrupt.clone();
    supervisor.spawn("interrupt", OnError::Log, async move {
        tokio::signal::ctrl_c().await?;
        interrupted.cancel();
        Ok::<(), io::Error>(())
    });
    let variable = |name| std::env::var(name).ok().filter(|value: &String| !value.is_empty());
    let environment = Environment {
        program: program.to_owned(),
        rpc_address: variable("SERF_RPC_ADDR"),
        rpc_auth: variable("SERF_RPC_AUTH").map(Redacted::new),
        interrupt,
    };
    let (mut out, mut error) = (io::stdout(), io::stderr());
    run_command(&environment, words, &mut Terminal { out: &mut out, error: &mut error }).await
}

fn failed(error: &io::Error) -> u8 {
    tracing::error!(%error, "cannot start the async runtime");
    1
}
