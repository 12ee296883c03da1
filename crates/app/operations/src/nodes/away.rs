//! Marks nodes as away, and ends these marks.

use std::collections::BTreeSet;

use muster_app::document::{Document, VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::away;
use muster_cluster::select::select;
use muster_types::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

const REASON_CHARACTERS_MAX: usize = 200;

/// All nodes of the cluster that are away after the command.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AwayList {
    version: Version,
    pub away: BTreeSet<NodeName>,
}

impl Document for AwayList {}

/// Takes no lease, since a repair may be waiting for these very nodes.
pub async fn mark(nodes: &str, reason: Option<&str>, context: &Context) -> Result<AwayList, Failure> {
    if reason.is_some_and(|text| text.chars().count() > REASON_CHARACTERS_MAX || text.contains(char::is_control)) {
        let hint = format!("write one line of at most {REASON_CHARACTERS_MAX} characters");
        return Err(Failure::usage("the reason does not fit into the status", hint));
    }
    let (opened, records) = select(nodes, context).await?;
    Box::pin(away::mark(&opened, &records, reason)).await?;
    Ok(AwayList { version: VERSION, away: away::nodes(&opened).await? })
}

pub async fn unmark(nodes: &str, context: &Context) -> Result<AwayList, Failure> {
    let (opened, records) = select(nodes, context).await?;
    away::unmark(&opened, &records)?;
    Ok(AwayList { version: VERSION, away: away::nodes(&opened).await? })
}
