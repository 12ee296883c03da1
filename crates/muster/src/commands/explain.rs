//! `muster explain`: explains the code of a message, or the state of a node or another resource.

use muster_api::{Condition, Event, Permission};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::age;
use muster_console::context::CommandContext;
use muster_console::output::conditions;
use muster_console::output::events::tone;
use muster_console::output::printer::{Tone, one_line};
use muster_engine::Explanation;
use muster_operations::inspect::explain::{Explained, explain};
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Explain the code of a message, or the state of a node, service or volume
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster explain M0104      meaning, an example that causes it, remedy\n  muster explain            list every code\n  \
                        muster explain web-1      what it is waiting for, evidence, likely cause, remedy\n  \
                        muster explain service/db its health, remedy and last changes"
)]
pub(crate) struct Args {
    /// A code, such as M0104, a node, or another resource as NAME, KIND or KIND/NAME; default: list all codes
    subject: Option<String>,
}

/// The explanation of codes, of a node, or of other resources.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum ExplainResult<'a> {
    Node(Explanation),
    Resources {
        version: Version,
        cluster: ClusterName,
        conditions: Vec<Condition>,
        /// Their last changes of health, oldest first.
        events: Vec<Event>,
    },
    Codes {
        version: Version,
        codes: Vec<ExplainedCode<'a>>,
    },
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ExplainedCode<'a> {
    code: &'a str,
    /// Its meaning, in one line.
    text: &'a str,
    /// An example that causes it, and the remedy, in Markdown.
    page: Option<&'a str>,
}

documents! {
    const DOCUMENTS:
    "explain" => ExplainResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(5)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(async move { run(&args, context).await })),
};

async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match &args.subject {
        Some(subject) if !is_code(subject) => resource(subject, context).await,
        subject => codes(subject.as_deref(), context),
    }
}

fn is_code(text: &str) -> bool {
    text.strip_prefix(['M', 'm']).is_some_and(|digits| digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_digit()))
}

async fn resource(subject: &str, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    match Box::pin(explain(subject, context)).await? {
        Explained::Node(found) if printer.is_text() => show(&found, context),
        Explained::Node(found) => printer.json(&ExplainResult::Node(found))?,
        Explained::Resources { conditions, events, .. } if printer.is_text() => {
            show_resources(&conditions, &events, context);
        }
        Explained::Resources { cluster, conditions, events } => {
            printer.json(&ExplainResult::Resources { version: VERSION, cluster, conditions, events })?;
        }
    }
    Ok(ExitStatus::DONE)
}

fn show_resources(found: &[Condition], events: &[Event], context: &CommandContext) {
    let printer = &context.printer;
    for condition in found {
        let since = condition.since.map(|since| format!(" for {}", age(since))).unwrap_or_default();
        printer.line(&format!(
            "{}: {}{since}",
            one_line(&condition.resource()),
            conditions::state(printer, condition.state)
        ));
        let deadline = condition.deadline.map(|end| end.strftime("%Y-%m-%d %H:%M UTC").to_string()).unwrap_or_default();
        for (label, text) in [("cause", &condition.cause), ("remedy", &condition.remedy), ("deadline", &deadline)] {
            if !text.is_empty() {
                printer.line(&format!("  {label}: {}", one_line(text)));
            }
        }
    }
    if !events.is_empty() {
        printer.line("last changes:");
    }
    for event in events {
        printer.line(&format!(
            "  {} {}",
            event.at.strftime("%Y-%m-%d %H:%M:%S"),
            one_line(&super::logs::describe_event(&event.body))
        ));
    }
}

fn show(found: &Explanation, context: &CommandContext) {
    let printer = &context.printer;
    let phase = printer.data_tone(if found.drained { "drained" } else { found.phase.as_str() }, tone(found.phase));
    printer.line(&format!("{}: {phase} for {}", found.node, age(found.since)));
    if let Some(host) = found.host.as_ref().filter(|host| *host != found.node.as_str()) {
        printer.line(&format!("host: {}", one_line(host)));
    }
    let waiting_for = if found.waiting_for.is_empty() { "nothing" } else { &found.waiting_for };
    printer.line(&format!("waiting for: {}", one_line(waiting_for)));
    printer.line("evidence:");
    for line in &found.evidence {
        printer.line(&format!("  - {}", one_line(line)));
    }
    printer.line(&format!("likely cause: {}", one_line(&found.cause)));
    printer.line(&format!("remedy: {}", one_line(&found.remedy)));
}

fn codes(wanted: Option<&str>, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let wanted = wanted.map(str::to_ascii_uppercase);
    let codes: Vec<(&str, &str)> = muster_doc::codes::CODES
        .iter()
        .copied()
        .filter(|(code, _)| wanted.as_deref().is_none_or(|wanted| wanted == *code))
        .collect();
    if codes.is_empty() {
        let wanted = wanted.unwrap_or_default();
        return Err(Failure::usage(format!("unknown code `{wanted}`"), "`muster explain` lists all codes"));
    }
    if !context.printer.is_text() {
        let explained = |(code, text)| ExplainedCode { code, text, page: muster_doc::codes::page(code) };
        let codes = codes.into_iter().map(explained).collect();
        context.printer.json(&ExplainResult::Codes { version: VERSION, codes })?;
        return Ok(ExitStatus::DONE);
    }
    for (code, text) in codes {
        context.printer.line(&format!("{code}  {text}"));
        if wanted.is_some() {
            show_page(muster_doc::codes::page(code).unwrap_or_default(), context);
        }
    }
    Ok(ExitStatus::DONE)
}

/// Renders Markdown for a terminal: highlights titles and indents examples.
fn show_page(page: &str, context: &CommandContext) {
    let printer = &context.printer;
    let mut in_example = false;
    printer.line("");
    for line in page.trim_end().lines() {
        if line.starts_with("```") {
            in_example = !in_example;
        } else if in_example {
            printer.line(format!("    {line}").trim_end());
        } else if let Some(title) = line.strip_prefix("## ") {
            printer.line(&printer.data_tone(title, Tone::Strong));
        } else {
            printer.line(line);
        }
    }
}
