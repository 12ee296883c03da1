//! The typed model of Occopus' files: an infrastructure, and the definitions of its nodes.

use std::collections::HashSet;
use std::iter;
use std::time::Duration;

use muster_doc::{Key, Node, Span, Spanned, Tree};

use crate::index::{Index, reach};

/// How long a health check may keep failing, starting with the first failure, unless the file sets another value.
pub const HEALTH_TIMEOUT: Duration = Duration::from_mins(10);

/// An infrastructure description.
#[derive(Debug, Clone, PartialEq)]
pub struct Infrastructure {
    pub span: Span,
    pub name: Spanned<String>,
    /// `user_id`: copied to records and available in templates.
    pub user: Option<Tree>,
    /// A mapping.
    pub variables: Tree,
    /// In the order of the file.
    pub nodes: Vec<NodeEntry>,
    pub edges: Vec<Edge>,
    pub(crate) index: Index,
}

impl Infrastructure {
    pub fn node(&self, name: &str) -> Option<&NodeEntry> {
        self.index.node(name).map(|at| &self.nodes[at])
    }

    /// The infrastructure's variables, recursively merged with those of the node.
    pub fn variables_of(&self, node: &NodeEntry) -> Tree {
        self.variables.merged(&node.variables)
    }

    /// The edges to the nodes that a node depends on, in the order of the file.
    pub fn needs(&self, node: usize) -> impl Iterator<Item = &Edge> {
        self.index.needs[node].iter().map(|at| &self.edges[*at])
    }

    /// The edges from the nodes that depend on a node, in the order of the file.
    fn needed_by(&self, node: usize) -> impl Iterator<Item = &Edge> {
        self.index.needed_by[node].iter().map(|at| &self.edges[*at])
    }

    /// The other nodes that may exist when a node is created, and the node itself for its other instances: its dependencies
    /// first, then nodes that do not depend on it, each in the order of the file. Usually only the first ones are needed, so
    /// the others are determined when they are requested.
    pub fn before(&self, node: usize) -> impl Iterator<Item = &NodeEntry> {
        let needed = reach(node, |at| self.needs(at).map(|edge| edge.dependee).collect());
        let first = needed.clone().into_iter();
        let others = iter::once_with(move || {
            let waiting = reach(node, |at| self.needed_by(at).map(|edge| edge.dependent).collect());
            (0..self.nodes.len()).filter(move |at| !needed.contains(at) && !waiting.contains(at))
        });
        first.chain(others.flatten()).map(|at| &self.nodes[at])
    }

    /// The attributes that a node receives from others and passes to them. A later edge between the same nodes replaces an
    /// earlier one.
    pub fn mappings_of(&self, node: usize) -> NodeMappings<'_> {
        NodeMappings {
            inbound: self.last_mappings(&self.index.needs[node], |edge| edge.dependee),
            outbound: self.last_mappings(&self.index.needed_by[node], |edge| edge.dependent),
        }
    }

    /// The mappings of the last of these edges to each other node.
    fn last_mappings(&self, edges: &[usize], other: impl Fn(&Edge) -> usize) -> Vec<Neighbour<'_>> {
        let mut seen = HashSet::new();
        let last = edges.iter().rev().map(|at| &self.edges[*at]).filter(|edge| seen.insert(other(edge)));
        let mut found = Vec::new();
        for edge in last {
            found.push(Neighbour { node: &self.nodes[other(edge)].name.value, mappings: &edge.mappings });
        }
        found.reverse();
        found
    }
}

/// The attribute mappings of one node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeMappings<'i> {
    pub inbound: Vec<Neighbour<'i>>,
    pub outbound: Vec<Neighbour<'i>>,
}

/// The node at the other end of an edge, and the edge's mappings.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Neighbour<'i> {
    pub node: &'i str,
    pub mappings: &'i [Mapping],
}

/// Nodes of one kind.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeEntry {
    pub span: Span,
    pub name: Spanned<String>,
    /// `type`: the name of its node definition.
    pub definition: Spanned<String>,
    pub scaling: Scaling,
    /// Keys and values that the resource section of an implementation must have.
    pub filter: Option<Tree>,
    /// A mapping, without the infrastructure's own variables.
    pub variables: Tree,
    /// The original entry, available in templates.
    pub tree: Tree,
}

/// The number of instances that a node may have; initially `min` are created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scaling {
    pub min: u32,
    pub max: u32,
}

/// `dependent` is created once `dependee` is ready; both are indexes in the infrastructure's list of nodes.
#[derive(Debug, Clone, PartialEq)]
pub struct Edge {
    pub span: Span,
    pub dependent: usize,
    pub dependee: usize,
    pub mappings: Vec<Mapping>,
    /// Further keys, which have no effect.
    pub further: Vec<(Key, Tree)>,
}

/// An attribute of the dependee that is copied to the dependent. Only Chef supports attributes.
#[derive(Debug, Clone, PartialEq)]
pub struct Mapping {
    pub source: String,
    pub destination: String,
    /// Whether the source must exist before its node counts as healthy.
    pub synch: bool,
    pub further: Vec<(Key, Tree)>,
}

/// Node definitions, in the order of the file.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Definitions(pub Vec<Definition>);

impl Definitions {
    pub fn get(&self, name: &str) -> Option<&Definition> {
        self.0.iter().find(|definition| definition.name.value == name)
    }
}

/// `node_def:NAME`.
#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    pub name: Spanned<String>,
    /// In the order of the file; the first one that matches a node's filter and has a provider is used.
    pub implementations: Vec<Implementation>,
}

impl Definition {
    /// The implementations whose resource section has every key of the filter with the same value.
    pub fn candidates<'d>(&'d self, filter: Option<&'d Tree>) -> impl Iterator<Item = &'d Implementation> {
        self.implementations.iter().filter(move |implementation| {
            let entries = filter.and_then(Tree::as_map).unwrap_or_default();
            entries
                .iter()
                .all(|(key, value)| implementation.resource.tree.get(&key.text).is_some_and(|found| found.same(value)))
        })
    }
}

/// One way to create a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Implementation {
    pub span: Span,
    pub resource: Resource,
    pub contextualisation: Contextualisation,
    pub config_management: ConfigManagement,
    pub health: HealthCheck,
    /// The original entry; its sections are available in templates.
    pub tree: Tree,
}

/// The source of a machine.
#[derive(Debug, Clone, PartialEq)]
pub struct Resource {
    pub plugin: Plugin,
    /// The position of the plug-in's name.
    pub span: Span,
    /// The whole section.
    pub tree: Tree,
}

/// Occopus' resource plug-ins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Plugin {
    Ec2,
    Nova,
    AzureVm,
    AzureAci,
    Docker,
    CloudSigma,
    CloudBroker,
}

impl Plugin {
    pub const ALL: [Self; 7] =
        [Self::Ec2, Self::Nova, Self::AzureVm, Self::AzureAci, Self::Docker, Self::CloudSigma, Self::CloudBroker];

    /// The name of the provider that replaces it.
    pub fn provider(self) -> &'static str {
        if self == Self::Nova { "openstack" } else { self.name() }
    }

    /// The value of `type:`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ec2 => "ec2",
            Self::Nova => "nova",
            Self::AzureVm => "azure_vm",
            Self::AzureAci => "azure_aci",
            Self::Docker => "docker",
            Self::CloudSigma => "cloudsigma",
            Self::CloudBroker => "cloudbroker",
        }
    }
}

/// The data that a machine receives when it starts.
#[derive(Debug, Clone, PartialEq)]
pub enum Contextualisation {
    CloudInit {
        /// A mapping, or a scalar with a text.
        template: Tree,
        attributes: Option<Tree>,
    },
    Docker {
        env: Tree,
        command: Option<Tree>,
        variables: Option<Tree>,
    },
    /// Only attributes; also if there is no section.
    Basic {
        attributes: Option<Tree>,
    },
}

/// The tool that installs software on a machine, besides its contextualisation.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfigManagement {
    None,
    Chef { tree: Tree },
    PuppetSolo { tree: Tree },
}

impl ConfigManagement {
    /// The whole section.
    pub fn tree(&self) -> Option<&Tree> {
        match self {
            Self::None => None,
            Self::Chef { tree } | Self::PuppetSolo { tree } => Some(tree),
        }
    }
}

/// The conditions for a node to be ready. All of them are checked from outside of the node.
#[derive(Debug, Clone, PartialEq)]
pub struct HealthCheck {
    /// The position of the section.
    pub span: Option<Span>,
    pub ping: bool,
    pub ports: Vec<u16>,
    /// Scalars that may be templates; requested by HEAD.
    pub urls: Vec<Tree>,
    /// Mappings of `name`, `user` and `pass`, which may be templates.
    pub databases: Vec<Tree>,
    pub timeout: Duration,
}

impl Default for HealthCheck {
    fn default() -> Self {
        Self {
            span: None,
            ping: true,
            ports: Vec::new(),
            urls: Vec::new(),
            databases: Vec::new(),
            timeout: HEALTH_TIMEOUT,
        }
    }
}

/// An empty mapping.
pub(crate) fn nothing(span: Span) -> Tree {
    Tree { node: Node::Map(Vec::new()), span }
}
