//! `muster file schema`: prints the JSON Schema of cluster files, or of `--json` output.

use std::future::ready;
use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_authoring::schema::of_cluster_files;
use muster_console::context::CommandContext;

use crate::cli::documents;
use crate::declaration::{Declaration, Execution, Route, Run, Section};

const OPENAPI: &str = "openapi";

/// Print the JSON Schema of cluster files or of the `--json` output of a command, or the description of the HTTP API
///
/// Editors use it to complete and check cluster files; most of them find it with a first line
/// `# yaml-language-server: $schema=muster.schema.json`. Some mistakes are found only by `muster validate`.
///
/// Schemas of `--json` output are named after the commands. Names that end with `-line` are for lines of `--jsonl`, `error`
/// is the output after a failure, and `validate` the output for a file with mistakes.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster file schema > muster.schema.json\n  muster file schema -o muster.schema.json\n  \
                        muster file schema status             output of `muster status --json`\n  muster file schema task-ls\n  \
                        muster file schema openapi            the HTTP API"
)]
pub(crate) struct Args {
    /// The command whose `--json` output to describe, or `openapi`; default: cluster files
    #[arg(value_parser = PossibleValuesParser::new(documents::names().into_iter().chain([documents::ALL, OPENAPI])))]
    document: Option<String>,
    /// Write the schema to this file
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("file", 3, "schema")),
    documents: &[],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(ready(run(&args, context)))),
};

fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let schema = match args.document.as_deref() {
        Some(OPENAPI) => muster_controller::openapi::document(documents::find),
        Some(name) => documents::schema(name).expect("clap knows the names").into(),
        None => of_cluster_files(context)?,
    };
    let text = serde_json::to_string_pretty(&schema).map_err(anyhow::Error::from)? + "\n";
    let Some(path) = &args.output else {
        context.printer.data(&text);
        return Ok(ExitStatus::DONE);
    };
    fs_err::write(path, text)?;
    if args.document.is_none() {
        context.printer.note(&format!(
            "Add this as the first line of a cluster file: # yaml-language-server: $schema={}",
            path.display()
        ));
    }
    Ok(ExitStatus::DONE)
}
