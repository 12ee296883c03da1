//! The helper processes that run on the machines.

mod first_stage;
mod inventory;
mod machine_key;
mod node_files;
mod rescue;
mod server;
mod state;

use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use muster_netboot::Stage;
use muster_program::Program;
use muster_stdx::chain;
use muster_types::Redacted;

use self::server::Server;
use crate::messages::BOOTSTRAP;

/// In memory. The initramfs moves `/run` to the new root.
const FOLDER: &str = "/run/muster-metal";

/// Arguments: the boot service, the MAC address, and the folder in which the initramfs expects the root.
pub(crate) fn run_first_stage(arguments: &[OsString]) -> u8 {
    run(async { first_stage::run(&Server::of(arguments)?, root(arguments)?).await })
}

/// Arguments: the boot service and the MAC address.
pub(crate) fn run_keep_state(arguments: &[OsString]) -> u8 {
    run(async { state::keep(&Server::of(arguments)?).await })
}

/// Called by an installer at its end. Arguments: the boot service, the MAC address, and the root of the new system.
pub(crate) fn run_join(arguments: &[OsString]) -> u8 {
    run(async {
        let server = Server::of(arguments)?;
        let late = || io::Error::other("the order for this machine has expired; run `muster up` again");
        let user_data = Redacted::new(server.document(BOOTSTRAP).await.ok_or_else(late)?);
        node_files::write_user_data(root(arguments)?, &user_data)?;
        node_files::write_agent_unit(root(arguments)?)?;
        nix::unistd::sync();
        server.report(Stage::Installed, "").await;
        Ok(())
    })
}

fn root(arguments: &[OsString]) -> io::Result<&Path> {
    arguments.get(2).map(Path::new).ok_or_else(|| io::Error::other("the root folder is missing"))
}

fn run(work: impl Future<Output = io::Result<()>>) -> u8 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.and_then(|runtime| runtime.block_on(work));
    result.inspect_err(|error| say(&chain(error))).map_or(1, |()| 0)
}

/// Prints a line on the console.
fn say(text: &str) {
    writeln!(muster_stdx::bounded_stderr(), "muster: {text}").ok();
}

/// The standard output of a program. The error has the end of its messages.
fn output(mut command: Command) -> io::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    command.env("PATH", muster_sys::SEARCH_PATH).stdin(Stdio::null());
    // The owner has a time limit for the whole boot.
    let ended = Program::new(command, Program::UNLIMITED).in_callers_group().run_blocking();
    let ended = ended.map_err(|error| io::Error::other(format!("{program} has no result: {error}")))?;
    if ended.is_success() {
        return Ok(ended.text());
    }
    let messages = String::from_utf8_lossy(&ended.stderr);
    let lines: Vec<&str> = messages.lines().collect();
    Err(io::Error::other(format!("{program} has failed: {}", lines[lines.len().saturating_sub(3)..].join("; "))))
}

fn command(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

fn shell(script: &str, variables: &[(&str, &dyn AsRef<OsStr>)]) -> Command {
    let mut shell = command("sh", &["-ec", script]);
    shell.env("folder", FOLDER).envs(variables.iter().copied());
    shell
}
