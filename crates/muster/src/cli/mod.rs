//! Defines the command line: global options and commands.

pub(crate) mod complete;
pub(crate) mod documents;
mod groups;
mod help;
pub(crate) mod multicall;
mod single;
mod suggestions;
#[cfg(test)]
mod tests;

use std::ffi::OsString;

use clap::builder::BoolishValueParser;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use muster_app::env::LOCK_TIMEOUT;
use muster_console::values::parse_duration;

use crate::commands;

/// The whole command line, as help, manual and completion show it.
pub(crate) fn definition() -> clap::Command {
    let all = Cli::command();
    help::in_sections(with_verb_aliases(groups::add(Root::command(), &all)), &all)
}

/// `arguments` begin with the name of the program.
pub(crate) fn parse(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Cli, clap::Error> {
    let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
    single::parse(&arguments).map_or_else(|| parse_with_all_commands(&arguments), Ok)
}

fn parse_with_all_commands(arguments: &[OsString]) -> Result<Cli, clap::Error> {
    let matches = definition()
        .try_get_matches_from(arguments)
        .map_err(|error| suggestions::add(error, arguments, &definition()))?;
    match groups::parse(&matches) {
        Some(command) => Ok(Cli { global: Global::read(&matches)?, command: Command::Listed(command?) }),
        None => Ok(Cli { global: Global::read(&matches)?, ..Cli::from_arg_matches(&matches)? }),
    }
}

impl Global {
    fn read(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        let is_cluster_inherited =
            matches.value_source("named_cluster") == Some(clap::parser::ValueSource::EnvVariable);
        Ok(Self { is_cluster_inherited, ..Self::from_arg_matches(matches)? })
    }
}

/// Every `ls` may be written `list`, and every `rm` `remove`.
fn with_verb_aliases(command: clap::Command) -> clap::Command {
    let alias = [("ls", "list"), ("rm", "remove")].into_iter().find(|(name, _)| *name == command.get_name());
    let missing = alias.map(|(_, alias)| alias).filter(|alias| command.get_all_aliases().all(|known| known != *alias));
    command.aliases(missing).mut_subcommands(with_verb_aliases)
}

/// Builds clusters from a short file: machines that run, have joined, are configured and verified
#[derive(Debug, Parser)]
#[command(
    name = "muster",
    version,
    max_term_width = 100,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "Examples:\n  muster up examples/quickstart.yaml     create a cluster, or update it to match the file\n  \
                  muster status                          state of all nodes, and what they are waiting for\n  \
                  muster exec '*' -- uptime              run a command on every node\n  \
                  muster plan examples/quickstart.yaml   show what `up` would do, and why\n  \
                  muster down quickstart                 remove it, and check that nothing is left\n\n\
                  Exit codes: 0 done, 1 failed, 2 changes pending (with --detailed-exitcode), 3 partly done,\n\
                  4 timed out, 5 locked, 64 usage, 65 bad file, 69 provider unreachable, 77 no permission,\n\
                  130 interrupted."
)]
struct Root {
    #[command(flatten)]
    global: Global,
}

#[derive(Debug, Parser)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Global {
    /// The cluster, if the command does not name one; default: that of `cluster.yaml` or `cluster.yml` in the current folder, or the only one
    // Commands have a positional argument named `cluster`, which would conflict with this id.
    #[arg(
        id = "named_cluster",
        short = 'c',
        long = "cluster",
        global = true,
        env = "MUSTER_CLUSTER",
        value_name = "NAME"
    )]
    pub(crate) cluster: Option<String>,
    /// Whether `cluster` comes from the environment.
    #[arg(skip)]
    pub(crate) is_cluster_inherited: bool,
    /// The controller that runs the command, as listed by `muster context ls`; `local` is this machine
    #[arg(long, global = true, env = "MUSTER_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Print one JSON document to stdout at the end
    #[arg(long, global = true, conflicts_with = "jsonl")]
    pub(crate) json: bool,
    /// Print events to stdout, one JSON object per line
    #[arg(long, global = true)]
    pub(crate) jsonl: bool,
    /// Answer yes to all confirmation prompts
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
    /// Wait up to this long if another command is changing the cluster: 30s, 10m
    #[arg(long, global = true, env = LOCK_TIMEOUT, hide_env = true, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) lock_timeout: Option<std::time::Duration>,
    /// Run the command in this process, even if a controller manages the clusters
    #[arg(long, global = true, env = "MUSTER_DIRECT", hide_env = true, value_parser = BoolishValueParser::new())]
    pub(crate) direct: bool,
    /// Write a debug log to stderr; the variable `MUSTER_LOG` sets finer filters
    #[arg(short, long, global = true)]
    pub(crate) verbose: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Listed(commands::Command),
    #[command(flatten)]
    Internal(crate::internal::Command),
}
