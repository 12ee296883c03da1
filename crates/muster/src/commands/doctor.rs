//! `muster doctor`: checks what this machine supports, and how to fix what is missing.

use std::future::ready;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::backend;
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_provider::{Finding, Verdict};
use muster_stdx::chain;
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

#[derive(Debug, Serialize, JsonSchema)]
struct ExaminedProvider {
    provider: &'static str,
    /// The worst verdict of its findings.
    verdict: Verdict,
    findings: Vec<Finding>,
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
    let mut providers = Vec::new();
    let mut machine = machine()?;
    machine.extend(database(context));
    let mut worst = machine.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Good);
    if context.printer.is_text() {
        context.printer.line("this machine");
        for finding in &machine {
            show(finding, context);
        }
    }
    for factory in context.factories()? {
        let findings = factory.diagnose(&context.paths.state, &context.paths.images())?;
        let verdict = findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Good);
        worst = worst.max(verdict);
        if context.printer.is_text() {
            context.printer.line(&format!("provider {}: {}", factory.name(), conclusion(verdict)));
            for finding in &findings {
                show(finding, context);
            }
        }
        providers.push(ExaminedProvider { provider: factory.name(), verdict, findings });
    }
    if !context.printer.is_text() {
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

/// Checks that do not depend on the provider.
fn machine() -> Result<Vec<Finding>, Failure> {
    let clock = if muster_sys::clock::is_synchronised()? {
        Finding::good("clock", "synchronised")
    } else {
        let costs = "certificates may appear not yet valid, and log times of machines may differ";
        Finding::gap("clock", "not synchronised", costs)
            .remedy(muster_sys::for_apt_or_dnf("sudo apt-get install systemd-timesyncd", "sudo dnf install chrony"))
    };
    let ssh = if in_path("ssh") {
        Finding::good("ssh", "`ssh` found")
    } else {
        let costs = "nodes can be reached only with `muster shell` and `muster exec`";
        Finding::gap("ssh", "not installed", costs).remedy(muster_sys::for_apt_or_dnf(
            "sudo apt-get install openssh-client",
            "sudo dnf install openssh-clients",
        ))
    };
    Ok(vec![clock, ssh])
}

/// `None` if the state is in files.
fn database(context: &CommandContext) -> Option<Finding> {
    match backend::examine(&context.paths) {
        Ok(found) => found.map(|found| Finding::good("database", found)),
        Err(error) => {
            let finding = Finding::bad("database", chain(&error), "commands that need the state fail");
            Some(finding.remedy(error.hint().unwrap_or("try the same URL with `psql`")))
        }
    }
}

fn in_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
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
