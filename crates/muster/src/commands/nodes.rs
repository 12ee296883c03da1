//! `muster node set`: expands, folds and counts node sets.

use std::io::IsTerminal as _;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::nodes::sets::expand;
use muster_types::fold_names;
use muster_types::text;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};

/// Maximum size of a list on standard input.
const INPUT_BYTES_MAX: u64 = 16 << 20;

/// Expand, fold or count node sets
#[derive(Debug, clap::Args)]
#[command(after_help = "\
All commands that take nodes accept node sets, in the notation of ClusterShell:
  web-1,db-[1-3]     names and ranges; cn[01-20] with leading zeros, n[1-9/2] with a step, r[1-2]n[1-8]
  @web               the nodes of a group; * all of them
  web-*, web-?       names that match a pattern
  ~web-(1|2)         names that completely match a regular expression
  phase=failed       nodes with this attribute: name, group, phase, address; for members also status and tags
  place=\"a, b\"       quotes for a value with special characters
  a,b  a!b  a&b  a^b    union, difference, intersection, symmetric difference; from left to right
A set may contain up to 1,000,000 names.
Groups, patterns and attributes need a cluster: `-c NAME`, or `NAME:SET`. Quote characters that the shell would interpret.

Examples:
  muster node set expand 'cn[01-03],login'     cn01 cn02 cn03 login, one per line
  muster node set fold cn01 cn02 cn03          cn[01-03]
  squeue -ho %N | muster node set fold         names from standard input
  muster node set count '*!@web' -c demo       how many nodes are not in the group web
  muster node set expand 'demo:phase=failed'")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print all names of the sets, one per line
    #[command(
        after_help = "Examples:\n  muster node set expand 'cn[01-20]!cn13'\n  muster node set expand -S ' ' 'web-[1-3]'\n  \
                            muster node set expand 'demo:@web'"
    )]
    Expand {
        #[command(flatten)]
        sets: Sets,
        /// Separator between names
        #[arg(short = 'S', long, value_name = "TEXT", default_value = "\n", hide_default_value = true)]
        separator: String,
    },
    /// Print the sets as one, in the shortest notation
    #[command(
        after_help = "Examples:\n  muster node set fold web-1 web-2 web-3 db-1\n  muster node set fold < hosts.txt\n  \
                            muster node set fold '*' -c demo"
    )]
    Fold(Sets),
    /// Print the number of nodes in the sets
    #[command(after_help = "Examples:\n  muster node set count 'cn[001-128]'\n  muster node set count '@web' -c demo")]
    Count(Sets),
}

#[derive(Debug, clap::Args)]
struct Sets {
    /// Node sets, which are combined; default: read from standard input, separated by spaces or line breaks
    #[arg(value_name = "SET")]
    sets: Vec<String>,
}

/// The nodes of one or more sets.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct NodeSetResult<'a> {
    version: Version,
    count: usize,
    /// The nodes as a single set, in the shortest notation: `web-[1-3]`.
    folded: String,
    /// Without duplicates, in natural order.
    nodes: &'a [String],
}

documents! {
    const DOCUMENTS:
    "nodes-expand" | "nodes-fold" | "nodes-count" => NodeSetResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("node", 2, "set")),
    documents: &[DOCUMENTS],
    execution: |_| Execution { input: Input::Everything, ..Execution::new(Route::Look(Permission::Read)) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let sets = match &args.command {
        Command::Expand { sets, .. } | Command::Fold(sets) | Command::Count(sets) => sets,
    };
    let mut names = sets.names(context).await?;
    if !context.printer.is_text() {
        let folded = fold_names(names.iter().map(String::as_str));
        context.printer.json(&NodeSetResult { version: VERSION, count: names.len(), folded, nodes: &names })?;
        return Ok(ExitStatus::DONE);
    }
    match args.command {
        Command::Count(_) => context.printer.line(&names.len().to_string()),
        Command::Fold(_) => context.printer.line(&fold_names(names.iter().map(String::as_str))),
        Command::Expand { .. } if names.is_empty() => {}
        Command::Expand { separator, .. } => {
            let last = names.pop().unwrap_or_default();
            let mut text: String = names.into_iter().map(|name| name + &separator).collect();
            text.push_str(&last);
            context.printer.line(&text);
        }
    }
    Ok(ExitStatus::DONE)
}

impl Sets {
    /// Returns the names without duplicates, in natural order.
    async fn names(&self, context: &CommandContext) -> Result<Vec<String>, Failure> {
        let read;
        let sets: Vec<&str> = if self.sets.is_empty() {
            read = from_input()?;
            read.split_whitespace().collect()
        } else {
            self.sets.iter().map(String::as_str).collect()
        };
        expand(&sets, context).await
    }
}

fn from_input() -> Result<String, Failure> {
    let input = std::io::stdin();
    if input.is_terminal() {
        let hint = "give them as arguments, as in `muster node set fold web-1 web-2`, or pipe a list into the command";
        return Err(Failure::usage("no node set given", hint));
    }
    let Some(bytes) = muster_stdx::read_at_most(input, INPUT_BYTES_MAX)? else {
        let message = format!("the list on standard input is longer than {} MiB", INPUT_BYTES_MAX >> 20);
        return Err(Failure::usage(message, "split it into smaller lists"));
    };
    Ok(text::decode(&"standard input", &bytes)?)
}
