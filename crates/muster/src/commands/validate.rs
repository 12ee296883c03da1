//! `muster validate`: lists all mistakes in a cluster file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::file::objections;
use muster_console::context::CommandContext;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::{FileOption, ReadingArgs};

/// Check a cluster file and list all mistakes; changes nothing
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster validate cluster.yaml\n  muster validate --json cluster.yaml   print diagnostics as JSON"
)]
pub(crate) struct Args {
    /// The cluster file; default: cluster.yaml or cluster.yml in this folder. `-` is standard input
    file: Option<PathBuf>,
    #[command(flatten)]
    file_option: FileOption,
    #[command(flatten)]
    reading: ReadingArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Files(1)),
    documents: &[&[DocumentType::of::<Vec<muster_doc::DiagnosticDocument<'_>>>("validate")]],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let compiled = context.compile_to_read(args.file_option.or(args.file.as_deref()), &args.reading.options())?;
    objections::check(&compiled, context).await?;
    let nodes = compiled.desired(&BTreeMap::new(), &BTreeMap::new()).len();
    if context.printer.is_text() {
        let noun = if nodes == 1 { "node" } else { "nodes" };
        context.printer.line(&format!("{}: the file is valid and describes {nodes} {noun}", compiled.spec.name.value));
    } else {
        context.printer.json_line(&muster_doc::documents(&compiled.warnings, &compiled.sources))?;
    }
    Ok(ExitStatus::DONE)
}
