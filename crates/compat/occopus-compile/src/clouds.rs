//! Derives the settings of cloud providers from the resource sections of an infrastructure.

use std::collections::BTreeMap;

use muster_doc::{Diagnostic, Tree, codes};
use muster_occopus::Resource;

/// The first resource section of each provider.
#[derive(Default)]
pub(crate) struct Clouds(BTreeMap<&'static str, Resource>);

impl Clouds {
    /// Notes the resource section of nodes on this provider. Reports one that names a second cloud.
    pub(crate) fn add(&mut self, provider: &str, resource: &Resource) -> Option<Diagnostic> {
        let cloud = resource.cloud().filter(|_| provider == resource.plugin.provider())?;
        let first = self.0.entry(resource.plugin.provider()).or_insert_with(|| resource.clone());
        if first.cloud()?.same(&cloud) {
            return None;
        }
        let message = format!("the infrastructure uses two endpoints, regions or projects of `{provider}`");
        let hint = "select the same one for all nodes with `filter`: nodes must reach each other's private addresses";
        let found = Diagnostic::error(codes::UNSUPPORTED, message, hint);
        Some(found.at(resource.span, "the second one").related(first.span, "the first one"))
    }

    pub(crate) fn settings(&self, auth_data: Option<&str>) -> impl Iterator<Item = (String, Tree)> {
        self.0
            .iter()
            .filter_map(move |(provider, resource)| Some(((*provider).to_owned(), resource.cloud_settings(auth_data)?)))
    }
}
