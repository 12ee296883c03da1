//! `muster plan`: shows what `up` would do, and why.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use muster_api::Permission;
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::expiry::text;
use muster_cluster::file::{self, ClusterFile};
use muster_cluster::hosts;
use muster_cluster::open::EngineOptions;
use muster_cluster::run::apply::usual_duration;
use muster_cluster::run::plan_file::{self, PlanFile};
use muster_cluster::run::services::{Preview, ServicePlan};
use muster_cluster::run::{FileGoal, FilePlan};
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::printer::Tone;
use muster_engine::FileChange;
use muster_engine::compile::Compiled;
use muster_plan::{Consent, Plan};
use muster_stdx::chain;
use muster_types::{NodeName, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::up::policy;
use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::{FileOption, ReadingArgs};

/// Show what `up` would do, and why; changes nothing
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster plan cluster.yaml\n  muster plan --detailed-exitcode   exit with 2 if something would change\n  \
                        muster plan --diff                with the changes in the files of nodes\n  muster plan --json\n  muster plan -o monday.plan        then, if nothing has changed: muster up monday.plan"
)]
pub(crate) struct Args {
    /// The cluster file; default: cluster.yaml in this folder, or the file that the cluster was created from
    file: Option<PathBuf>,
    #[command(flatten)]
    file_option: FileOption,
    /// Use the copy of the cluster's file and the secrets of the last `up`, without later edits
    #[arg(long, conflicts_with_all = ["file", "file_option", "ReadingArgs", "output"])]
    saved: bool,
    #[command(flatten)]
    pub(crate) reading: ReadingArgs,
    /// Plan to replace the machines of these nodes
    #[arg(long, value_name = "NODES")]
    replace: Option<String>,
    /// Also show the changes in files, accounts, keys, mounts and packages, compared with what the nodes have now
    #[arg(long)]
    diff: bool,
    /// Exit with 2 if something would change
    #[arg(long)]
    detailed_exitcode: bool,
    /// Save the plan to this file, for `muster up FILE.plan`
    #[arg(short, long, value_name = "FILE.plan")]
    output: Option<PathBuf>,
}

/// What `muster up` would do.
#[derive(Debug, Serialize, JsonSchema)]
struct PlanResult<'a> {
    #[serde(flatten)]
    plan: &'a Plan,
    consent: Consent,
    /// The changes in files; only with `--diff`.
    #[serde(skip_serializing_if = "Option::is_none")]
    files: Option<Vec<FileChange>>,
    /// Only if the cluster has services.
    #[serde(skip_serializing_if = "Option::is_none")]
    services: Option<Preview>,
}

documents! {
    const DOCUMENTS:
    "plan" => PlanResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(2)),
    documents: &[DOCUMENTS],
    execution: |args| Execution { reading: args.reading.options(), ..Execution::new(Route::Look(Permission::Operate)) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.output.is_some() && context.reach.is_some() {
        let hint = "run `muster plan -o` on the controller's machine, or print the plan with `--json`";
        return Err(Failure::usage(
            "a plan must be saved on the machine that holds the cluster's state, which is another one",
            hint,
        ));
    }
    let context = &if args.saved {
        CommandContext { app: context.with_saved_secrets(), ..context.clone() }
    } else {
        context.clone()
    };
    let mut compiled = if args.saved {
        file::compile_saved(context).await?
    } else {
        file::compile(context, args.file_option.or(args.file.as_deref()), &args.reading.options()).await?
    };
    let opened = context.look_at(&mut compiled).await?;
    let policy = policy(args.replace.as_deref(), &opened).await?;
    let replace = policy.replace.clone();
    hosts::replace(&replace, &mut compiled, &opened, context).await?;
    let engine = opened.engine("plan", EngineOptions { policy, ..EngineOptions::default() })?.engine;
    let cluster = ClusterFile { compiled, opened };
    let ClusterFile { compiled, opened } = &cluster;
    let planned = Box::pin(FileGoal::whole(&cluster).plan(&engine, context)).await?;
    let FilePlan { prepared, services, hazard, .. } = &planned;
    let plan = prepared.plan();
    let files = if args.diff { Some(engine.file_changes(compiled, prepared).await) } else { None };
    if let Some(path) = &args.output {
        check_output(path, compiled)?;
        PlanFile::new(Path::new(&compiled.path), &args.reading.options(), replace, &planned.made())?.write(path)?;
        context.printer.note(&format!("Apply it with: muster up {}", path.display()));
    }
    if context.printer.is_text() {
        context.printer.line(plan.to_string().trim_end());
        if let Some(services) = services {
            context.printer.line(&format!("\n{}", services.failover));
        }
        for change in files.iter().flatten() {
            show_change(change, &context.printer);
        }
        if let Some(message) = &text::planned(prepared.lifetime()) {
            context.printer.line(message);
        }
        if let Some(time) = usual_duration(plan, context) {
            context.printer.line(&format!("\nThis usually takes {}.", muster_app::units::duration(time.as_millis())));
        }
    } else {
        let services = services.as_ref().map(ServicePlan::preview);
        context.printer.json(&PlanResult { plan, consent: plan.consent(&BTreeSet::new()), files, services })?;
    }
    if let Some(error) = engine.obstacle(prepared).await.as_ref().or(hazard.as_ref()) {
        let message =
            format!("{} `up` will be refused: {}", context.printer.tone("warning:", Tone::Busy), chain(error));
        context.printer.note(&message);
        context.printer.hint(&error.hint());
    } else if let Some(hosts) = opened.hosts(context) {
        hosts.warn_of_problems(plan, compiled).await;
    }
    Ok(if args.detailed_exitcode && !plan.is_empty() { ExitStatus::PENDING } else { ExitStatus::DONE })
}

fn show_change(change: &FileChange, printer: &Printer) {
    let nodes = fold_names(change.nodes.iter().map(NodeName::as_str));
    printer.line(&format!("\n{} on {nodes}: {}", change.path.as_deref().unwrap_or("files"), change.summary));
    for line in change.diff.lines() {
        printer.line(&match line.chars().next() {
            Some('+') => printer.data_tone(line, Tone::Good),
            Some('-') => printer.data_tone(line, Tone::Bad),
            _ => line.to_owned(),
        });
    }
}

/// Whether the plan can be saved to this file, and applied later.
fn check_output(path: &Path, compiled: &Compiled) -> Result<(), Failure> {
    plan_file::check_name(path)?;
    if compiled.path == "-" {
        let hint = "save the cluster file to disk first: it is read again when the plan is applied";
        return Err(Failure::usage("a plan for standard input cannot be saved", hint));
    }
    Ok(())
}
