//! Turns an edit of the files that a service follows into an update of that service.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_failover::{Definition, Service, base_name};
use muster_types::NodeName;

use super::{ServiceClient, ServicePlan};
use crate::context::Context;
use crate::open::Opened;

/// Gives each wanted service the revision of its files. Returns the entries of the catalog that get a new one.
pub(super) fn revise(
    wanted: &mut BTreeMap<String, Definition>,
    known: &BTreeMap<String, Service>,
    changed_paths: &BTreeMap<NodeName, BTreeSet<String>>,
) -> BTreeSet<String> {
    let mut revised = BTreeSet::new();
    for (name, definition) in wanted {
        let entries = || known.iter().filter(|(entry, _)| base_name(entry) == name);
        let is_allowed = |node: &NodeName| entries().any(|(_, service)| service.allowed.contains(node.as_str()));
        let paths: BTreeSet<&String> =
            changed_paths.iter().filter(|(node, _)| is_allowed(node)).flat_map(|(_, paths)| paths).collect();
        let changes = paths.into_iter().any(|path| definition.follows(path));

        let latest = entries().map(|(_, service)| service.definition.program.options.files_revision).max();
        definition.program.options.files_revision = latest.unwrap_or_default() + u64::from(changes);
        revised.extend(entries().filter(|_| changes).map(|(entry, _)| entry.clone()));
    }
    revised
}

impl ServicePlan {
    /// Marks those updates as unfinished before any node changes. After an interruption, the next plan may find no edit of a
    /// file any more, but still restarts the services.
    pub(crate) async fn begin_updates_of_files(&self, opened: &Opened, context: &Context) -> Result<(), Failure> {
        if self.with_new_files.is_empty() {
            return Ok(());
        }
        let mut client = ServiceClient::change_all(opened, context).await?;
        let mut catalog = client.draft()?;
        for (_, service) in catalog.services.iter_mut().filter(|(name, _)| self.with_new_files.contains(*name)) {
            service.previous.get_or_insert_with(|| service.definition.clone());
        }
        client.publish_checked(catalog).await
    }
}
