//! `muster history`: lists the versions of a cluster, and shows their differences.

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::VersionResult;
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::printer::Tone;
use muster_console::output::table::table;
use muster_operations::lifecycle::history::{self, DiffRequest, ListedVersion, VersionDifferences, VersionList};
use muster_types::fold;

use super::plan::show_diff;
use crate::declaration::{Declaration, Execution, Route, Run, Section};

const COMMIT_DIGITS: usize = 10;

/// List the versions that were applied to a cluster, or show their differences
///
/// A version is the cluster file with its includes, recipes, sources, inventories and profiles. The last 50 are kept.
/// Differences leave out secrets, and files that not all users of a node may read.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster history\n  muster history --diff        what the latest version has changed\n  \
                        muster history 7             what version 7 has changed\n  \
                        muster history 7 --from 3    the differences between two versions\n  \
                        muster history -c demo --json"
)]
pub(crate) struct Args {
    /// Show what this version has changed
    #[arg(value_name = "VERSION", value_parser = parse_version)]
    number: Option<u64>,
    /// Show what the latest version has changed, unless one is given
    #[arg(long)]
    diff: bool,
    /// Compare with this version instead of the one before
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    from: Option<u64>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(10)),
    documents: &[history::DOCUMENTS],
    execution: |args| Execution::new(Route::Look(args.diff().map_or(Permission::Read, |_| Permission::Operate))),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

impl Args {
    fn diff(&self) -> Option<DiffRequest> {
        (self.diff || self.number.or(self.from).is_some()).then_some(DiffRequest { to: self.number, from: self.from })
    }
}

pub(super) fn parse_version(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_| "give a number from `muster history`; `-c NAME` selects a cluster")
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<VersionList, Failure> {
    history::history(args.diff(), context).await
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let list = perform(args, context).await?;
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&list)?;
    } else if list.versions.is_empty() {
        printer.note(&format!("Cluster {} has no versions; the next `muster up` stores one.", list.cluster));
    } else {
        let is_shown = |number| list.differences.as_ref().is_none_or(|it| it.to == number || it.from == Some(number));
        let rows = list.versions.iter().filter(|it| is_shown(it.number)).map(|it| row(it, list.current, printer));
        printer.line(&table(printer, &["VERSION", "TIME (UTC)", "AUTHOR", "COMMIT", "RESULT", "NOTE"], rows));
        if let Some(differences) = &list.differences {
            show_differences(differences, printer);
        }
    }
    Ok(ExitStatus::DONE)
}

fn row(version: &ListedVersion, current: u64, printer: &Printer) -> Vec<String> {
    let tone = match version.result {
        VersionResult::Succeeded => Tone::Good,
        VersionResult::Failed | VersionResult::Reverted | VersionResult::Stopped => Tone::Bad,
        VersionResult::Unknown | VersionResult::Unfinished | VersionResult::Partial => Tone::Busy,
    };
    let mut notes = Vec::new();
    if version.number == current {
        notes.push("current".to_owned());
    } else if !version.nodes.is_empty() {
        notes.push(format!("on {}", fold(&version.nodes)));
    }
    notes.extend(version.restores.map(|number| format!("rollback to {number}")));

    vec![
        version.number.to_string(),
        version.at.map_or_else(|| "-".to_owned(), |at| at.strftime("%Y-%m-%d %H:%M").to_string()),
        version.author.as_deref().unwrap_or("-").to_owned(),
        version.commit.as_deref().unwrap_or("-").chars().take(COMMIT_DIGITS).collect(),
        printer.data_tone(version.result.as_str(), tone),
        notes.join(", "),
    ]
}

fn show_differences(differences: &VersionDifferences, printer: &Printer) {
    if differences.files.is_empty() {
        printer.line("\nThe files are the same.");
    }
    for file in &differences.files {
        printer.line(&format!("\n{}: {}", file.path, file.summary));
        show_diff(&file.diff, printer);
    }
}
