//! `muster compat setup-links`: creates links that start the program under the names of the programs that it replaces.

use std::future::ready;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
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

/// A link to create or keep.
struct Link {
    name: &'static Name,
    path: PathBuf,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    There,
    Missing,
    /// A link to muster at another path, or to a deleted one.
    Stale,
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
    let program = std::env::current_exe()?;
    let folder = whole(&args.folder)?;
    let target = target(&program, &folder);
    let wanted: Vec<&'static Name> = if args.names.is_empty() { NAMES.iter().collect() } else { args.names.clone() };
    let mut links = Vec::new();
    let mut foreign = Vec::new();
    for name in wanted {
        let path = folder.join(name.word);
        match state(&path, &target)? {
            Some(state) => links.push(Link { name, path, state }),
            None => foreign.push(path.display().to_string()),
        }
    }
    if !foreign.is_empty() {
        let hint =
            "move the file, choose another folder, or list the links to create: `muster compat setup-links DIR NAME…`";
        let message =
            format!("no links were created, because these files are not links to muster: {}", foreign.join(", "));
        return Err(Failure::new(message, hint, ExitStatus::FAILED));
    }
    for link in links.iter().filter(|link| link.state != State::There) {
        make(&target, &link.path)?;
    }
    print_links(&links, &target, context)?;
    Ok(ExitStatus::DONE)
}

fn whole(folder: &Path) -> Result<PathBuf, Failure> {
    fs_err::canonicalize(folder).map_err(|error| {
        let hint = "give an existing folder, preferably one in PATH, such as ~/.local/bin";
        Failure::new(error, hint, ExitStatus::FAILED)
    })
}

/// In the program's own folder, uses a relative link, so that both can be moved together.
fn target(program: &Path, folder: &Path) -> PathBuf {
    match (program.parent(), program.file_name()) {
        (Some(parent), Some(name)) if parent == folder => PathBuf::from(name),
        _ => program.to_owned(),
    }
}

/// Returns `None` if the path is something else than a link to muster.
fn state(path: &Path, target: &Path) -> Result<Option<State>, Failure> {
    let found = match fs_err::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(State::Missing)),
        found => found?,
    };
    if !found.is_symlink() {
        return Ok(None);
    }
    let leads = fs_err::read_link(path)?;
    Ok(if leads == target {
        Some(State::There)
    } else if leads.file_name() == target.file_name() {
        Some(State::Stale)
    } else {
        None
    })
}

/// Creates the link under a temporary name and renames it, so that an existing one is replaced atomically.
fn make(target: &Path, path: &Path) -> Result<(), Failure> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let beside = path.with_file_name(format!(".{name}.{}.new", std::process::id()));
    fs_err::os::unix::fs::symlink(target, &beside)?;
    if let Err(error) = fs_err::rename(&beside, path) {
        fs_err::remove_file(&beside).ok();
        return Err(error.into());
    }
    Ok(())
}

fn print_links(links: &[Link], target: &Path, context: &CommandContext) -> Result<(), Failure> {
    if !context.printer.is_text() {
        let links = links.iter().map(|link| {
            let state = if link.state == State::There { "there" } else { "made" };
            ProgramLink { name: link.name.word, path: &link.path, state }
        });
        return context.printer.json(&LinkList { version: VERSION, program: target, links: links.collect() });
    }
    for link in links {
        let state = if link.state == State::There { " (already exists)" } else { "" };
        context.printer.line(&format!("{}  {}{state}", link.path.display(), link.name.about));
    }
    Ok(())
}
