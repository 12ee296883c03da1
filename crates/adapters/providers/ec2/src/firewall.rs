//! Creates the security groups of a cluster, and keeps their rules as its settings say.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use muster_api::AGENT_PORT;
use muster_aws::Xml;
use muster_provider::ProviderError;
use tokio::sync::Mutex;

use crate::Result;
use crate::api::Patience;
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
    /// The ids of groups that have their rules, by network and name.
    ready: Mutex<HashMap<String, String>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    /// Of TCP; `None`: all traffic.
    port: Option<u16>,
    /// A network, or the id of a group.
    from: String,
}

impl Firewall {
    pub(crate) fn new(region: Arc<Region>) -> Self {
        Self { region, ready: Mutex::default() }
    }

    /// The ids of the groups for a new machine.
    pub(crate) async fn groups(&self, settings: &Settings, vpc: &str) -> Result<Vec<String>> {
        let mut ready = self.ready.lock().await;
        let mut ids = Vec::new();
        for purpose in [NODES].into_iter().chain(settings.security_groups.is_empty().then_some(ACCESS)) {
            let name = format!("muster-{}-{purpose}", self.region.scope.id());
            let key = note(vpc, &name);
            if !ready.contains_key(&key) {
                let group = self.find_or_create(vpc, &name).await?;
                self.set_rules(&group).await?;
                ready.insert(key.clone(), group.text("groupId").to_owned());
            }
            ids.push(ready[&key].clone());
        }
        Ok(ids)
    }

    /// Applies changed settings to the existing groups.
    pub(crate) async fn update(&self) -> Result<()> {
        for group in self.list().await? {
            self.set_rules(&group).await?;
        }
        Ok(())
    }

    /// Waits until the groups that an interrupted command has ordered are listed, so that they can be removed.
    pub(crate) async fn prepare_removal(&self) -> Result<()> {
        self.ready.lock().await.clear();
        let mut patience = Patience::new();
        while !self.region.notes.unseen(UNSEEN_GROUP).is_empty() && patience.waits().await {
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
        groups.retain(|group| group.text("groupName").starts_with(&format!("muster-{}-", self.region.scope.id())));
        for group in &groups {
            self.region.notes.clear(&note(group.text("vpcId"), group.text("groupName")));
        }
        Ok(groups)
    }

    async fn find_or_create(&self, vpc: &str, name: &str) -> Result<Xml> {
        let (notes, mut patience, mut is_ordered) = (&self.region.notes, Patience::new(), false);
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
            } else if !patience.waits().await {
                return Err(ProviderError::permanent(
                    "create",
                    format!("the security group {name} is not listed with its tags"),
                ));
            }
        }
    }

    async fn set_rules(&self, group: &Xml) -> Result<()> {
        let (id, settings) = (group.text("groupId"), &self.region.settings);
        let access = |from: &str| [22, AGENT_PORT].map(|port| Rule { port: Some(port), from: from.to_owned() });
        let wanted: BTreeSet<Rule> = if group.text("groupName").ends_with(ACCESS) {
            access(ANYWHERE).into_iter().filter(|_| settings.allow_from.is_none()).collect()
        } else {
            let trusted = settings.trust.iter().cloned().chain([id.to_owned()]).map(|from| Rule { port: None, from });
            trusted.chain(settings.allow_from.iter().flatten().map(String::as_str).flat_map(access)).collect()
        };
        let present = own_rules(group);
        let added = wanted.difference(&present).map(|rule| rule.query("AuthorizeSecurityGroupIngress", id));
        let removed = present.difference(&wanted).map(|rule| rule.query("RevokeSecurityGroupIngress", id));
        let queries: Vec<Query> = added.chain(removed).collect();
        for query in queries {
            match self.region.api.call_while(&query, is_new_group).await {
                Err(error)
                    if matches!(error.code.as_str(), "InvalidPermission.Duplicate" | "InvalidPermission.NotFound") => {}
                result => drop(result?),
            }
        }
        Ok(())
    }
}

impl Rule {
    fn query(&self, action: &'static str, group: &str) -> Query {
        let (source, field) = if self.from.contains('/') { ("IpRanges", "CidrIp") } else { ("Groups", "GroupId") };
        Query::new(action)
            .with("GroupId", group)
            .with("IpPermissions.1.IpProtocol", if self.port.is_some() { "tcp" } else { "-1" })
            .with_some("IpPermissions.1.FromPort", self.port)
            .with_some("IpPermissions.1.ToPort", self.port)
            .with(format!("IpPermissions.1.{source}.1.{field}"), &self.from)
            .with(format!("IpPermissions.1.{source}.1.Description"), MARK)
    }
}

fn own_rules(group: &Xml) -> BTreeSet<Rule> {
    let rules = group.items("ipPermissions").iter().flat_map(|permission| {
        let port = permission.text("fromPort").parse().ok();
        let sources = permission.items("ipRanges").iter().chain(permission.items("groups"));
        let own = sources.filter(|source| source.text("description") == MARK);
        own.map(move |source| Rule { port, from: [source.text("cidrIp"), source.text("groupId")].concat() })
    });
    rules.collect()
}

/// A group that one call lists may still be unknown to another.
pub(crate) fn is_new_group(error: &ApiError) -> bool {
    error.code == "InvalidGroup.NotFound"
}

fn note(vpc: &str, name: &str) -> String {
    format!("{UNSEEN_GROUP}{vpc}-{name}")
}
