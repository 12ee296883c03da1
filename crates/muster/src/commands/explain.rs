//! `muster explain`: explains the code of a message, or the state of a node.

use muster_api::Permission;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_cluster::open::EngineOptions;
use muster_cluster::select::wrong;
use muster_console::documents;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::events::tone;
use muster_console::output::printer::{Tone, one_line};
use muster_console::output::table::age;
use muster_console::output::{VERSION, Version};
use muster_engine::{DesiredState, Explanation};
use muster_types::{ClusterName, NodeName, split_cluster};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Explain the code of a message, or the state of a node with its cause and remedy
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster explain M0104      meaning, an example that causes it, remedy\n  muster explain            list every code\n  \
                        muster explain web-1      what it is waiting for, evidence, likely cause, remedy"
)]
pub(crate) struct Args {
    /// A code, such as M0104, or a node; default: list all codes
    subject: Option<String>,
}

/// The explanation of codes or of a node.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum Document<'a> {
    Node(Explanation),
    Codes { version: Version, codes: Vec<ExplainedCode<'a>> },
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
    "explain" => Document<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(6)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(async move { run(&args, context).await })),
};

async fn run(args: &Args, context: &Context) -> Result<ExitStatus, Failure> {
    match &args.subject {
        Some(subject) if !is_code(subject) => node(subject, context).await,
        subject => codes(subject.as_deref(), context),
    }
}

fn is_code(text: &str) -> bool {
    text.strip_prefix(['M', 'm']).is_some_and(|digits| digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_digit()))
}

async fn node(subject: &str, context: &Context) -> Result<ExitStatus, Failure> {
    let (cluster, name) = split_cluster(subject).map_err(wrong)?;
    let hint = "give a node from `muster status`, or a code such as M0104";
    let name: NodeName = name.parse().map_err(|error| Failure::usage(error, hint))?;
    let opened = context.open(cluster.as_ref().map(ClusterName::as_str)).await?;
    let record = opened.store.cluster(&opened.name).await?;
    let file = match record {
        Some(record) => saved_files::look(&record, context).await,
        None => None,
    };
    let desired_state = file.as_ref().map(|file| file as &dyn DesiredState);
    let engine = opened.engine("explain", EngineOptions::default())?.engine;
    let found = engine.explain(&opened.name, desired_state, &name).await?;
    let Some(found) = found else {
        return Err(Failure::usage(format!("cluster {} has no node `{name}`", opened.name), hint));
    };
    if context.printer.is_text() {
        show(&found, context);
    } else {
        context.printer.json(&Document::Node(found))?;
    }
    Ok(ExitStatus::DONE)
}

fn show(found: &Explanation, context: &Context) {
    let printer = &context.printer;
    let phase = printer.data_tone(found.phase.as_str(), tone(found.phase));
    printer.line(&format!("{}: {phase} for {}", found.node, age(found.since)));
    let waiting_for = if found.waiting_for.is_empty() { "nothing" } else { &found.waiting_for };
    printer.line(&format!("waiting for: {}", one_line(waiting_for)));
    printer.line("evidence:");
    for line in &found.evidence {
        printer.line(&format!("  - {}", one_line(line)));
    }
    printer.line(&format!("likely cause: {}", one_line(&found.cause)));
    printer.line(&format!("remedy: {}", one_line(&found.remedy)));
}

fn codes(wanted: Option<&str>, context: &Context) -> Result<ExitStatus, Failure> {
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
        context.printer.json(&Document::Codes { version: VERSION, codes })?;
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
fn show_page(page: &str, context: &Context) {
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
