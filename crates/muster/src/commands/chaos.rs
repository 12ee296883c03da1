//! `muster chaos`: tests on a temporary copy whether a cluster recovers from faults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_api::EVENT_VERSION;
use muster_app::document::{VERSION, Version, milliseconds};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_console::context::CommandContext;
use muster_console::output::outcome::accounts;
use muster_console::output::printer::Tone;
use muster_console::output::table::table;
use muster_console::output::{Format, Printer};
use muster_console::values::parse_duration;
use muster_operations::chaos::{ChaosEvent, ChaosRequest, ChaosTest, Disruption, NodeLoss, Verdict};
use muster_types::{ClusterName, Phase};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::{FileOption, ReadingArgs};

/// Test whether a cluster recovers from faults, on a temporary copy
///
/// Creates a copy of the cluster on this machine. Kills, pauses, disconnects and slows down its nodes, and kills and pauses the
/// process that repairs it. Then reports whether the copy recovered, how long that took, and what was lost. The original
/// cluster is not touched. The same seed gives the same faults.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster chaos examples/quickstart.yaml\n  muster chaos --seed 7 --duration 5m\n  \
                        muster chaos --seed 7 --dry-run      only show the planned faults\n\n\
                        Exits with 0 if the copy recovered, else with 1.")]
pub(crate) struct Args {
    /// The cluster file; default: cluster.yaml or cluster.yml in this folder
    file: Option<PathBuf>,
    #[command(flatten)]
    file_option: FileOption,
    #[command(flatten)]
    reading: ReadingArgs,
    /// Seed of the planned faults; default: random
    #[arg(long)]
    seed: Option<u64>,
    /// How long to inject faults
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    duration: Duration,
    /// How long the copy may take to recover after the last fault
    #[arg(long = "timeout", value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    patience: Duration,
    /// Only show the planned faults
    #[arg(long)]
    dry_run: bool,
}

/// The faults that were injected into a copy of a cluster, and the result.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ChaosResult<'a> {
    version: Version,
    /// The copy; absent with `--dry-run`, like the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a ClusterName>,
    /// The same seed gives the same faults.
    seed: u64,
    faults: &'a [Disruption],
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<&'a Verdict>,
}

/// An event during the test.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(crate) enum ChaosLine<'a> {
    Chaos {
        v: u32,
        /// Time since the first fault.
        at_ms: u64,
        text: &'a str,
    },
}

documents! {
    const DOCUMENTS:
    "chaos" => ChaosResult<'_>,
    "chaos-line" => ChaosLine<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(9)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let Args { file, file_option, reading, seed, duration, patience, dry_run } = args;
    let file = file_option.or(file.as_deref()).map(Path::to_owned);
    let test = ChaosTest::plan(ChaosRequest { file, reading: reading.options(), seed, duration, patience }, context)?;
    let (name, seed, disruptions) = (test.name.clone(), test.seed, test.disruptions.clone());
    if dry_run {
        return show_schedule(seed, &disruptions, printer);
    }
    let verdict = test.run(&|event| show_event(event, printer), context).await?;
    let Some(verdict) = verdict else { return Ok(ExitStatus::INTERRUPTED) };
    let (cluster, faults) = (Some(&name), &disruptions[..]);
    conclude(&verdict, &ChaosResult { version: VERSION, cluster, seed, faults, verdict: Some(&verdict) }, printer)?;
    Ok(verdict.status())
}

fn show_event(event: ChaosEvent<'_>, printer: &Printer) {
    let (at, text) = match event {
        ChaosEvent::NotReady(outcome) if printer.is_text() => return accounts(outcome, printer),
        ChaosEvent::NotReady(_) => return,
        ChaosEvent::Step { at, text } => (at, text.to_owned()),
        ChaosEvent::Readiness { at, node, phase, reason, ready, total } => {
            let (tone, reason) =
                if phase == Phase::Ready { (Tone::Good, String::new()) } else { (Tone::Bad, format!(": {reason}")) };
            (at, format!("{node} is {}{reason} ({ready} of {total} ready)", printer.tone(phase.as_str(), tone)))
        }
    };
    if printer.format == Format::JsonLines {
        // Numbers and strings can always be serialised.
        printer.json_line(&ChaosLine::Chaos { v: EVENT_VERSION, at_ms: milliseconds(at), text: &text }).ok();
    } else {
        printer.note(&format!("{:>7}  {text}", duration(at.as_millis())));
    }
}

fn show_schedule(seed: u64, disruptions: &[Disruption], printer: &Printer) -> Result<ExitStatus, Failure> {
    if !printer.is_text() {
        printer.json(&ChaosResult { version: VERSION, cluster: None, seed, faults: disruptions, verdict: None })?;
        return Ok(ExitStatus::DONE);
    }
    let rows = disruptions.iter().map(|disruption| {
        let lasts = if disruption.lasts.is_zero() { String::new() } else { duration(disruption.lasts.as_millis()) };
        vec![
            duration(disruption.at.as_millis()),
            disruption.target.to_string(),
            disruption.fault.description().to_owned(),
            lasts,
        ]
    });
    printer.line(&table(printer, &["AT", "TARGET", "FAULT", "DURATION"], rows));
    Ok(ExitStatus::DONE)
}

fn conclude(verdict: &Verdict, document: &ChaosResult<'_>, printer: &Printer) -> Result<(), Failure> {
    if !printer.is_text() {
        return printer.json(document);
    }
    let rows = verdict.nodes.iter().map(|loss: &NodeLoss| {
        let data = if loss.replaced { "lost: machine was replaced" } else { "kept" };
        vec![loss.node.to_string(), duration(loss.away_ms.into()), data.to_owned(), loss.missing.clone()]
    });
    printer.line(&table(printer, &["NODE", "NOT READY", "DATA", "WHY"], rows));
    for wrong in &verdict.wrong {
        printer.note(&format!("{} {wrong}", printer.tone("problem:", Tone::Bad)));
    }
    let controller = verdict.controller;
    printer.note(&format!(
        "repaired by {} runs of `muster up`, of which {} were killed and {} paused",
        controller.begun, controller.killed, controller.stopped
    ));
    let text = match verdict.after_ms {
        Some(after) => printer.tone(&format!("recovered {} after the last fault", duration(after.into())), Tone::Good),
        None => printer.tone("not recovered", Tone::Bad),
    };
    printer.note(&text);
    Ok(())
}
