//! `muster init`: writes a first cluster file, with further options as comments.

use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::{documents, paths};
use muster_authoring::init::{ExistingHosts, FirstFile, default_name, write, write_for_hosts};
use muster_authoring::new_file::require_unused;
use muster_cluster::file::read::folder;
use muster_console::context::CommandContext;
use muster_engine::compile::{Listed, find_recipe, recipes};
use muster_files::Disk;
use muster_recipe::Recipe;
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Write a first cluster file, with further options as comments
///
/// On a terminal, it asks for values that are not given as options; otherwise it uses defaults. With `--hosts` or `--inventory`,
/// it logs in to the hosts, changes nothing there, and writes a file with their users and roles. The first host becomes the head.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster init\n  muster init --recipe slurm --count 4\n  \
                        muster init --recipe slurm --hosts 'n[1-4]'\n  muster init --recipe slurm --inventory hosts.ini\n  \
                        muster init --name demo --recipe none --count 3 -o demo/cluster.yaml")]
pub(crate) struct Args {
    /// The name of the cluster; default: the name of the folder
    #[arg(long)]
    name: Option<ClusterName>,
    /// What the nodes do: a recipe from `muster recipe ls`, or `none`
    #[arg(long)]
    recipe: Option<String>,
    /// Number of worker nodes
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    count: Option<u32>,
    /// Use these existing hosts, which ssh reaches: 'n[1-4]', ops@10.0.0.7:2222
    #[arg(long, value_name = "HOSTS", conflicts_with_all = ["count", "inventory"])]
    hosts: Option<String>,
    /// Use the hosts of this inventory of Ansible; its groups are used if they have the names of the recipe's roles
    #[arg(long, value_name = "FILE", conflicts_with = "count")]
    inventory: Option<PathBuf>,
    /// The file to write
    #[arg(short, long, value_name = "FILE", default_value = paths::DEFAULT_FILE)]
    output: PathBuf,
}

/// The cluster file that was written.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct InitResult<'a> {
    version: Version,
    cluster: &'a ClusterName,
    file: &'a Path,
}

const NONE: &str = "none";

documents! {
    const DOCUMENTS:
    "init" => InitResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(1)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Args { name, recipe, count, hosts, inventory, output } = args;
    require_unused(&output)?;
    let folder = folder(&output);
    let name = match name {
        Some(name) => name,
        None => ask("Cluster name", &default_name(&folder)?, str::parse)?,
    };
    let recipe = match recipe {
        Some(name) => {
            chosen(&name, &folder).map_err(|hint| Failure::usage(format!("unknown recipe `{name}`"), hint))?
        }
        None => {
            offer(&recipes(&*Disk::within(None), &folder));
            ask("Recipe for the nodes", NONE, |answer| chosen(answer, &folder))?
        }
    };
    let first = FirstFile { name: &name, recipe: recipe.as_ref(), output: &output };
    match hosts.as_deref().map(ExistingHosts::List).or_else(|| inventory.as_deref().map(ExistingHosts::Inventory)) {
        Some(hosts) => Box::pin(write_for_hosts(first, hosts, context)).await?,
        None => write(first, count.map_or_else(ask_count, Ok)?, context)?,
    }
    if !context.printer.is_text() {
        context.printer.json(&InitResult { version: VERSION, cluster: &name, file: &output })?;
        return Ok(ExitStatus::DONE);
    }
    context.printer.line(&format!("wrote {}", output.display()));
    let shown = if output == Path::new(paths::DEFAULT_FILE) { String::new() } else { format!(" {}", output.display()) };
    context.printer.hint(&if hosts.is_some() || inventory.is_some() {
        format!("`muster plan{shown}` shows what would change, `muster up{shown}` adds the hosts")
    } else {
        format!("`muster plan{shown}` shows what would be created, `muster up{shown}` creates it")
    });
    Ok(ExitStatus::DONE)
}

fn ask_count() -> Result<u32, Failure> {
    ask("Number of worker nodes", "1", |answer| {
        answer.parse().ok().filter(|count| (1..=10_000).contains(count)).ok_or("enter a number from 1 to 10000")
    })
}

/// Asks until the answer is valid. Without a terminal, uses the default.
fn ask<T, E: std::fmt::Display>(
    question: &str,
    default: &str,
    read: impl Fn(&str) -> Result<T, E>,
) -> Result<T, Failure> {
    let wrong = |error: E| Failure::usage(format!("{question}: {error}"), "give it as an option: `muster init --help`");
    if !std::io::stdin().is_terminal() {
        return read(default).map_err(wrong);
    }
    loop {
        let mut stderr = std::io::stderr().lock();
        write!(stderr, "{question} [{default}]: ")?;
        stderr.flush()?;
        let mut answer = String::new();
        if std::io::stdin().lock().read_line(&mut answer)? == 0 {
            return Err(Failure::usage(
                "standard input ended before all questions were answered; nothing was written",
                "give the answers as options: `muster init --help`",
            ));
        }
        let answer = answer.trim();
        match read(if answer.is_empty() { default } else { answer }) {
            Ok(value) => return Ok(value),
            Err(error) => writeln!(stderr, "  {error}")?,
        }
    }
}

fn offer(recipes: &[Listed]) {
    if !std::io::stdin().is_terminal() {
        return;
    }
    let mut stderr = std::io::stderr().lock();
    for listed in recipes {
        if let Ok(recipe) = &listed.recipe {
            writeln!(stderr, "  {:10} {}", listed.name, recipe.description.trim()).ok();
        }
    }
    writeln!(stderr, "  {NONE:10} no recipe, only the settings in the file").ok();
}

/// The error is a hint for the user.
fn chosen(name: &str, folder: &Path) -> Result<Option<Recipe>, String> {
    if name == NONE {
        return Ok(None);
    }
    let listed = find_recipe(&*Disk::within(None), folder, name)?;
    listed.recipe.map(Some).map_err(|_| format!("it has mistakes; `muster recipe show {name}` lists them"))
}
