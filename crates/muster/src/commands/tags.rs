//! `muster gossip tags`: shows and changes the tags of gossip members.

use std::collections::BTreeMap;

use muster_api::{Permission, TagsRequest};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::gossip::tags;
use muster_types::quoted;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Show the tags of nodes, or change tags that are not set in the cluster file
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip tags\n  muster gossip tags web-1 --set session=active\n  muster gossip tags '@web' --delete session\n\n\
                        Tags from the file (`group`, `recipe`, `role`, `tags`) can only be changed there."
)]
pub(crate) struct Args {
    /// Nodes: web-1, web-[1-3], @group, TAG=VALUE
    #[arg(default_value = "*")]
    pub(crate) nodes: String,
    /// Set a tag; can be repeated
    #[arg(long, value_name = "TAG=VALUE", value_parser = pair)]
    pub(crate) set: Vec<(String, String)>,
    /// Remove a tag; can be repeated
    #[arg(long, value_name = "TAG")]
    pub(crate) delete: Vec<String>,
}

/// The tags of each node.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TagList {
    version: Version,
    tags: BTreeMap<String, BTreeMap<String, String>>,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (tag, value) = text.split_once('=').ok_or_else(|| format!("`{text}` has no `=`; use TAG=VALUE"))?;
    if tag.is_empty() { Err("the tag name is empty".to_owned()) } else { Ok((tag.to_owned(), value.to_owned())) }
}

impl Args {
    /// `None` if it only shows tags.
    fn order(&self) -> Option<AuditedCommand> {
        let set = self.set.iter().map(|(name, value)| format!("{name}={value}"));
        let changes: Vec<String> = set.chain(self.delete.iter().map(|name| format!("-{name}"))).collect();
        let (nodes, action) = (Some(self.nodes.clone()), format!("tags {}", self.nodes));
        (!changes.is_empty()).then(|| AuditedCommand { nodes, action, arguments: changes.join(" ") })
    }
}

documents! {
    const DOCUMENTS:
    "tags" => TagList,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 4, "tags")),
    documents: &[DOCUMENTS],
    execution: |args| Execution { order: args.order(), ..Execution::new(Route::Look(Permission::Operate)) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let request = TagsRequest { set: args.set.into_iter().collect(), delete: args.delete };
    let rows = tags::change(&args.nodes, &request, context).await?;
    if !context.printer.is_text() {
        context.printer.json(&TagList { version: VERSION, tags: rows.into_iter().collect() })?;
        return Ok(ExitStatus::DONE);
    }
    let rows = rows.into_iter().map(|(node, tags)| {
        let tags: Vec<String> = tags.iter().map(|(tag, value)| format!("{tag}={}", quoted(value))).collect();
        vec![node, tags.join(" ")]
    });
    context.printer.line(&table(&context.printer, &["NODE", "TAGS"], rows));
    Ok(ExitStatus::DONE)
}
