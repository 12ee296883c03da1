//! Expands node sets into names. Opens a cluster only for a set that needs one.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::select::{select, wrong};
use muster_types::{NODE_SET_NAMES_MAX, NodeSet, natural_order, split_cluster};

/// Returns the names without duplicates, in natural order.
pub async fn expand(sets: &[&str], context: &Context) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for text in sets {
        let (cluster, expression) = split_cluster(text).map_err(wrong)?;
        let set = NodeSet::parse(expression).map_err(wrong)?;
        match set.names() {
            Some(own) if cluster.is_none() => names.extend(own.into_iter().map(str::to_owned)),
            _ => {
                let (_, nodes) = select(text, context).await?;
                names.extend(nodes.into_iter().map(|node| node.name.to_string()));
            }
        }
    }
    names.sort_unstable_by(|left, right| natural_order(left, right));
    names.dedup();
    if names.len() > NODE_SET_NAMES_MAX {
        let message = format!("the sets contain {} names, but the limit is {NODE_SET_NAMES_MAX}", names.len());
        return Err(Failure::usage(message, "split them into smaller sets"));
    }
    Ok(names)
}
