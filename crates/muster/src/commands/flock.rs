//! `muster compat flock`: Flock's command line.

use std::os::unix::process::CommandExt as _;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_flock::Invocation;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::nested;

/// Flock's commands with its host expressions: ping, play, command, reboot, bootlog and ssh
///
/// `@@core` and `root@core` run as root on the group or host `core`, `@core` as sysop, and `alice@core` as alice. The hosts are a
/// pattern of Ansible.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster flock ping @@core\n  muster flock play @@core database --extra-vars master=core-01\n  \
                        muster flock command root@core-01 uptime"
)]
pub(crate) struct Args {
    /// A command of Flock with its hosts and arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "WORDS")]
    words: Vec<String>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("compat", 3, "flock")),
    documents: &[],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let invocation = Invocation::parse(&args.words)?;
    let inventory = super::inventory::read("*", context).await?;
    let nodes: Vec<_> =
        inventory.nodes.into_iter().map(|host| (host.name, [host.groups, host.known_as].concat())).collect();
    let (program, words) = (nested::program(context)?.words, invocation.translate(&nodes)?);
    let mut command = std::process::Command::new(&program[0]);
    command.args(&program[1..]).args((!context.printer.is_text()).then_some("--json")).args(words);
    Err(command.exec().into())
}
