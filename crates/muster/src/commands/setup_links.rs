//! `muster compat setup-links`: creates links that start the program under the names of the programs that it replaces.

use std::future::ready;
use std::path::{Path, PathBuf};

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::this_machine::links::{Link, State, create};
use schemars::JsonSchema;
use serde::Serialize;

use crate::cli::multicall::{NAMES, Name};
use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Create links to this program under the names of the programs that it replaces
///
/// Run it again after moving the program. If a file exists that is not a link to muster, it is kept, and no links are created.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster compat setup-links ~/.local/bin\n  muster compat setup-links /usr/local/bin occopus-build occopus-destroy"
)]
pub(crate) struct Args {
    /// The folder for the links, which should be in PATH
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Create only these links
    #[arg(value_name = "NAME", value_parser = known)]
    names: Vec<&'static Name>,
}

/// The existing links.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct LinkList<'a> {
    version: Version,
    /// The target of the links.
    program: &'a Path,
    links: Vec<ProgramLink<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ProgramLink<'a> {
    name: &'a str,
    path: &'a Path,
    /// `made`, or `there` if it already existed.
    state: &'a str,
}

fn known(text: &str) -> Result<&'static Name, String> {
    NAMES.iter().find(|name| name.word == text).ok_or_else(|| {
        let names: Vec<&str> = NAMES.iter().map(|name| name.word).collect();
        format!("valid names: {}", names.join(", "))
    })
}

documents! {
    const DOCUMENTS:
    "setup-links" => LinkList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("compat", 4, "setup-links")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(ready(run(&args, context)))),
};

fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let wanted: Vec<&'static Name> = if args.names.is_empty() { NAMES.iter().collect() } else { args.names.clone() };
    let names: Vec<&str> = wanted.iter().map(|name| name.word).collect();
    let (target, links) = create(&args.folder, &names)?;
    print_links(&wanted, &links, &target, context)?;
    Ok(ExitStatus::DONE)
}

fn print_links(names: &[&Name], links: &[Link], target: &Path, context: &CommandContext) -> Result<(), Failure> {
    if !context.printer.is_text() {
        let links = names.iter().zip(links).map(|(name, link)| {
            let state = if link.state == State::There { "there" } else { "made" };
            ProgramLink { name: name.word, path: &link.path, state }
        });
        return context.printer.json(&LinkList { version: VERSION, program: target, links: links.collect() });
    }
    for (name, link) in names.iter().zip(links) {
        let state = if link.state == State::There { " (already exists)" } else { "" };
        context.printer.line(&format!("{}  {}{state}", link.path.display(), name.about));
    }
    Ok(())
}
