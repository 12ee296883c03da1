//! Compiles a cluster file into the desired state: nodes, and for each its cloud-config and health checks.
//!
//! All mistakes are found here, before anything is created, by rendering templates once with placeholder addresses. `render`
//! renders the final configuration when the addresses of other nodes are known. The crate has no I/O: it gets all
//! files through [`files::Files`].

mod assemble;
mod context;
mod cycles;
mod desired;
pub mod files;
mod from_recipe;
mod front_end;
mod functions;
mod group;
mod handlers;
mod hosts;
mod kept_defaults;
mod load;
mod merge;
pub mod migrations;
pub mod redact;
mod render;
mod secrets;
pub mod sections;
mod types;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_doc::template::Templates;
use muster_doc::{Diagnostic, SourceMap, Span, Tree};
use muster_pki::{SecretShape, Secrets};
use muster_provider::Factory;
use muster_spec::ClusterSpec;
use muster_store::Reading;
use muster_types::{ClusterName, GroupName, NodeName};

use load::layers::Folders;

pub use assemble::{SECTIONS, cluster_name, compile, compile_retaining};
pub use context::{ClusterView, NodeValue};
pub use desired::ids::{cluster_id, node_id};
pub use desired::machine_hash::MachineParts;
pub use front_end::{ClusterBuilder, NodeRenderer, NodeRequest};
pub use hosts::{ListedHost, NameConflict};
pub use kept_defaults::FIXED_ADDRESS;
pub use kept_defaults::{KeptDefaults, describe_kept, kept_in_document};
pub use load::catalog::{Listed, find_recipe, recipes};
pub use load::sources_hash;
pub use merge::merge as merge_cloud_configs;
pub use migrations::edition::FormerDefaults;
pub use migrations::stored_file::stored_tables;
pub use muster_recipe::HookKind;
pub use render::NodeConfig;
pub use render::addresses::OtherAddresses;
pub use render::backups::BackupTarget;
pub use render::survey::{Survey, SurveyedNode};
pub use types::{
    Coverage, DeclaredData, DesiredNode, ExternalChecks, Hook, Member, MemberMap, Members, OwnerTask, PortAccess,
    RecipeSettings, RenderFault, Rendered, Source,
};
pub use values::NodeValues;
pub use values::Surveyed;

/// The name of a machine's node without its number. That is its group, unless the file has renamed the group.
pub const GROUP_TAG: &str = "muster.group";

/// What a rollback keeps as it is, whatever the earlier file says. Versions store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Retained {
    /// Ranges for the `count` of groups.
    pub counts: BTreeMap<GroupName, RangeInclusive<u32>>,
    /// The ports of sshd, by the addresses of hosts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<String, Option<u16>>,
}

#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Overrides the provider in the file.
    pub provider: Option<&'a str>,
    /// Overrides the image in the file, for all groups.
    pub image: Option<&'a str>,
    /// Overrides the cluster's name in the file.
    pub name: Option<&'a ClusterName>,
    /// Overrides `agent` in the file: whether nodes run an agent.
    pub agent: Option<bool>,
    /// Profiles of the file that are applied, in this order.
    pub profiles: &'a [String],
    pub factories: &'a [Arc<dyn Factory>],
    pub files: &'a Arc<dyn files::Files>,
}

/// An invalid file, with all its errors and warnings.
#[derive(Debug)]
pub struct Rejected {
    pub sources: SourceMap,
    pub diagnostics: Vec<Diagnostic>,
}

/// A valid file, ready to be executed.
#[derive(Debug)]
pub struct Compiled {
    pub spec: ClusterSpec,
    pub sources: SourceMap,
    pub warnings: Vec<Diagnostic>,
    /// The path of the file, as the user gave it.
    pub path: String,
    /// Other files that were read for it, with the content that they had then.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    /// The files and trees that its documents name by hash, as they were then.
    pub copies: BTreeMap<PathBuf, files::Scan>,
    /// Whether `rollback` applies it.
    pub is_rollback: bool,
    /// Whether it is the target of a rollback, and its own run has succeeded.
    pub has_worked: bool,
    /// The number of the stored version that it was read from; `None` for the files of a user.
    pub version: Option<u64>,
    pub retained: Retained,
    /// Whether a file with a secret is private unless it has a mode. A stored version keeps the value that it has run with.
    pub has_private_files: bool,
    /// The values that the cluster keeps in place of the defaults, without those that this file has ended.
    pub kept_defaults: KeptDefaults,
    /// For nodes and backups that have not recorded their kept defaults.
    pub former_defaults: FormerDefaults,
    /// The hosts of its inventories, as files that go with copies of `files`.
    pub host_lists: BTreeMap<PathBuf, String>,
    /// Its inventories of Ansible: each as it is written, and with its original place.
    pub inventories: Vec<(String, PathBuf)>,
    /// The profiles that `up` must be given once it has had them.
    pub kept_profiles: Vec<String>,
    /// SHA-256 of its settings, hosts, recipes and files, as they were read. It does not depend on their folder.
    pub content_hash: String,
    /// `None` for a file of another program.
    source: Option<Source>,
    templates: Arc<Templates>,
    groups: BTreeMap<GroupName, group::Group>,
    last_view: context::LastView,
    rendered_copies: render::copies::RenderedCopies,
    /// Secrets that recipes of the file declare, as `recipe/name`.
    wanted_secrets: BTreeMap<String, SecretShape>,
    secrets: Secrets,
    stretched_passwords: render::backups::StretchedPasswords,
    /// Set once the cluster is open.
    derived: Option<render::derived::DerivedSecrets>,
    /// The options with which it was read.
    pub reading: Reading,
    /// The `first_nodes` that the cluster has recorded.
    former_first_nodes: BTreeMap<GroupName, NodeName>,
    folders: Folders,
    /// Nodes that get the configuration of an earlier file instead.
    pub earlier: BTreeMap<NodeName, Rendered>,
    /// The items that have left in runs without `prune`, by the nodes that have missed those runs.
    pub left_earlier: BTreeMap<NodeName, BTreeSet<String>>,
    /// The checks that this run leaves out, since they need a server that is off.
    pub excused: BTreeMap<NodeName, Vec<muster_api::CheckKind>>,
    /// Renders the nodes, if the file is one of another program.
    renderer: Option<Arc<dyn NodeRenderer>>,
}

/// The settings that every document has unless its file says otherwise.
pub fn document_defaults(span: Span) -> Tree {
    Tree::map([("muster", Tree::map([("prune", Tree::plain("true", span))], span))], span)
}

impl Compiled {
    /// Has the content of `copies`.
    pub fn content_source(&self) -> Arc<dyn files::Files> {
        self.folders.shared_files()
    }

    /// The folders at which the paths in included files start, with symbolic links resolved.
    pub fn folders_of_includes(&self) -> BTreeSet<&Path> {
        self.folders.included().collect()
    }
}
