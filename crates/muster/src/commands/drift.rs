//! `muster drift`: finds differences between a cluster and its file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::open::cluster_file;
use muster_cluster::run::drift::drift;
use muster_console::context::CommandContext;
use muster_console::output::conditions;
use muster_console::output::printer::{Printer, Tone, one_line};
use muster_console::output::table::table;
use muster_engine::{DriftReport, Level};
use muster_operations::inspect::unmanaged::{self, UnmanagedReport};
use muster_types::{fold, fold_names};
use muster_unmanaged::Line;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Compare machines, configuration, membership and health with the cluster file; changes nothing
///
/// Checks the configuration on the nodes themselves: files, packages, users, mounts. `muster up` corrects what has drifted, and
/// nothing else. Also lists services, volumes and other resources that differ from the file or need attention.
///
/// With --unmanaged, it shows what the file does not explain: the packages, configuration files, accounts, keys, sudo rules,
/// units and cron jobs in which a node differs from its group, or from its state at the last `up` that changed it. It then exits
/// with 3 if a node could not be examined.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster drift\n  muster drift demo --detailed-exitcode   exit with 2 if something has drifted\n  \
                        muster drift --json\n  \
                        muster drift --unmanaged                find changes by hand\n  \
                        muster drift --unmanaged --entry /etc/motd   print the entry that would manage it"
)]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// The cluster file; default: the one that the cluster was created from
    #[arg(short, long, conflicts_with = "unmanaged")]
    file: Option<PathBuf>,
    /// Show what the cluster file does not explain
    #[arg(long)]
    pub(crate) unmanaged: bool,
    /// With --unmanaged: print the entry of `files` that would manage this path as the nodes have it
    #[arg(long, value_name = "PATH", requires = "unmanaged")]
    entry: Option<String>,
    /// Exit with 2 if something has drifted
    #[arg(long)]
    detailed_exitcode: bool,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(5)),
    documents: &[&[DocumentType::of::<DriftReport>("drift"), DocumentType::of::<UnmanagedReport>("drift-unmanaged")]],
    execution: |_| Execution::new(Route::Look(Permission::Operate)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.unmanaged {
        return run_unmanaged(&args, context).await;
    }
    let cluster = cluster_file::open_to_compare(context, args.cluster.as_deref(), args.file.as_deref()).await?;
    let report = Box::pin(drift(&cluster, context)).await?;
    show(&report, context)?;
    let pending = args.detailed_exitcode && report.has_drift();
    Ok(if pending { ExitStatus::PENDING } else { ExitStatus::DONE })
}

async fn run_unmanaged(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let report = Box::pin(perform(args, context)).await?;
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&report)?;
    } else if args.entry.is_some() {
        show_entries(&report, printer);
    } else {
        show_unmanaged(&report, printer);
    }

    Ok(if report.lacks_nodes() {
        ExitStatus::PARTLY
    } else if args.detailed_exitcode && !report.findings.is_empty() {
        ExitStatus::PENDING
    } else {
        ExitStatus::DONE
    })
}

/// The work of `--unmanaged`.
pub(crate) async fn perform(args: &Args, context: &Context) -> Result<UnmanagedReport, Failure> {
    let opened = context.open(args.cluster.as_deref()).await?;
    match &args.entry {
        Some(path) => unmanaged::entries(&opened, path).await,
        None => unmanaged::compare(&opened).await,
    }
}

fn show_unmanaged(report: &UnmanagedReport, printer: &Printer) {
    let mut lines = muster_unmanaged::lines(&report.findings);
    let unknown = report.unknown.iter();
    lines.extend(unknown.map(|it| Line { nodes: fold(&it.nodes), text: format!("unknown: {}", it.reason) }));
    // A table would wrap the lines, and so part a path from its nodes.
    let width = lines.iter().map(|line| line.nodes.len()).max().unwrap_or(0);
    for Line { nodes, text } in &lines {
        printer.line(&format!("{nodes:width$}  {}", one_line(text)));
    }

    let nodes = if report.nodes == 1 { "1 node".to_owned() } else { format!("{} nodes", report.nodes) };
    match report.findings.len() {
        0 if report.nodes == 0 => printer.note(&format!("{}: no node was examined", report.cluster)),
        0 if report.unknown.is_empty() => printer.line(&format!("{}: nothing unmanaged on {nodes}", report.cluster)),
        1 => printer.note(&format!("{}: 1 difference on {nodes}", report.cluster)),
        count => printer.note(&format!("{}: {count} differences on {nodes}", report.cluster)),
    }
}

fn show_entries(report: &UnmanagedReport, printer: &Printer) {
    for entry in &report.entries {
        printer.line(&format!("# as on {}", fold(&entry.nodes)));
        if let Some(command) = &entry.fetch {
            printer.line(&format!("# fetch the file with: {}", one_line(command)));
        }
        printer.line(entry.text.trim_end());
    }
    for unknown in &report.unknown {
        printer.note(&format!("{}: unknown: {}", fold(&unknown.nodes), unknown.reason));
    }
}

fn show(report: &DriftReport, context: &CommandContext) -> Result<(), Failure> {
    let printer = &context.printer;
    if !printer.is_text() {
        return printer.json(report);
    }
    if !report.conditions.is_empty() {
        conditions::print(printer, &report.conditions);
        printer.line("");
    }
    if !report.changes.is_empty() {
        printer.line("Besides nodes, `muster up` would:");
        for change in &report.changes {
            printer.line(&format!("  {change}"));
        }
        printer.line("");
    }
    if report.findings.is_empty() {
        let noun = if report.nodes == 1 { "node" } else { "nodes" };
        printer.line(&format!("{}: no drift on {} {noun}", report.cluster, report.nodes));
        return Ok(());
    }
    let rows = report.findings.iter().map(|finding| {
        let tone = if finding.level == Level::Configuration { Tone::Busy } else { Tone::Bad };
        vec![finding.node.to_string(), printer.data_tone(finding.level.as_str(), tone), finding.what.clone()]
    });
    printer.line(&table(printer, &["NODE", "LEVEL", "WHAT"], rows));
    let counts: Vec<String> =
        report.counts().into_iter().map(|(level, count)| format!("{} {count}", level.as_str())).collect();
    printer.note(&format!("{}: {}", report.cluster, counts.join(", ")));
    let mut remedies: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for finding in &report.findings {
        remedies.entry(&finding.remedy).or_default().insert(finding.node.as_str());
    }
    for (remedy, nodes) in remedies {
        printer.hint(&format!("{}: {remedy}", fold_names(nodes)));
    }
    Ok(())
}
