//! Creates the security groups of a cluster, and reads and changes their rules.

pub(crate) mod shared;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use muster_api::AGENT_PORT;
use muster_aws::Xml;
use muster_cloud::OpenPorts;
use muster_provider::{FirewallRule, ProviderError, SecurityGroup};
use tokio::sync::Mutex;

use crate::Result;
use crate::api::until_visible;
use crate::errors::ApiError;
use crate::notes::UNSEEN_GROUP;
use crate::query::Query;
use crate::region::Region;
use crate::settings::Settings;

/// The group of all machines, which allows all traffic between them, and has the rules of `trust` and `allow_from`.
const NODES: &str = "nodes";
/// The group of machines without `security_groups`, which lets everybody reach sshd and the agent unless `allow_from` is set.
const ACCESS: &str = "access";
pub(crate) const ANYWHERE: &str = "0.0.0.0/0";
/// The description of our rules. Those that a user has added stay.
const MARK: &str = "muster";

pub(crate) struct Firewall {
    region: Arc<Region>,
    /// The ids of groups that have their rules, or whose rules are up to a plan, by network and name.
    ready: Mutex<HashMap<String, String>>,
    /// Set by `CloudResources::set_hub_port`.
    pub(crate) hub_port: parking_lot::Mutex<Option<u16>>,
    /// The rules of the groups for the setting `open` that are in use, by purpose. Other such groups are to have none.
    open: parking_lot::Mutex<HashMap<String, BTreeSet<FirewallRule>>>,
}

impl Firewall {
    pub(crate) fn new(region: Arc<Region>) -> Self {
        let (ready, hub_port, open) = Default::default();
        Self { region, ready, hub_port, open }
    }

    /// The ids of the groups for a new machine.
    pub(crate) async fn groups(&self, settings: &Settings, vpc: &str) -> Result<Vec<String>> {
        self.want(&settings.open);
        let mut ids = Vec::new();
        for purpose in purposes(settings) {
            ids.push(self.ensure(&purpose, vpc).await?);
        }
        Ok(ids)
    }

    /// The id of the group with these rules, if there are any.
    pub(crate) async fn group_for(&self, open: &OpenPorts, vpc: &str) -> Result<Option<String>> {
        let Some(purpose) = open.name() else { return Ok(None) };
        self.want(open);
        self.ensure(&purpose, vpc).await.map(Some)
    }

    pub(crate) fn is_for_open_ports(&self, group: &Xml) -> bool {
        group.text("groupName").starts_with(&self.name(OpenPorts::PREFIX))
    }

    fn want(&self, open: &OpenPorts) {
        self.open.lock().extend(open.name().map(|purpose| (purpose, open.0.clone())));
    }

    async fn ensure(&self, purpose: &str, vpc: &str) -> Result<String> {
        let mut ready = self.ready.lock().await;
        let name = self.name(purpose);
        let key = note(vpc, &name);
        if !ready.contains_key(&key) {
            let group = self.find_or_create(vpc, &name).await?;
            let SecurityGroup { present, wanted, .. } = self.compare(&group);
            for rule in wanted.difference(&present) {
                self.add_rule(group.text("groupId"), rule).await?;
            }
            ready.insert(key.clone(), group.text("groupId").to_owned());
        }
        Ok(ready[&key].clone())
    }

    /// The existing groups, and those that new machines need in these networks and with these settings. `all` are the settings of all
    /// machines that the cluster is to have.
    pub(crate) async fn observe(&self, all: &[Settings], new: &[(String, Settings)]) -> Result<Vec<SecurityGroup>> {
        self.open.lock().clear();
        for settings in all {
            self.want(&settings.open);
        }
        let mut listed = if self.region.is_used()? { self.list().await? } else { Vec::new() };
        let key = |group: &Xml| note(group.text("vpcId"), group.text("groupName"));
        listed.sort_by_key(key);
        let mut ready = self.ready.lock().await;
        *ready = listed.iter().map(|group| (key(group), group.text("groupId").to_owned())).collect();
        let needed = new.iter().flat_map(|(vpc, settings)| purposes(settings).map(move |purpose| (vpc, purpose)));
        let missing: BTreeSet<_> =
            needed.filter(|(vpc, purpose)| !ready.contains_key(&note(vpc, &self.name(purpose)))).collect();
        let missing = missing.into_iter().map(|(_, purpose)| self.new_group(&purpose));
        Ok(listed.iter().map(|group| self.compare(group)).chain(missing).collect())
    }

    pub(crate) async fn add_rule(&self, group: &str, rule: &FirewallRule) -> Result<()> {
        self.change_rule("AuthorizeSecurityGroupIngress", group, rule).await
    }

    pub(crate) async fn remove_rule(&self, group: &str, rule: &FirewallRule) -> Result<()> {
        self.change_rule("RevokeSecurityGroupIngress", group, rule).await
    }

    /// Waits until the groups that an interrupted command has ordered are listed, so that they can be removed.
    pub(crate) async fn prepare_removal(&self) -> Result<()> {
        self.ready.lock().await.clear();
        let mut backoff = until_visible();
        while !self.region.notes.unseen(UNSEEN_GROUP).is_empty() && backoff.wait().await {
            self.list().await?;
        }
        Ok(())
    }

    pub(crate) fn creation(&self, vpc: &str, name: &str) -> Query {
        let query = Query::new("CreateSecurityGroup").with("GroupName", name).with("VpcId", vpc);
        query.with("GroupDescription", "Created and removed by Muster").tagging("security-group", &self.region.tags())
    }

    async fn list(&self) -> Result<Vec<Xml>> {
        let mut groups = self.region.api.items(&self.region.own("DescribeSecurityGroups"), "securityGroupInfo").await?;
        groups.retain(|group| group.text("groupName").starts_with(&self.name("")));
        for group in &groups {
            self.region.notes.clear(&note(group.text("vpcId"), group.text("groupName")));
        }
        Ok(groups)
    }

    async fn find_or_create(&self, vpc: &str, name: &str) -> Result<Xml> {
        let (notes, mut backoff, mut is_ordered) = (&self.region.notes, until_visible(), false);
        loop {
            let is_meant = |group: &Xml| group.text("groupName") == name && group.text("vpcId") == vpc;
            if let Some(group) = self.list().await?.into_iter().find(is_meant) {
                return Ok(group);
            }
            if !std::mem::replace(&mut is_ordered, true) {
                notes.mark(&note(vpc, name))?;
                match self.region.api.call(&self.creation(vpc, name)).await {
                    Err(error) if error.code != "InvalidGroup.Duplicate" => {
                        if error.is_refusal() {
                            notes.clear(&note(vpc, name));
                        }
                        return Err(error.into());
                    }
                    _ => {}
                }
            } else if !backoff.wait().await {
                return Err(ProviderError::permanent(
                    "create",
                    format!("the security group {name} is not listed with its tags"),
                ));
            }
        }
    }

    fn name(&self, purpose: &str) -> String {
        format!("muster-{}-{purpose}", self.region.scope.id())
    }

    fn new_group(&self, purpose: &str) -> SecurityGroup {
        let settings = &self.region.settings;
        let access = |from: &str| [22, AGENT_PORT].map(|port| FirewallRule::tcp(from, port));
        let wanted = if purpose == ACCESS {
            access(ANYWHERE).into_iter().filter(|_| settings.allow_from.is_none()).collect()
        } else if purpose.starts_with(OpenPorts::PREFIX) {
            self.open.lock().get(purpose).cloned().unwrap_or_default()
        } else {
            let trusted = settings.trust.iter().cloned().map(Some).chain([None]);
            let trusted = trusted
                .map(FirewallRule::all_traffic)
                .chain(self.hub_port.lock().into_iter().flat_map(FirewallRule::of_hub));
            trusted.chain(settings.allow_from.iter().flatten().map(String::as_str).flat_map(access)).collect()
        };
        SecurityGroup { name: purpose.to_owned(), id: None, present: BTreeSet::new(), wanted }
    }

    fn compare(&self, listed: &Xml) -> SecurityGroup {
        let id = listed.text("groupId");
        let mut group = self.new_group(listed.text("groupName").strip_prefix(&self.name("")).unwrap_or(NODES));
        group.id = Some(id.to_owned());
        for permission in listed.items("ipPermissions") {
            let first = permission.text("fromPort");
            let protocol = permission.text("ipProtocol");
            let port = match (protocol, first.parse()) {
                ("-1", _) => None,
                ("tcp" | "udp", Ok(port)) if first == permission.text("toPort") => Some(port),
                _ => continue,
            };
            let networks = permission.items("ipRanges").iter().map(|source| (source, Some(source.text("cidrIp"))));
            let members = permission.items("groups").iter().filter(|source| source.text("groupId") == id);
            for (source, from) in networks.chain(members.map(|source| (source, None))) {
                let rule = FirewallRule { from: from.map(str::to_owned), port, is_udp: protocol == "udp" };
                if source.text("description") == MARK || group.wanted.contains(&rule) {
                    group.present.insert(rule);
                }
            }
        }
        group
    }

    async fn change_rule(&self, action: &'static str, group: &str, rule: &FirewallRule) -> Result<()> {
        let (source, field) = if rule.from.is_some() { ("IpRanges", "CidrIp") } else { ("Groups", "GroupId") };
        let query = Query::new(action)
            .with("GroupId", group)
            .with("IpPermissions.1.IpProtocol", if rule.port.is_some() { rule.protocol() } else { "-1" })
            .with_some("IpPermissions.1.FromPort", rule.port)
            .with_some("IpPermissions.1.ToPort", rule.port)
            .with(format!("IpPermissions.1.{source}.1.{field}"), rule.from.as_deref().unwrap_or(group))
            .with(format!("IpPermissions.1.{source}.1.Description"), MARK);
        match self.region.api.call_while(&query, is_new_group).await {
            Err(error)
                if matches!(error.code.as_str(), "InvalidPermission.Duplicate" | "InvalidPermission.NotFound") =>
            {
                Ok(())
            }
            result => Ok(result.map(drop)?),
        }
    }
}

/// The groups of a machine.
fn purposes(settings: &Settings) -> impl Iterator<Item = String> {
    let shared = [NODES].into_iter().chain(settings.security_groups.is_empty().then_some(ACCESS));
    shared.map(str::to_owned).chain(settings.open.name())
}

/// A group that one call lists may still be unknown to another.
pub(crate) fn is_new_group(error: &ApiError) -> bool {
    error.code == "InvalidGroup.NotFound"
}

fn note(vpc: &str, name: &str) -> String {
    format!("{UNSEEN_GROUP}{vpc}-{name}")
}
