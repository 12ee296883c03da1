//! `muster plan`: shows what `up` would do, and why.

use std::path::{Path, PathBuf};

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::resources::expiry::text;
use muster_cluster::run::apply::usual_duration;
use muster_cluster::run::plan_file::PlanFile;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::printer::Tone;
use muster_engine::FileChange;
use muster_operations::lifecycle::plan::{self, PlanRequest, PlanResult};
use muster_operations::lifecycle::up::Source;
use muster_remote::upload::SentSecrets;
use muster_types::{NodeName, fold_names};

use crate::declaration::{Declaration, Execution, HostStep, Route, Run, Section};
use crate::options::{FileOption, ReadingArgs, RestoreArgs};
use crate::remote::saved_plan;

/// Show what `up` would do, and why; changes nothing
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster plan cluster.yaml\n  muster plan --detailed-exitcode   exit with 2 if something would change\n  \
                        muster plan --diff                with the changes in the files of nodes\n  muster plan --json\n  muster plan -o monday.plan        then, if nothing has changed: muster up monday.plan"
)]
pub(crate) struct Args {
    /// The cluster file; default: cluster.yaml or cluster.yml in this folder, or the file that the cluster was created from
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
    /// Change only these nodes, such as web-1, @web or '!web-3'; removed access still ends on all
    #[arg(long, value_name = "NODES")]
    limit: Option<String>,
    #[command(flatten)]
    backups: RestoreArgs,
    /// Also show the changes in files, accounts, keys, mounts and packages, compared with what the nodes have now
    #[arg(long)]
    diff: bool,
    /// Exit with 2 if something would change
    #[arg(long)]
    detailed_exitcode: bool,
    /// Save the plan to this file, for `muster up FILE.plan`
    #[arg(short, long, value_name = "FILE.plan", conflicts_with = "RestoreArgs")]
    output: Option<PathBuf>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(2)),
    documents: &[plan::DOCUMENTS],
    execution: |args| Execution {
        reading: args.reading.options(),
        saved_plan: args.output.clone(),
        secrets: SentSecrets::WithoutCommands,
        host_step: HostStep::NameNewHosts,
        ..Execution::new(Route::Look(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let deliver = |result: &PlanResult| {
        if let Some((saved, path)) = result.saved.as_ref().zip(args.output.as_ref()) {
            save(saved, path, context)?;
        }
        show(result, context)
    };
    let result = Box::pin(plan::plan(request(&args), deliver, context)).await?;
    Ok(if args.detailed_exitcode && !result.plan.is_empty() { ExitStatus::PENDING } else { ExitStatus::DONE })
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<PlanResult, Failure> {
    Box::pin(plan::plan(request(&args), |_| Ok(()), context)).await
}

fn request(args: &Args) -> PlanRequest<'_> {
    let source = Source {
        file: args.file_option.or(args.file.as_deref()),
        is_saved: args.saved,
        reading: args.reading.options(),
        replace: args.replace.as_deref(),
        limit: args.limit.as_deref(),
        backups: args.backups.options(),
    };
    PlanRequest { source, diff: args.diff, output: args.output.as_deref() }
}

fn save(plan: &PlanFile, path: &Path, context: &CommandContext) -> Result<(), Failure> {
    let mut shown = path.to_owned();
    if let Some(reach) = &context.reach {
        saved_plan::send(plan, &context.printer)?;
        shown = path.strip_prefix(&reach.root).map_or(shown, |uploaded| Path::new("/").join(uploaded));
    } else {
        plan.write(path)?;
    }
    context.reporter.notice(&format!("Apply it with: muster up {}", shown.display()));
    Ok(())
}

pub(super) fn show(result: &PlanResult, context: &CommandContext) -> Result<(), Failure> {
    let printer = &context.printer;
    if !printer.is_text() {
        return printer.json(result);
    }

    printer.line(result.plan.to_string().trim_end());
    if let Some(services) = &result.services {
        printer.line(&format!("\n{}", services.failover));
    }
    for change in result.files.iter().flatten() {
        show_change(change, printer);
    }
    if let Some(message) = &text::planned(result.lifetime) {
        printer.line(message);
    }
    if let Some(time) = usual_duration(&result.plan, context) {
        printer.line(&format!("\nThis usually takes {}.", muster_app::units::duration(time.as_millis())));
    }
    Ok(())
}

fn show_change(change: &FileChange, printer: &Printer) {
    let nodes = fold_names(change.nodes.iter().map(NodeName::as_str));
    printer.line(&format!("\n{} on {nodes}: {}", change.path.as_deref().unwrap_or("files"), change.summary));
    show_diff(&change.diff, printer);
}

pub(super) fn show_diff(diff: &str, printer: &Printer) {
    for line in diff.lines() {
        printer.line(&match line.chars().next() {
            Some('+') => printer.data_tone(line, Tone::Good),
            Some('-') => printer.data_tone(line, Tone::Bad),
            _ => line.to_owned(),
        });
    }
}
