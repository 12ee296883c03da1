//! `muster play`: runs a playbook of Ansible on nodes, through their agents.

use std::ffi::OsString;
use std::path::PathBuf;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::ansible::play::{Play, PlayResult};
use muster_remote::contexts::Contexts;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::nested;

/// Run a playbook of Ansible on nodes, through their agents
///
/// Runs your `ansible-playbook` with the groups and variables of your inventory and of the cluster file. Nodes need Python, but no SSH.
/// Tasks run as root, unless your settings name another user.
/// The exit code is that of Ansible.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster play '*' site.yml\n  muster play @web site.yml -- --check --diff\n  \
                        muster play lab:@db site.yml -- --forks 16 --extra-vars version=2")]
pub(crate) struct Args {
    /// Nodes: web-1, web-[1-3,7], @group, '*', separated by commas; CLUSTER:NODES for another cluster
    nodes: String,
    /// The playbook
    playbook: PathBuf,
    /// Options for ansible-playbook
    #[arg(last = true, value_name = "OPTIONS")]
    options: Vec<OsString>,
}

/// The results of a playbook.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct PlayResults {
    version: Version,
    /// The exit code of Ansible.
    exit: u8,
    nodes: Vec<PlayResult>,
}

documents! {
    const DOCUMENTS:
    "play" => PlayResults,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(14)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(Args { nodes, playbook, options }: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let collects_results = !context.printer.is_text();
    let is_remote = !context.is_direct && Contexts::read()?.choose(context.controller.as_deref())?.is_some();
    let play = Play { playbook, options, program: nested::program(context)?.words, collects_results, is_remote };
    play.check()?;
    let inventory = super::inventory::read(&nodes, context).await?;
    let (status, mut nodes) = play.run(&inventory, |text| context.reporter.warning(text)).await?;
    if collects_results {
        nodes.sort_by(|a, b| muster_types::natural_order(&a.node, &b.node));
        context.printer.json(&PlayResults { version: VERSION, exit: status.0, nodes })?;
    }
    Ok(status)
}
