//! Cluster files without the files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use muster_api::{Check, CheckKind, GossipConfig};
use muster_cloudinit::Document;
use muster_engine::DesiredState;
use muster_engine::compile::{DesiredNode, Hook, HookKind, Members, RenderFault, Rendered};
use muster_provider::{Size, Tags};
use muster_spec::OnFailure;
use muster_types::{ClusterName, GroupName, NodeName};

/// Whose addresses the nodes of a group are told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wants {
    Nothing,
    Everybody,
    Group(&'static str),
}

#[derive(Debug, Clone)]
pub struct TestGroup {
    pub name: &'static str,
    pub count: u32,
    pub needs: Vec<&'static str>,
    pub wants: Wants,
    /// Groups of which the nodes are told those that have joined.
    pub follows: Vec<&'static str>,
    /// The group whose nodes run its hooks.
    pub drained_by: Option<&'static str>,
    pub provider: &'static str,
    pub machine: &'static str,
    pub image: Option<&'static str>,
    pub packages: Vec<&'static str>,
    /// A file on each node.
    pub motd: &'static str,
    /// A command on each node.
    pub command: &'static str,
    /// Its nodes run a service that follows the file.
    pub service: bool,
    pub on_failure: OnFailure,
    /// Its machines hold data.
    pub keep: bool,
    pub data: Vec<muster_engine::compile::DeclaredData>,
    pub port_access: muster_engine::compile::PortAccess,
    pub timeout: Option<Duration>,
    pub checks: Vec<Check>,
}

impl TestGroup {
    pub fn new(name: &'static str, count: u32) -> Self {
        Self {
            name,
            count,
            needs: Vec::new(),
            wants: Wants::Nothing,
            follows: Vec::new(),
            drained_by: None,
            provider: "fake",
            machine: "small",
            image: None,
            packages: Vec::new(),
            motd: "hello",
            command: "true",
            service: false,
            on_failure: OnFailure::Keep,
            keep: false,
            data: Vec::new(),
            port_access: muster_engine::compile::PortAccess::default(),
            timeout: Some(Duration::from_secs(30)),
            checks: vec![Check { kind: CheckKind::Port { port: 80 }, timeout_ms: 5000, stable_ms: 0 }],
        }
    }
}

#[derive(Debug, Clone)]
pub struct TestDesiredState {
    pub cluster: ClusterName,
    pub groups: Vec<TestGroup>,
    /// Of a group with a number of its own, those that are there stay.
    pub existing: bool,
}

impl TestDesiredState {
    pub fn new(groups: Vec<TestGroup>) -> Self {
        Self { cluster: ClusterName::new("demo").unwrap(), groups, existing: false }
    }

    pub fn with(&self, change: impl FnOnce(&mut Vec<TestGroup>)) -> Self {
        let mut changed = self.clone();
        change(&mut changed.groups);
        changed
    }

    fn group(&self, node: &NodeName) -> &TestGroup {
        self.find(node).unwrap()
    }

    fn find(&self, node: &NodeName) -> Option<&TestGroup> {
        let group = node.as_str().rsplit_once('-').unwrap().0;
        self.groups.iter().find(|known| known.name == group)
    }
}

impl DesiredState for TestDesiredState {
    fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    fn file(&self) -> &'static str {
        "cluster.yaml"
    }

    fn settings(&self, _provider: &str) -> Option<String> {
        None
    }

    fn desired(
        &self,
        existing: &BTreeMap<GroupName, BTreeSet<NodeName>>,
        scaled: &BTreeMap<GroupName, u32>,
    ) -> Vec<DesiredNode> {
        let nodes = self.groups.iter().flat_map(|group| {
            let name = GroupName::new(group.name).unwrap();
            let count = scaled.get(&name).copied().unwrap_or(group.count);
            let there: Vec<u32> = existing.get(&name).into_iter().flatten().filter_map(NodeName::index).collect();
            let stays = self.existing && scaled.contains_key(&name);
            let indices =
                if stays { there.into_iter().take(count as usize).collect() } else { (1..=count).collect::<Vec<_>>() };
            indices.into_iter().map(move |index| DesiredNode {
                name: NodeName::of(&name, index).unwrap(),
                group: name.clone(),
                needs: group.needs.iter().map(|need| GroupName::new(*need).unwrap()).collect(),
                provider: group.provider.to_owned(),
                image: group.image.map(str::to_owned),
                packages: group.packages.iter().map(|package| (*package).to_owned()).collect(),
                host_folders: Vec::new(),
                shared_folders: BTreeSet::new(),
                size: Size::default(),
                settings: None,
                tags: Tags::from([("colour".to_owned(), "green".to_owned())]),
                place: GossipConfig::default(),
                machine_hash: format!("{} on {}", group.machine, group.provider),
                parts: muster_engine::compile::MachineParts::default(),
                on_failure: group.on_failure,
                keep: group.keep,
                timeout: group.timeout,
                recipes: muster_engine::compile::RecipeSettings {
                    data: group.data.clone(),
                    port_access: group.port_access.clone(),
                    ..Default::default()
                }
                .into(),
            })
        });
        nodes.collect()
    }

    fn hooks(&self, node: &NodeName, kind: HookKind, members: &Members) -> Result<Vec<Hook>, RenderFault> {
        let Some(by) = self
            .find(node)
            .and_then(|group| group.drained_by)
            .filter(|_| matches!(kind, HookKind::Drain | HookKind::Resume))
        else {
            return Ok(Vec::new());
        };
        let on: Vec<NodeName> =
            members.0.iter().filter(|(_, of)| of.group.as_str() == by).map(|(n, _)| n.clone()).collect();
        Ok(vec![Hook {
            on,
            each: false,
            command: format!("{} {node}", kind.as_str()),
            timeout: Duration::from_secs(20),
        }])
    }

    fn render(&self, node: &NodeName, members: &Members) -> Result<Rendered, RenderFault> {
        let group = self.group(node);
        let mut waiting = BTreeSet::new();
        let mut reported = String::new();
        let mut left_out = BTreeSet::new();
        for (name, member) in members.0.iter() {
            let wanted = match &group.wants {
                Wants::Nothing => false,
                Wants::Everybody => true,
                Wants::Group(wanted) => member.group.as_str() == *wanted,
            };
            match member.addresses.first() {
                _ if !wanted => {}
                Some(address) => write!(reported, " {name}={address}").unwrap(),
                None => drop(waiting.insert(name.clone())),
            }
            if group.follows.contains(&member.group.as_str()) {
                match (member.addresses.first(), &member.facts) {
                    (Some(address), Some(facts)) => write!(reported, " {name}~{address}/{}", facts.cpus).unwrap(),
                    _ => drop(left_out.insert(name.clone())),
                }
            }
        }
        if !waiting.is_empty() {
            return Err(RenderFault::Waiting(waiting));
        }
        let (motd, command) = (group.motd, group.command);
        let service = "muster: {reload: [{name: app, files: [/etc/motd], command: start}]}\n";
        let service = if group.service { service } else { "" };
        let document = format!(
            "#cloud-config\nwrite_files:\n- path: /etc/motd\n  content: \"{motd} {node}:{reported}\"\nruncmd:\n- {command}\n{service}"
        );
        Ok(Rendered {
            document: Document::parse(&document).map_err(RenderFault::Bad)?,
            checks: group.checks.clone(),
            outside: None,
            user_data: None,
            origins: muster_api::Origins::default(),
            left_out,
            follows: !group.follows.is_empty(),
        })
    }
}

pub fn name(node: &str) -> NodeName {
    NodeName::new(node).unwrap()
}
