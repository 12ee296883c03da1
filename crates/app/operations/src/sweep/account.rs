//! Finds the resources of unknown clusters in the account of a cloud, by their tags alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::file::provider_settings;
use muster_cluster::run::Permit;
use muster_pki::Secrets;
use muster_provider::{Account, CloudLocation, Provider};
use muster_store::Store;
use muster_types::ClusterName;

/// Providers are opened for a cluster. This one only stands for the account.
const NO_CLUSTER: &str = "muster-sweep";

/// The account of a cloud to search.
pub struct AccountSearch {
    pub provider: String,
    /// The provider's settings, as YAML.
    pub settings: Option<String>,
    /// Only these scopes, even if they were created from another machine.
    pub scopes: Vec<String>,
}

/// The resources of one cluster.
pub(super) struct Found {
    pub(super) cluster: ClusterName,
    pub(super) scope: String,
    pub(super) resources: Vec<String>,
}

impl AccountSearch {
    /// Clusters from other machines may be in use by colleagues, so they are only mentioned unless they are named.
    pub(super) async fn find(&self, context: &Context, store: &dyn Store) -> Result<Vec<Found>, Failure> {
        let mut scopes: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let provider = self.open(context, NO_CLUSTER).await?;
        for resource in account(&*provider)?.resources().await? {
            scopes.entry(resource.scope.clone()).or_default().push(resource.to_string());
        }
        let cloud = provider.capabilities().cloud_resources;
        if let Some(cloud) = cloud
            && let CloudLocation { region: Some(region), .. } = cloud.location().await?
        {
            context
                .reporter
                .notice(&format!("searched the region {region}; `--settings '{{ region: NAME }}'` selects another"));
        }
        let mut found = Vec::new();
        for (scope, resources) in scopes {
            let Some(Ok(cluster)) = scope.rsplit_once('-').map(|(name, _)| name.parse::<ClusterName>()) else {
                continue;
            };
            let is_from_here = account(&*self.open(context, cluster.as_str()).await?)?.scope() == scope;
            let is_named = self.scopes.contains(&scope);
            if is_from_here && store.cluster(&cluster).await?.is_some() {
                context.reporter.notice(&format!("{scope}: in use; `muster down {cluster}` removes it"));
            } else if is_named || (is_from_here && self.scopes.is_empty()) {
                found.push(Found { cluster, scope, resources });
            } else if self.scopes.is_empty() {
                context.reporter.notice(&format!(
                    "{scope}: {} resources, created from another machine or state folder; if they are unused, add `--scope {scope}`",
                    resources.len()
                ));
            }
        }
        Ok(found)
    }

    /// The caller holds the cluster's lease.
    pub(super) async fn remove(
        &self,
        permit: &Permit,
        context: &Context,
        cluster: &ClusterName,
        scope: &str,
    ) -> Result<(), Failure> {
        let is_from_here = account(&*self.open(context, cluster.as_str()).await?)?.scope() == scope;
        if is_from_here && context.store()?.cluster(cluster).await?.is_some() {
            return Err(Failure::usage("the cluster was created again meanwhile", "`muster ls` lists it"));
        }
        Ok(permit.purge(account(&*self.open(context, NO_CLUSTER).await?)?, scope).await?)
    }

    async fn open(&self, context: &Context, cluster: &str) -> Result<Arc<dyn Provider>, Failure> {
        let name = self.provider.as_str();
        let settings = provider_settings::read(&*context.factory(name)?, self.settings.as_deref())?;
        let cluster = cluster.parse::<ClusterName>().map_err(|error| Failure::usage(error, ""))?;
        context.provider(&cluster, name, settings, &Secrets::default()).await
    }
}

fn account(provider: &dyn Provider) -> Result<&dyn Account, Failure> {
    provider
        .capabilities()
        .account
        .ok_or_else(|| Failure::usage("this provider is not a cloud", "run `muster state sweep` without `--provider`"))
}
