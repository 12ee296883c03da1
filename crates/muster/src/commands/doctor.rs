//! `muster doctor`: checks what this machine supports, and how to fix what is missing.

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::hosts::examination::{self, ExaminedHost};
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_operations::this_machine::doctor::{Examination, ExaminedProvider, examine};
use muster_provider::{Finding, Verdict};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Check this machine, or hosts: what it supports, what is missing with its effects, and how to fix it
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Changes nothing. Exits with 1 if a provider cannot create machines here, or if the database of\n\
                        the state cannot be used. With `--hosts`, it exits with 1 if one of them cannot become a node.\n\n\
                        Examples:\n  muster doctor\n  muster doctor --json\n  muster doctor --hosts 'n[1-4]'"
)]
pub(crate) struct Args {
    /// Check these hosts over ssh instead; the report has no secrets, and fits a bug report
    #[arg(long, value_name = "HOSTS")]
    hosts: Option<String>,
}

/// What will and will not work on some hosts.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct HostsResult {
    version: Version,
    /// The version of the program.
    muster: &'static str,
    hosts: Vec<ExaminedHost>,
}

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
    "doctor-hosts" => HostsResult,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(8)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Some(list) = args.hosts else { return examine_this_machine(context) };
    let hosts = examination::examine(&list, context).await?.hosts;
    let is_usable = hosts.iter().all(|host| host.verdict != Verdict::Bad);
    if context.printer.is_text() {
        show_hosts(&hosts, context);
    } else {
        context.printer.json(&HostsResult { version: VERSION, muster: env!("CARGO_PKG_VERSION"), hosts })?;
    }
    Ok(if is_usable { ExitStatus::DONE } else { ExitStatus::FAILED })
}

pub(crate) fn show_hosts(hosts: &[ExaminedHost], context: &CommandContext) {
    context.printer.line(concat!("muster ", env!("CARGO_PKG_VERSION")));
    for ExaminedHost { host, verdict, findings, .. } in hosts {
        context.printer.line(&format!("host {host}: {}", conclusion(*verdict)));
        for finding in findings {
            show(finding, context);
        }
    }
}

fn examine_this_machine(context: &CommandContext) -> Result<ExitStatus, Failure> {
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
