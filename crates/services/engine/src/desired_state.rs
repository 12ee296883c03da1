//! Defines the trait by which the engine reads the desired state from a compiled cluster file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use muster_api::certificates::CertificateDefinition;
use muster_doc::{Diagnostic, Tree};
use muster_provider::Publication;
use muster_spec::RolloutSpec;
use muster_store::Reading;
use muster_types::{ClusterName, GroupName, NodeName};

use crate::compile::OtherAddresses;
use crate::compile::files::Files;
use crate::compile::sections::vpn::{self, VpnSection};
use crate::compile::{BackupTarget, Compiled, DesiredNode, Hook, HookKind, Members, RenderFault, Rendered, Survey};

/// The nodes that should exist, with the configuration of each. Implemented by compiled files, and by simpler types in tests.
pub trait DesiredState: Send + Sync {
    fn cluster(&self) -> &ClusterName;

    /// The path of the file.
    fn file(&self) -> &str;

    /// Options that were given with the file.
    fn reading(&self) -> Reading {
        Reading::default()
    }

    /// Has the content that its documents name, also before that is stored.
    fn files(&self) -> Option<Arc<dyn Files>> {
        None
    }

    /// Whether it is an earlier version to which the cluster returns.
    fn is_rollback(&self) -> bool {
        false
    }

    fn rollout(&self, _group: &GroupName) -> RolloutSpec {
        RolloutSpec::new(true)
    }

    /// The file's settings for a provider, as YAML. With them, the provider can be opened again without the file.
    fn settings(&self, provider: &str) -> Option<String>;

    /// The nodes that should exist, in the order of the file. If a group's count is a range, its number of nodes is what it
    /// was `scaled` to, or else the number of `existing` nodes, within that range.
    fn desired(
        &self,
        existing: &BTreeMap<GroupName, BTreeSet<NodeName>>,
        scaled: &BTreeMap<GroupName, u32>,
    ) -> Vec<DesiredNode>;

    /// The group that the file gives a node of this name, if any.
    fn group_of(&self, _node: &NodeName) -> Option<GroupName> {
        None
    }

    /// Ports of this machine that are forwarded to nodes.
    fn publications(&self) -> Vec<Publication> {
        Vec::new()
    }

    /// `None` if the cluster is to have no VPN.
    fn vpn(&self) -> Option<vpn::Settings> {
        None
    }

    /// `None` if its data is not backed up.
    fn backup_target(&self) -> Option<BackupTarget<'_>> {
        None
    }

    /// Renders the configuration of a node. Deterministic: the same members give the same result.
    fn render(&self, node: &NodeName, members: &Members) -> Result<Rendered, RenderFault>;

    /// The document by the template rules that `compile::migrations` knows, if it can be determined.
    fn render_as_before(&self, _node: &NodeName, _members: &Members) -> Option<Tree> {
        None
    }

    /// The certificates of named CAs for a node with these addresses.
    fn certificates(
        &self,
        _node: &NodeName,
        _addresses: &[IpAddr],
        _other: OtherAddresses,
    ) -> Result<Vec<CertificateDefinition>, Vec<Diagnostic>> {
        Ok(Vec::new())
    }

    fn survey<'a>(&'a self, _recipe: &'a str) -> Option<Survey<'a>> {
        None
    }

    /// Hooks of a node, which may also be one that is to be removed, if its group is in the file.
    fn hooks(&self, _node: &NodeName, _kind: HookKind, _members: &Members) -> Result<Vec<Hook>, RenderFault> {
        Ok(Vec::new())
    }
}

impl DesiredState for Compiled {
    fn cluster(&self) -> &ClusterName {
        &self.spec.name.value
    }

    fn file(&self) -> &str {
        &self.path
    }

    fn reading(&self) -> Reading {
        self.reading.clone()
    }

    fn files(&self) -> Option<Arc<dyn Files>> {
        Some(self.content_source())
    }

    fn is_rollback(&self) -> bool {
        self.is_rollback
    }

    fn rollout(&self, group: &GroupName) -> RolloutSpec {
        self.spec.group(group).and_then(|group| group.rollout).unwrap_or(RolloutSpec::new(true))
    }

    fn settings(&self, provider: &str) -> Option<String> {
        self.spec.blocks.get(provider).map(muster_doc::emit)
    }

    fn desired(
        &self,
        existing: &BTreeMap<GroupName, BTreeSet<NodeName>>,
        scaled: &BTreeMap<GroupName, u32>,
    ) -> Vec<DesiredNode> {
        Compiled::desired(self, existing, scaled)
    }

    fn group_of(&self, node: &NodeName) -> Option<GroupName> {
        self.spec.group_of(node).map(|group| group.name.clone())
    }

    fn publications(&self) -> Vec<Publication> {
        Compiled::publications(self)
    }

    fn vpn(&self) -> Option<vpn::Settings> {
        let (settings, _) = self.spec.section::<VpnSection>().0?;
        // The network knows its hubs by their names, so it stays the same when their group is renamed.
        let hub = self.spec.group(&settings.hub).map_or(&settings.hub, |group| group.prefix()).clone();
        let by_default =
            settings.endpoints.is_empty() && !self.kept_defaults.contains_key(crate::compile::FIXED_ADDRESS);
        let fixed_address = settings.fixed_address.or(Some(by_default));
        Some(vpn::Settings { hub, fixed_address, ..settings })
    }

    fn backup_target(&self) -> Option<BackupTarget<'_>> {
        Compiled::backup_target(self)
    }

    fn render(&self, node: &NodeName, members: &Members) -> Result<Rendered, RenderFault> {
        Compiled::render(self, node, members)
    }

    fn render_as_before(&self, node: &NodeName, members: &Members) -> Option<Tree> {
        Compiled::render_as_before(self, node, members)
    }

    fn certificates(
        &self,
        node: &NodeName,
        addresses: &[IpAddr],
        other: OtherAddresses,
    ) -> Result<Vec<CertificateDefinition>, Vec<Diagnostic>> {
        Compiled::certificates(self, node, addresses, other)
    }

    fn survey<'a>(&'a self, recipe: &'a str) -> Option<Survey<'a>> {
        Some(Survey { file: self, recipe })
    }

    fn hooks(&self, node: &NodeName, kind: HookKind, members: &Members) -> Result<Vec<Hook>, RenderFault> {
        Compiled::hooks(self, node, kind, members)
    }
}
