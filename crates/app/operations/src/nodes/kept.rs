//! Lists, removes and forgets what has left the cluster file and is still on nodes.

use std::collections::BTreeSet;

use muster_api::KeptAction;
use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::question::Question;
use muster_cluster::context::Context;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::DirectGoal;
use muster_cluster::select::{Groups, choose_records};
use muster_cluster::state::lease;
use muster_engine::holds_data;
use muster_types::{KeptItem, NodeName, fold};
use schemars::JsonSchema;
use serde::Serialize;

/// The kinds of items that the removal of a whole recipe leaves out, since no node removes them.
const NEVER_REMOVED: [&str; 4] = ["package:", "user:", "group:", "home:"];

/// What nodes keep. After `rm` and `forget`, it has only those of the named items that are still kept.
#[derive(Debug, Serialize, JsonSchema)]
pub struct KeptList {
    version: Version,
    pub kept: Vec<KeptItem>,
    /// The nodes that do not answer.
    pub unknown: Vec<NodeName>,
}

impl muster_app::document::Document for KeptList {}

pub async fn list(opened: &Opened, nodes: &BTreeSet<NodeName>) -> Result<KeptList, Failure> {
    let engine = opened.engine("node kept", EngineOptions::default())?.engine;
    let (kept, unknown) = Box::pin(engine.kept(&opened.name, nodes)).await?;
    Ok(KeptList { version: VERSION, kept, unknown })
}

#[derive(Clone, Copy)]
pub struct KeptChange<'a> {
    pub nodes: &'a BTreeSet<NodeName>,
    pub action: KeptAction,
    /// Items, or `recipe:NAME` for all items of a recipe.
    pub names: &'a [String],
    /// The protected nodes on which the `undo` of a command may run, as a node set.
    pub allow_destroy: Option<&'a str>,
}

/// Returns `None` if the user declines.
pub async fn change(request: KeptChange<'_>, opened: &Opened, context: &Context) -> Result<Option<KeptList>, Failure> {
    let KeptChange { nodes, action, names, allow_destroy } = request;
    let allowed = match allow_destroy {
        Some(expression) => choose_records(expression, Groups::Marked, opened).await?,
        None => Vec::new(),
    };
    let options = EngineOptions::allowing_destroy(allowed.into_iter().map(|record| record.name));
    let engine = opened.engine("node kept", options)?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let proposal = DirectGoal::Adjust.plan(&engine, opened, context).await?;

    let (mut items, unknown) = Box::pin(engine.kept(&opened.name, nodes)).await?;
    if let Some(name) = names.iter().find(|name| !items.iter().any(|kept| is_named(kept, name))) {
        let message = format!("no node of {} that answers keeps `{name}`", fold(&Vec::from_iter(nodes.clone())));
        return Err(Failure::usage(message, "`muster node kept ls '*'` shows the names"));
    }
    items.retain(|kept| names.iter().any(|name| is_named(kept, name)));
    if action == KeptAction::Remove {
        items
            .retain(|kept| names.contains(&kept.item) || !NEVER_REMOVED.iter().any(|kind| kept.item.starts_with(kind)));
    }

    let undone: Vec<_> = items.iter().filter(|kept| action == KeptAction::Remove && is_command(kept)).collect();
    let protected = opened.nodes().await?.into_iter().filter(holds_data).map(|record| record.name);
    let proposal =
        proposal.destroying(protected.filter(|node| undone.iter().any(|kept| kept.nodes.contains(node))).collect());

    let lines: Vec<String> = items.iter().map(ToString::to_string).collect();
    let question = (action == KeptAction::Remove).then(|| format!("{}\nRemove this?", lines.join("\n")));
    let Some(permit) = proposal.review(question.map(Question::other), context).await? else { return Ok(None) };
    let kept = permit.change_kept(&engine, &opened.name, action, &items).await?;
    engine.release().await?;
    Ok(Some(KeptList { version: VERSION, kept, unknown }))
}

fn is_named(kept: &KeptItem, name: &str) -> bool {
    name.strip_prefix("recipe:").map_or(kept.item == name, |recipe| kept.recipe.as_deref() == Some(recipe))
}

/// Items are named `KIND:NAME`. Files are copied before they are removed, but an `undo` can delete anything.
fn is_command(kept: &KeptItem) -> bool {
    matches!(kept.item.split_once(':'), Some(("command" | "reload", _)))
}
