//! `muster drift`: finds differences between a cluster and its file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::open::cluster_file;
use muster_cluster::run::drift::drift;
use muster_console::context::CommandContext;
use muster_console::output::conditions;
use muster_console::output::printer::Tone;
use muster_console::output::table::table;
use muster_engine::{DriftReport, Level};
use muster_types::fold_names;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Compare machines, configuration, membership and health with the cluster file; changes nothing
///
/// Checks the configuration on the nodes themselves: files, packages, users, mounts. `muster up` corrects what has drifted, and
/// nothing else. Also lists services, volumes and other resources that differ from the file or need attention.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster drift\n  muster drift demo --detailed-exitcode   exit with 2 if something has drifted\n  \
                        muster drift --json"
)]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// The cluster file; default: the one that the cluster was created from
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Exit with 2 if something has drifted
    #[arg(long)]
    detailed_exitcode: bool,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(5)),
    documents: &[&[DocumentType::of::<DriftReport>("drift")]],
    execution: |_| Execution::new(Route::Look(Permission::Operate)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let cluster = cluster_file::open_to_compare(context, args.cluster.as_deref(), args.file.as_deref()).await?;
    let report = Box::pin(drift(&cluster, context)).await?;
    show(&report, context)?;
    let pending = args.detailed_exitcode && report.has_drift();
    Ok(if pending { ExitStatus::PENDING } else { ExitStatus::DONE })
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
