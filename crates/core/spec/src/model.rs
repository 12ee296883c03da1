//! Defines the typed model of a cluster file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use muster_doc::{Span, Spanned, Tree};
use muster_task::QueueName;
use muster_types::{ByteSize, ClusterName, GroupName, NodeName, Redacted};

/// The provider if the file names none.
pub const DEFAULT_PROVIDER: &str = "local";

/// The longest time that the configuration of a node may take by default.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_mins(30);

/// How long a health check may keep failing by default.
pub const DEFAULT_CHECK_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, PartialEq)]
pub struct ClusterSpec {
    pub name: Spanned<ClusterName>,
    /// In order of preference; empty if the file names none.
    pub providers: Vec<Spanned<String>>,
    /// A mapping; variables of groups override it.
    pub vars: Tree,
    pub healing: HealingSpec,
    /// Settings of providers by provider name, which the provider reads, and sections that other code brings, by key.
    pub blocks: BTreeMap<String, Tree>,
    pub secrets: Vec<SecretSpec>,
    /// In the order of the file.
    pub groups: Vec<GroupSpec>,
    /// Event handlers for every node, as written: event types with a command for each.
    pub on: Option<Tree>,
    pub lifetime: Lifetime,
    /// Whether a plan that undoes somebody else's newer version needs confirmation.
    pub confirm_undo: bool,
    /// `node_names: hosts`: new nodes are named after their hosts.
    pub names_after_hosts: bool,
}

/// When a forgotten cluster is removed automatically.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// Time since the last `up`.
    pub expires: Option<Duration>,
    /// Time since the cluster was last used.
    pub idle: Option<Duration>,
}

/// Where a secret is read from. The file never holds one itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretSpec {
    /// Its name in templates, or `recipe/name` to override a secret that a recipe would generate.
    pub name: Spanned<String>,
    pub source: SecretSource,
    /// Position of the source in the file.
    pub span: Span,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// An environment variable.
    Env(String),
    /// A file, relative to the folder of the file that names it.
    File(String),
    /// The output of a command line.
    Command(String),
}

/// How the controller restores missing nodes. `None` means the controller's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealingSpec {
    /// Missing nodes are not restored.
    pub off: bool,
    /// How long a node must not answer before it is healed, if no other source reports a problem.
    pub quarantine: Option<Duration>,
    /// How long a node must not answer before it is healed, if its peers also report it as failed.
    pub patience: Option<Duration>,
    /// How many nodes may get a new machine within an hour.
    pub replacements_per_hour: Option<u32>,
}

impl ClusterSpec {
    pub fn group(&self, name: &GroupName) -> Option<&GroupSpec> {
        self.groups.iter().find(|group| group.name == *name)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct GroupSpec {
    pub name: GroupName,
    /// Position of the name.
    pub span: Span,
    /// Replaces the group's name in the names of its nodes.
    pub node_prefix: Option<GroupName>,
    /// The numbers of its names that hosts of any group have taken, with `node` or as their own names.
    pub reserved_numbers: BTreeSet<u32>,
    /// In the order in which they are applied.
    pub recipes: Vec<Spanned<RecipeRef>>,
    pub population: Population,
    /// The last entries of `hosts`, which are not part of `population`: replacements for the others.
    pub spares: Vec<HostSpec>,
    /// Position of `count` or `hosts`; that of the group if neither is set.
    pub population_span: Span,
    /// Groups that must be ready before a node of this one is created.
    pub needs: Vec<Spanned<GroupName>>,
    /// In order of preference; if empty, those of the cluster apply.
    pub providers: Vec<Spanned<String>>,
    pub image: Option<String>,
    /// Whether its nodes run an agent; without one, they are configured by user-data only. `None`: the provider's default.
    pub agent: Option<Spanned<bool>>,
    pub size: SizeSpec,
    pub tags: BTreeMap<String, String>,
    /// A mapping, without the cluster's own variables.
    pub vars: Tree,
    /// Mappings with the keys that recipes have too, as written: that of `all`, and its own.
    pub node_settings: Vec<Tree>,
    pub cloud_init: Option<CloudInit>,
    /// As written, since its values may be templates; `read_health` types it once they are rendered.
    pub health: Option<Tree>,
    /// Event handlers, as written.
    pub on: Option<Tree>,
    /// Certificates of named CAs, as written, since their values may be templates.
    pub certificates: Option<Tree>,
    /// Set if its nodes run tasks from the controller's queue.
    pub worker: Option<WorkerSpec>,
    /// Set if the number of nodes follows the queue.
    pub scale: Option<ScaleSpec>,
    /// Ports on which nodes of the group listen.
    pub ports: Vec<u16>,
    /// Ports of the owner's machine that are forwarded to the nodes, in rotation.
    pub publish: Vec<PublishSpec>,
    /// Folders of the owner's machine that are mounted on the nodes.
    pub mounts: Vec<MountSpec>,
    pub on_failure: Spanned<OnFailure>,
    /// `None`: edits are rolled out with the default settings.
    pub rollout: Option<crate::RolloutSpec>,
    /// Whether its machines hold data, so that they are deleted only if the node is named. `None`: as in the recipe.
    pub keep: Option<bool>,
    /// The key as it is written; see [`GroupSpec::is_disposable`].
    pub disposable: bool,
    /// How long the configuration of a node may take. `None`: until it hangs, and [`DEFAULT_TIMEOUT`] at most.
    pub timeout: Option<Duration>,
    pub blocks: BTreeMap<String, Tree>,
    /// Alternative definitions of the group's nodes; values of a variant override those of the group.
    pub variants: Vec<Variant>,
    /// Keys and values that a variant must have to be selected.
    pub filter: Option<Tree>,
}

impl GroupSpec {
    /// Whether its unprotected disks may be deleted while nobody watches. Nodes that come and go with the work hold no data.
    pub fn is_disposable(&self) -> bool {
        self.disposable || self.scale.is_some()
    }

    /// All existing machines, including spares, in the order of the file.
    pub fn hosts(&self) -> impl Iterator<Item = &HostSpec> {
        let first = match &self.population {
            Population::Hosts(hosts) => hosts.as_slice(),
            Population::Count(_) => &[],
        };
        first.iter().chain(&self.spares)
    }

    /// The variants that pass the filter.
    pub fn candidates(&self) -> impl Iterator<Item = &Variant> {
        self.variants.iter().filter(|variant| self.filter.as_ref().is_none_or(|filter| variant.passes(filter)))
    }
}

/// Which tasks the nodes of a group run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerSpec {
    /// Only tasks of these queues; empty: of all.
    pub queues: Vec<QueueName>,
}

/// The queue that a group follows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ScaleBy {
    /// The controller's tasks.
    #[default]
    Queue,
    /// The jobs of the cluster's Slurm.
    Slurm,
}

/// How the controller scales a group for waiting work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScaleSpec {
    pub by: ScaleBy,
    /// Time within which all queued tasks should be finished.
    pub deadline: Option<Duration>,
    /// How long unused nodes are kept.
    pub idle: Option<Duration>,
}

/// A loopback port of the owner's machine and the port of the nodes that it is forwarded to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishSpec {
    pub port: u16,
    pub target: u16,
    /// Whether all users of the owner's machine may use it.
    pub anyone: bool,
    pub span: Span,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountSpec {
    /// As written: relative to the cluster file's folder, or absolute.
    pub source: Spanned<String>,
    /// Mount point on the nodes.
    pub target: Spanned<String>,
    pub writable: bool,
}

/// The number of nodes, or the existing machines.
#[derive(Debug, Clone, PartialEq)]
pub enum Population {
    Count(Count),
    /// Existing machines.
    Hosts(Vec<HostSpec>),
}

impl Population {
    pub fn bounds(&self) -> Count {
        match self {
            Self::Count(count) => *count,
            Self::Hosts(hosts) => {
                let count = u32::try_from(hosts.len()).unwrap_or(u32::MAX);
                Count { min: count, max: count }
            }
        }
    }
}

/// How many nodes a group may have. `up` creates `min` nodes and accepts any number within the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Count {
    pub min: u32,
    pub max: u32,
}

/// An existing machine.
#[derive(Debug, Clone, PartialEq)]
pub struct HostSpec {
    pub span: Span,
    /// A host name or an IP address. Empty if only `mac` is given.
    pub address: String,
    /// The name of its node, if the file gives one.
    pub node: Option<NodeName>,
    /// The name of its node, if that is named after the host; see `ClusterSpec::name_after_hosts`.
    pub label: Option<NodeName>,
    /// Its name in an inventory of Ansible.
    pub inventory_name: Option<String>,
    pub user: Option<String>,
    pub port: Option<u16>,
    /// The file with the private key for the log-in.
    pub key: Option<String>,
    /// Its jump hosts, in the format of `ProxyJump`.
    pub jump: Option<String>,
    pub mac: Option<String>,
    pub bmc: Option<Tree>,
    /// The serial number of the disk for its system.
    pub disk: Option<String>,
    pub loader: Option<String>,
    /// Its provider boots it, and knows it by `mac`.
    pub boots_from_network: bool,
    pub vars: Tree,
    pub capabilities: Vec<String>,
}

impl HostSpec {
    /// Identifies the host: several hosts may have the same address with different ports.
    pub fn place(&self) -> String {
        if let Some(mac) = self.mac.as_ref().filter(|_| self.boots_from_network || self.address.is_empty()) {
            return mac.clone();
        }
        self.port.map_or_else(|| self.address.clone(), |port| format!("{}:{port}", self.address))
    }

    /// What people call it: its name in the inventory, or else its address.
    pub fn name(&self) -> &str {
        self.inventory_name.as_deref().unwrap_or(&self.address)
    }

    /// The IP address; `None` for a host name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.address.parse().ok()
    }
}

/// `hello`, or `slurm/head` for a role of a recipe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecipeRef {
    pub name: String,
    pub role: Option<String>,
}

impl RecipeRef {
    pub fn is(&self, recipe: &str, role: &str) -> bool {
        self.name == recipe && self.role.as_deref() == Some(role)
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct SizeSpec {
    /// A provider's machine type, or the text itself if only memory is given, as in `size: 64M`.
    pub name: Option<String>,
    pub memory: Option<ByteSize>,
    pub cpus: Option<f64>,
}

impl SizeSpec {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum CloudInit {
    /// A scalar that holds YAML.
    Text(Tree),
    Mapping(Tree),
    /// A file next to the cluster file.
    Path(Spanned<String>),
}

/// Conditions for a node to be ready.
#[derive(Debug, Clone, PartialEq)]
pub struct HealthSpec {
    pub agent: bool,
    pub ping: bool,
    pub ports: Vec<u16>,
    pub urls: Vec<String>,
    /// A command with one element is a shell command line.
    pub commands: Vec<Vec<String>>,
    pub databases: Vec<MysqlDatabase>,
    /// Checks that run on the owner's machine; all others run on the node.
    pub outside: Option<OutsideSpec>,
    /// How long each check may keep failing.
    pub timeout: Duration,
    /// How long each check must pass without interruption before the node is ready.
    pub stable: Duration,
}

impl Default for HealthSpec {
    fn default() -> Self {
        Self {
            agent: true,
            ping: false,
            ports: Vec::new(),
            urls: Vec::new(),
            commands: Vec::new(),
            databases: Vec::new(),
            outside: None,
            timeout: DEFAULT_CHECK_TIMEOUT,
            stable: Duration::ZERO,
        }
    }
}

/// Checks that the owner's machine runs against a node's first address.
#[derive(Debug, Clone, PartialEq)]
pub struct OutsideSpec {
    pub ping: bool,
    pub ports: Vec<u16>,
    pub urls: Vec<String>,
    pub databases: Vec<MysqlDatabase>,
    /// How long they may keep failing after the first failure.
    pub timeout: Duration,
    /// How long all of them must pass without interruption.
    pub stable: Duration,
}

/// A database login that must succeed.
#[derive(Debug, Clone, PartialEq)]
pub struct MysqlDatabase {
    pub span: Span,
    pub name: String,
    pub user: String,
    pub password: Redacted<String>,
}

/// What happens to a node whose configuration or check failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// It stays as it is, for inspection.
    #[default]
    Keep,
    /// The configuration is retried so many times.
    Retry(u32),
    /// The machine is replaced.
    Replace,
    /// The whole run is rolled back.
    Rollback,
}

/// One of several alternative definitions of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Variant {
    pub span: Span,
    pub provider: Option<Spanned<String>>,
    pub image: Option<String>,
    pub size: SizeSpec,
    pub tags: BTreeMap<String, String>,
    pub cloud_init: Option<CloudInit>,
    pub health: Option<Tree>,
    pub blocks: BTreeMap<String, Tree>,
    /// As written, for filters.
    pub tree: Tree,
}

impl Variant {
    /// Whether the variant, or the block of its provider, has every key of the filter with the same value.
    pub fn passes(&self, filter: &Tree) -> bool {
        let holds = |key: &str, value: &Tree| {
            let own = self.tree.get(key).into_iter();
            let nested = self.blocks.values().filter_map(|block| block.get(key));
            own.chain(nested).any(|found| found.same(value))
        };
        filter.as_map().unwrap_or_default().iter().all(|(key, value)| holds(&key.text, value))
    }
}
