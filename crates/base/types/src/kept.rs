//! Describes what has left the cluster file and is still on nodes. Plans and the status list it in the same form.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{NodeName, fold};

const SHOWN_MAX: usize = 10;

/// Something that has left the file, and is still on nodes.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeptItem {
    /// Its kind and name, such as `file:/etc/motd`, `user:anna` or `port:11211`.
    pub item: String,
    pub nodes: Vec<NodeName>,
    /// The recipe that brought it, if that is known.
    pub recipe: Option<String>,
    /// Why it is kept, as text for people.
    pub reason: String,
}

impl KeptItem {
    /// A heading and the first items, which include all open ports. `None` without items.
    pub fn summary(items: &[Self]) -> Option<String> {
        let (ports, others): (Vec<&Self>, Vec<&Self>) = items.iter().partition(|kept| kept.item.starts_with("port:"));
        let mut lines = vec!["Kept on the nodes, although no longer in the file (see `muster node kept`):".to_owned()];
        lines.extend(ports.iter().map(|port| format!("  !   {port}")));
        lines.extend(others.iter().take(SHOWN_MAX).map(|other| format!("      {other}")));
        if others.len() > SHOWN_MAX {
            lines.push(format!("      and {} more", others.len() - SHOWN_MAX));
        }
        (!items.is_empty()).then(|| lines.join("\n"))
    }
}

impl fmt::Display for KeptItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recipe = self.recipe.as_ref().map(|recipe| format!(" of {recipe}")).unwrap_or_default();
        write!(f, "{}{recipe} on {}: {}", self.item, fold(&self.nodes), self.reason)
    }
}
