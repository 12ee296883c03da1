//! `muster doctor`: checks what this machine supports, and how to fix what is missing.

use std::future::ready;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_operations::this_machine::doctor::{Examination, ExaminedProvider, examine};
use muster_provider::{Finding, Verdict};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Check this machine: what it supports, what is missing with its effects, and how to fix it
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Changes nothing. Exits with 1 if a provider cannot create machines here, or if the database of\n\
                        the state cannot be used.\n\n\
                        Examples:\n  muster doctor\n  muster doctor --json"
)]
pub(crate) struct Args {}

/// What this machine supports.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct DoctorResult {
    version: Version,
    /// Checks that do not depend on the provider.
    machine: Vec<Finding>,
    providers: Vec<ExaminedProvider>,
}

documents! {
    const DOCUMENTS:
    "doctor" => DoctorResult,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(8)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(ready(run(&args, context)))),
};

fn run(_: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Examination { mut machine, providers, worst } = examine(context)?;
    if context.printer.is_text() {
        context.printer.line("this machine");
        for finding in &machine {
            show(finding, context);
        }
        for ExaminedProvider { provider, verdict, findings } in &providers {
            context.printer.line(&format!("provider {provider}: {}", conclusion(*verdict)));
            for finding in findings {
                show(finding, context);
            }
        }
    } else {
        // Programs that read this document expect these two topics in `machine`, after the clock.
        let installed = ["docker", "qemu"].into_iter().filter_map(|topic| {
            let first = providers.iter().find(|examined| examined.provider == topic)?.findings.first()?;
            Some(Finding { topic, ..first.clone() })
        });
        machine.splice(1..1, installed);
        context.printer.json(&DoctorResult { version: VERSION, machine, providers })?;
    }
    Ok(if worst == Verdict::Bad { ExitStatus::FAILED } else { ExitStatus::DONE })
}

fn conclusion(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Good => "ok",
        Verdict::Gap => "works, with limitations",
        Verdict::Bad => "cannot create nodes here",
    }
}

fn show(finding: &Finding, context: &CommandContext) {
    let (word, tone) = match finding.verdict {
        Verdict::Good => ("ok", Tone::Good),
        Verdict::Gap => ("gap", Tone::Busy),
        Verdict::Bad => ("no", Tone::Bad),
    };
    let printer = &context.printer;
    let word = printer.data_tone(&format!("{word:<4}"), tone);
    let costs = finding.costs.as_ref().map_or_else(String::new, |costs| format!(": {costs}"));
    printer.line(&format!("  {word}{:<18}{}{costs}", finding.topic, finding.found));
    if let Some(remedy) = &finding.remedy {
        printer.line(&format!("      {:<18}{remedy}", "fix:"));
    }
}
