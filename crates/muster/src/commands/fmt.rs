//! `muster file fmt`: formats cluster files, and keeps their comments.

use std::future::ready;
use std::path::{Path, PathBuf};

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::{documents, paths};
use muster_authoring::format::{check_file, format_file};
use muster_console::context::CommandContext;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Format cluster files: indentation, spaces and quotes; keeps comments and meaning
///
/// Also formats Occopus files and recipes.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster file fmt                       cluster.yaml in this folder\n  muster file fmt *.yaml\n  \
                        muster file fmt --check *.yaml        change nothing; exit 1 if something would change\n  \
                        muster file fmt - < in.yaml > out.yaml"
)]
pub(crate) struct Args {
    /// The files; default: cluster.yaml or cluster.yml in this folder. `-` is standard input
    files: Vec<PathBuf>,
    /// Write nothing; exit with 1 if a file is not formatted
    #[arg(long)]
    check: bool,
}

/// The files that were not formatted.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct FormatResult<'a> {
    version: Version,
    /// With `--check`, the files are unchanged.
    changed: &'a [String],
}

documents! {
    const DOCUMENTS:
    "fmt" => FormatResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("file", 2, "fmt")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(ready(run(&args, context)))),
};

fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let default = [paths::default_file().unwrap_or(Path::new(paths::DEFAULT_FILE)).to_owned()];
    let files = if args.files.is_empty() { &default[..] } else { &args.files };
    let mut changed = Vec::new();
    for path in files {
        let file = if args.check { check_file(path)? } else { format_file(path)? };
        if path == Path::new("-") && !args.check {
            context.printer.data(&file.text);
        }
        if file.differs {
            changed.push(file.name);
        }
    }
    if context.printer.is_text() {
        let word = if args.check { "not formatted" } else { "formatted" };
        for name in &changed {
            context.printer.note(&format!("{word}: {name}"));
        }
    } else if !files.iter().any(|path| path == Path::new("-")) {
        context.printer.json(&FormatResult { version: VERSION, changed: &changed })?;
    }
    Ok(if args.check && !changed.is_empty() { ExitStatus::FAILED } else { ExitStatus::DONE })
}
