//! Separates the cloud that a resource section names from its machines: Occopus names it for each node, a cluster once.

use muster_doc::Tree;

use crate::model::{Plugin, Resource};

/// The keys that select a cloud and a project in it.
const CLOUD_KEYS: [&str; 6] = ["type", "endpoint", "regionname", "project_id", "user_domain_name", "region_name"];

impl Resource {
    /// The keys that select its cloud. `None`: the plug-in is not for a cloud that has a provider.
    pub fn cloud(&self) -> Option<Tree> {
        let present = |key| Some((key, self.tree.get(key).filter(|value| !value.is_null())?.clone()));
        matches!(self.plugin, Plugin::Ec2 | Plugin::Nova | Plugin::CloudSigma)
            .then(|| Tree::map(CLOUD_KEYS.into_iter().filter_map(present), self.span))
    }

    /// The cluster's settings for the provider. `auth_data`: the file of credentials, if the user has named one.
    pub fn cloud_settings(&self, auth_data: Option<&str>) -> Option<Tree> {
        let entries = self.tree.as_map()?.iter();
        let values =
            entries.filter_map(|(key, value)| Some((key.text.as_str(), Tree::text(value.as_str()?, self.span))));
        let file = auth_data.map(|path| ("file", Tree::text(path, self.span)));
        let auth_data = Tree::map([("match", Tree::map(values, self.span))].into_iter().chain(file), self.span);
        Some(self.cloud()?.merged(&Tree::map([("auth_data", auth_data)], self.span)))
    }
}
