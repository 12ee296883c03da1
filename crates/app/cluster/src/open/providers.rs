//! Opens the providers that a cluster has had, and those of its file.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_doc::Tree;
use muster_engine::Providers;
use muster_engine::compile::Compiled;
use muster_engine::vpn::Vpn;
use muster_pki::Secrets;
use muster_provider::{OpenContext, Provider};
use muster_store::{ClusterRecord, ProviderRecord};
use muster_types::ClusterName;

use crate::context::Context;
use crate::open::for_providers::ClusterAgents;
use crate::open::invited;
use crate::state::home;

/// A provider to open.
pub(crate) struct WantedProvider {
    pub(crate) name: String,
    pub(crate) settings: Option<Tree>,
}

impl Context {
    /// The providers of a cluster that is in the state, with the settings and credentials of its last `up`.
    pub async fn providers_of(&self, record: &ClusterRecord) -> Result<Providers, Failure> {
        let secrets = Secrets::read(&self.pki(&record.name))?;
        self.providers(&record.name, recorded(record), &secrets).await
    }

    /// Whether the caller has sent one of the credentials that are stored for the providers of a cluster.
    pub(crate) fn has_sent_credentials(&self, record: &ClusterRecord) -> Result<bool, Failure> {
        let (stored, sent) =
            (Secrets::read(&self.pki(&record.name))?, crate::file::secrets::sent_for(&record.name, self)?);
        let mut names = Vec::new();
        for WantedProvider { name, settings } in recorded(record) {
            names.extend(self.factory(&name)?.credentials(settings.as_ref()));
        }
        let is_sent = |name: &String| {
            sent.get(name).zip(stored.get(name)).is_some_and(|(sent, kept)| sent.as_ref() == Ok(kept.expose()))
        };
        Ok(names.iter().any(is_sent))
    }

    /// Opens these providers, of which there is at least one; the cluster's first one comes first.
    pub(crate) async fn providers(
        &self,
        cluster: &ClusterName,
        wanted: Vec<WantedProvider>,
        secrets: &Secrets,
    ) -> Result<Providers, Failure> {
        let mut opened: Option<Providers> = None;
        for WantedProvider { name, settings } in wanted {
            let provider = self.provider(cluster, &name, settings, secrets).await?;
            opened = Some(match opened {
                Some(others) => others.and(name, provider),
                None => Providers::new(name, provider),
            });
        }
        let vpn = Vpn::new(cluster.clone(), self.documents_of(cluster), self.pki(cluster));
        let opened = opened.map(|opened| invited::connect(opened.with_vpn(vpn), cluster, self));
        let missing = || Failure::new("the cluster has no provider", "report this as a bug", ExitStatus::FAILED);
        let opened = opened.ok_or_else(missing)?;
        if let Some((_, boot)) = opened.network_boot() {
            let (context, cluster) = (self.clone(), cluster.clone());
            boot.use_agents(Arc::new(ClusterAgents { context, cluster, providers: opened.downgrade() }));
        }
        Ok(opened)
    }

    pub async fn provider(
        &self,
        cluster: &ClusterName,
        name: &str,
        settings: Option<Tree>,
        secrets: &Secrets,
    ) -> Result<Arc<dyn Provider>, Failure> {
        let factory = self.factory(name)?;
        home::require_here(cluster, self)?;
        let named = factory.credentials(settings.as_ref()).into_iter();
        let context = OpenContext {
            scope: cluster.to_string(),
            documents: self.documents_of(cluster).at(name),
            data_dir: self.paths.provider(cluster, name),
            runtime_dir: self.paths.runtime.clone(),
            settings,
            credentials: named.filter_map(|name| secrets.get(&name).cloned().map(|value| (name, value))).collect(),
            images: self.paths.images(),
        };
        let provider = factory.open(context).await?;
        if let Some(hosts) = provider.capabilities().existing_hosts
            && self.shared()?.is_some()
        {
            hosts.distrust_names();
        }
        Ok(provider)
    }
}

/// All providers that a cluster has ever had.
pub(crate) fn recorded(record: &ClusterRecord) -> Vec<WantedProvider> {
    let parse = |text: &str| muster_doc::parse(&mut muster_doc::SourceMap::default(), "settings", text).0;
    let wanted = |provider: ProviderRecord<'_>| WantedProvider {
        name: provider.name.to_owned(),
        settings: provider.settings.and_then(parse),
    };
    record.providers().map(wanted).collect()
}

/// The same, and those of the file, with the settings in the file.
pub(super) fn wanted(compiled: &Compiled, record: Option<&ClusterRecord>) -> Vec<WantedProvider> {
    let mut wanted = record.map(recorded).unwrap_or_default();
    for name in providers_in(compiled) {
        let settings = compiled.spec.blocks.get(&name).cloned();
        match wanted.iter_mut().find(|provider| provider.name == name) {
            Some(provider) => provider.settings = settings,
            None => wanted.push(WantedProvider { name, settings }),
        }
    }
    wanted
}

/// The providers of a file's groups, in the order of the file: also of groups without nodes, which may get some later.
pub(super) fn providers_in(compiled: &Compiled) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    // Nodes of a group with several variants use them in turn.
    let counts = compiled.spec.groups.iter().map(|group| (group.name.clone(), group.variants.len().max(1)));
    let counts = counts.map(|(group, count)| (group, u32::try_from(count).unwrap_or(u32::MAX))).collect();
    for node in compiled.desired(&BTreeMap::new(), &counts) {
        if !names.contains(&node.provider) {
            names.push(node.provider);
        }
    }
    if names.is_empty() {
        names.push(muster_spec::DEFAULT_PROVIDER.to_owned());
    }
    names
}
