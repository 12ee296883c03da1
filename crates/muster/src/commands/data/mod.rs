//! `muster data`: lists, reads, compares and removes files in storage systems.

mod backups;

use futures_util::TryStreamExt as _;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::bytes;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_copy::data::{entries_of, remove};
use muster_copy::{describe, report_while};
use muster_storage::{Comparison, Difference, Entry, Excludes, StoragePath, compare, name};
use muster_types::{OneLine, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::storage::{failure, open};

/// List, read, compare and remove files in storage systems; manage backups of data
///
/// A URL begins with s3://, s3+https://, swift://, sftp://, https:// or davs://. `muster copy` copies them.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster data ls s3://\n  muster data mkdir s3+https://minio.example.org/lab\n  \
                        muster data cat sftp://ops@old.example.org/~/notes.txt\n  muster data check results s3://lab/results")]
pub(crate) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// List a folder, a bucket, or all buckets
    #[command(after_help = "Examples:\n  muster data ls s3://\n  muster data ls -r s3://lab/results")]
    Ls {
        /// What to list
        url: String,
        /// Also list all folders below it
        #[arg(short, long)]
        recursive: bool,
    },
    /// Print a file
    #[command(after_help = "Examples:\n  muster data cat s3://lab/log.gz | zcat")]
    Cat {
        /// The file
        url: String,
    },
    /// Create a folder with its parents, or a bucket
    #[command(after_help = "Examples:\n  muster data mkdir s3://lab")]
    Mkdir {
        /// The folder
        url: String,
    },
    /// Remove a file, or a folder or bucket
    #[command(after_help = "Examples:\n  muster data rm s3://lab/old.csv\n  muster data rm -r s3://lab/results --yes")]
    Rm {
        /// What to remove
        url: String,
        /// Remove a folder with its content, after a question
        #[arg(short, long)]
        recursive: bool,
    },
    /// Compare the content of a file or folder with its copy; the exit code is 1 if they differ
    #[command(after_help = "Examples:\n  muster data check results s3://lab/results")]
    Check {
        /// A URL, or a path of this machine
        source: String,
        /// The copy
        target: String,
        /// Ignore what matches, as for `muster copy`
        #[arg(long, value_name = "PATTERN")]
        exclude: Vec<String>,
    },
    /// Make, list and test the backups that `backup` in the cluster file sets up
    #[command(subcommand, after_help = "Examples:\n  muster data backups ls\n  muster data backups test")]
    Backups(backups::Verb),
}

/// Files and folders that were listed, created or removed.
#[derive(Serialize, JsonSchema)]
struct Listing {
    version: Version,
    entries: Vec<Row>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "DataEntry")]
struct Row {
    /// Below the URL.
    name: String,
    is_folder: bool,
    /// Zero if it has no size.
    bytes: u64,
    /// False for folders, and for files whose server does not say it.
    has_size: bool,
    modified: Option<Timestamp>,
}

/// The differences between two files or folders.
#[derive(Serialize, JsonSchema)]
struct Check {
    version: Version,
    #[serde(flatten)]
    comparison: Comparison,
}

documents! {
    const DOCUMENTS:
    "data-ls" | "data-mkdir" | "data-rm" => Listing,
    "data-check" => Check,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(9)),
    documents: &[DOCUMENTS, muster_operations::backup::data::DOCUMENTS],
    execution: |args| match &args.verb {
        Verb::Backups(verb) => verb.execution(),
        _ => Execution { ends_with_reader: true, ..Execution::new(Route::Here) },
    },
    run: Run::Command(|args, context| Box::pin(run(args.verb, context))),
};

async fn run(verb: Verb, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let entries = match verb {
        Verb::Ls { url, recursive } => list(&open(&url, context)?, recursive, context).await?,
        Verb::Rm { url, recursive } => match remove(&open(&url, context)?, recursive, context).await? {
            Some(removed) => removed,
            None => return Ok(ExitStatus::FAILED),
        },
        Verb::Mkdir { url } => {
            let place = open(&url, context)?;
            place.make_folder().await.map_err(failure)?;
            vec![place.stat().await.map_err(failure)?]
        }
        Verb::Backups(verb) => return verb.run(context).await,
        Verb::Cat { url } => return print(&open(&url, context)?, context).await,
        Verb::Check { source, target, exclude } => return check(&source, &target, &exclude, context).await,
    };
    if !printer.is_text() {
        let row = |entry: Entry| Row {
            is_folder: entry.is_folder(),
            bytes: entry.size.unwrap_or(0),
            has_size: entry.size.is_some(),
            modified: entry.modified,
            name: name::lossy(&entry.name),
        };
        printer.json(&Listing { version: VERSION, entries: entries.into_iter().map(row).collect() })?;
    }
    Ok(ExitStatus::DONE)
}

async fn list(place: &StoragePath, is_recursive: bool, context: &CommandContext) -> Result<Vec<Entry>, Failure> {
    let (entry, below) = entries_of(place, place.stat(), is_recursive, context).await?;
    let entries = if entry.is_folder() { below } else { vec![entry] };
    let row = |entry: &Entry| {
        let (size, slash) = (entry.size.map(bytes).unwrap_or_default(), if entry.is_folder() { "/" } else { "" });
        let time = entry.modified.map(|time| time.strftime("%Y-%m-%d %H:%M").to_string()).unwrap_or_default();
        [format!("{}{slash}", OneLine(&name::lossy(&entry.name))), size, time]
    };
    if context.printer.is_text() && !entries.is_empty() {
        context.printer.line(&table(&context.printer, &["NAME", "SIZE", "MODIFIED (UTC)"], entries.iter().map(row)));
    }
    Ok(entries)
}

async fn print(place: &StoragePath, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (_, mut parts) = place.stream(&place.stat_file().await.map_err(failure)?).await.map_err(failure)?;
    while context.printer.is_read()
        && let Some(part) = parts.try_next().await.map_err(failure)?
    {
        context.printer.raw(&part);
    }
    Ok(ExitStatus::DONE)
}

async fn check(
    source: &str,
    target: &str,
    excludes: &[String],
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let (source, target, printer) = (open(source, context)?, open(target, context)?, &context.printer);
    let excludes = Excludes::new(excludes).map_err(failure)?;
    let work = Box::pin(compare(&source, &target, &excludes));
    let comparison = report_while(work, || describe(&source.counts()), &*context.reporter).await.map_err(failure)?;
    let status = if comparison.differences.is_empty() { ExitStatus::DONE } else { ExitStatus::FAILED };
    if !printer.is_text() {
        return printer.json(&Check { version: VERSION, comparison }).map(|()| status);
    }
    for (name, difference) in &comparison.differences {
        let word = match difference {
            Difference::Missing => "missing  ",
            Difference::Extra => "extra    ",
            Difference::Different => "different",
        };
        printer.line(&format!("{word} {}", OneLine(name)));
    }
    for name in &comparison.skipped {
        printer.note(&format!("skipped: {} is neither a file nor a folder", OneLine(name)));
    }
    printer.note(&format!("{} files are equal, {} are not", comparison.equal, comparison.differences.len()));
    Ok(status)
}
