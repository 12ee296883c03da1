//! Defines the results of a compiled cluster file: desired nodes, members, and the configuration of each node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{GossipConfig, MysqlLogin, NodeFacts};
use muster_cloudinit::Document;
use muster_doc::{Diagnostic, Tree};
use muster_provider::{HostFolder, ImageBuilder, Size, Tags};
use muster_provider::{ImageContent, SetupScript};
use muster_recipe::{AccessSpec, SupportedSystems};
use muster_spec::OnFailure;
use muster_types::{DataKind, GroupName, NodeName};

use crate::NodeValues;
use crate::desired::machine_hash::MachineParts;

/// A cluster file as it was read.
#[derive(Debug, Clone)]
pub struct Source {
    /// As the user gave it, for messages.
    pub path: String,
    pub text: Vec<u8>,
    /// The folder to which paths of files and recipes are relative.
    pub folder: PathBuf,
}

/// A node that should exist.
#[derive(Debug, Clone, PartialEq)]
pub struct DesiredNode {
    pub name: NodeName,
    pub group: GroupName,
    /// Groups that must be ready first.
    pub needs: Vec<GroupName>,
    pub provider: String,
    pub image: Option<String>,
    /// Packages of its configuration. They are included in the image if the provider builds images.
    pub packages: BTreeSet<String>,
    pub shared_folders: BTreeSet<PathBuf>,
    /// Folders of the owner's machine.
    pub host_folders: Vec<HostFolder>,
    pub size: Size,
    /// The group's settings for this provider.
    pub settings: Option<Tree>,
    pub tags: Tags,
    /// Its gossip settings.
    pub place: GossipConfig,
    /// SHA-256 over the machine's definition, without the node's configuration.
    pub machine_hash: String,
    /// The machine's definition without its size.
    pub parts: MachineParts,
    pub on_failure: OnFailure,
    /// Its machine holds data: it is replaced or removed only if the node is named.
    pub keep: bool,
    /// How long the configuration may take, if the file sets a limit.
    pub timeout: Option<Duration>,
    pub recipes: Arc<RecipeSettings>,
}

impl DesiredNode {
    /// What its image contains if this builder makes it.
    pub fn image_content(&self, builder: &dyn ImageBuilder) -> ImageContent {
        let scripts = self.recipes.setup.iter().filter(|_| builder.runs_setup_scripts());
        ImageContent { packages: self.packages.clone(), scripts: scripts.cloned().collect() }
    }
}

/// What the recipes and volumes of a group ask of the owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent of each other")]
pub struct RecipeSettings {
    /// The scripts for its image; known after the trial rendering.
    pub setup: BTreeSet<SetupScript>,
    /// Whether its nodes are changed and stopped one after the other.
    pub one_at_a_time: bool,
    /// In the order in which they run after the health checks of a node.
    pub tasks: Vec<OwnerTask>,
    /// Whether a recipe has a check, or marks variables or changes.
    pub has_rules: bool,
    /// The names of its recipes that have a `survey`.
    pub surveys: BTreeSet<String>,
    /// Whether a template, or the check of a file for cron, may ask for the system of a node.
    pub uses_facts: bool,
    pub has_join_hook: bool,
    pub has_cluster_health: bool,
    /// Paths of the files that commands are meant to change.
    pub changed_by_commands: BTreeSet<String>,
    /// The volumes that nodes of the group store.
    pub volumes: Vec<muster_volume::Definition>,
    /// In the order of the hooks of the kind `FindData`.
    pub data: Vec<DeclaredData>,
    /// Known after the trial rendering.
    pub backups: Coverage,
    /// Whether the group itself has `keep: false`, which alone ends the protection of existing machines.
    pub lifts_protection: bool,
    /// Whether a run that nobody watches may delete the disk of a failed machine.
    pub is_disposable: bool,
    /// The ports on which its nodes listen.
    pub ports: BTreeSet<u16>,
    /// Known after the trial rendering.
    pub port_access: PortAccess,
    pub access: Vec<AccessSpec>,
    /// The part of [`Rendered::origins`] that is the same for all its nodes.
    pub origins: muster_api::Origins,
    /// By the names of those of its recipes that list systems.
    pub systems: BTreeMap<String, SupportedSystems>,
}

/// Who may reach the ports of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortAccess {
    /// The ports without a safe login, and those that `admit` names. The filter covers them unless they admit everybody.
    pub unsafe_ports: BTreeSet<u16>,
    /// The ports that may answer any machine.
    pub for_everybody: BTreeSet<u16>,
    /// What a machine with a forged address gets, by port.
    pub forgeable: BTreeMap<u16, String>,
    /// The access that a new machine gives although the file seems to limit it.
    pub openings: BTreeSet<String>,
}

/// Which lasting data of a group is backed up, by key. Its volumes have the keys `volume/NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Each with whether one member restores it for all.
    pub covered: BTreeMap<String, bool>,
    /// Each with the reason, which is empty if the file has no backups.
    pub uncovered: BTreeMap<String, String>,
    /// The full names of the secrets that are stored with that data.
    pub secrets: BTreeSet<String>,
    /// Whether its machines are on the owner's computer, so that nobody expects backups of them.
    pub is_local: bool,
}

impl Coverage {
    pub const VOLUME: &str = "volume/";
}

impl DesiredNode {
    /// The keys of the data and volumes that it backs up.
    pub fn backed_up(&self) -> impl Iterator<Item = &String> {
        let is_own = |name: &str| self.recipes.volumes.iter().any(|it| it.name == name && it.node == self.name);
        self.recipes.backups.covered.keys().filter(move |key| key.strip_prefix(Coverage::VOLUME).is_none_or(is_own))
    }
}

/// An entry of `data` of a recipe or a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredData {
    /// `RECIPE/NAME` or `group/NAME`.
    pub key: String,
    pub kind: DataKind,
    /// The paths of the files of its role, by which a node that has that role already is recognised.
    pub files: Vec<String>,
}

impl DeclaredData {
    /// Takes the place of the recipe in the keys of a group's own data.
    pub const GROUP: &str = "group";

    /// Such an entry says that what is in its place belongs to the group, so nothing there is foreign.
    pub fn is_of_group(&self) -> bool {
        self.key.split('/').next() == Some(Self::GROUP)
    }
}

/// A script on a node that the owner runs, and whose result it records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerTask {
    /// Its key in `NodeValues`.
    pub key: String,
    pub path: String,
    /// Whether it runs on only one node of the cluster; otherwise its output is a published value.
    pub once: bool,
    /// Why reverting it could lose data.
    pub irreversible: Option<String>,
    pub timeout: Duration,
}

/// A command that runs before or after a change of members, rendered for one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hook {
    /// The nodes that can run it; the first one that answers does. The node itself, unless the recipe names a role.
    pub on: Vec<NodeName>,
    /// Whether all of them that answer run it instead.
    pub each: bool,
    /// A shell command. Its last lines of output should explain why it has not finished.
    pub command: String,
    pub timeout: Duration,
}

/// The known nodes of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members(pub MemberMap);

/// A copy-on-write map: copying it, and comparing unchanged copies, is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberMap(Arc<BTreeMap<NodeName, Member>>);

impl MemberMap {
    pub(crate) fn is_copy_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Deref for MemberMap {
    type Target = BTreeMap<NodeName, Member>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for MemberMap {
    fn deref_mut(&mut self) -> &mut Self::Target {
        Arc::make_mut(&mut self.0)
    }
}

impl FromIterator<(NodeName, Member)> for MemberMap {
    fn from_iter<I: IntoIterator<Item = (NodeName, Member)>>(members: I) -> Self {
        Self(Arc::new(members.into_iter().collect()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub group: GroupName,
    /// Peers use the first one. Empty if not known yet.
    pub addresses: Vec<IpAddr>,
    /// Facts that the node has reported when it joined.
    pub facts: Option<NodeFacts>,
    pub values: NodeValues,
}

/// The configuration of one node. It may contain secrets, so `Debug` shows only a part of it.
#[derive(Clone, PartialEq)]
pub struct Rendered {
    pub document: Document,
    pub checks: Vec<muster_api::Check>,
    /// Checks that run on the owner's machine.
    pub outside: Option<ExternalChecks>,
    /// The user-data of the node without an agent, if that is not the document.
    pub user_data: Option<String>,
    /// Nodes that were left out of `members` because they have not joined yet. The node is rendered again when they have.
    pub left_out: BTreeSet<NodeName>,
    /// Whether templates use `members`, so that a change of members may change the document.
    pub follows: bool,
    /// What its recipes contribute to the document.
    pub origins: muster_api::Origins,
}

/// Checks that the owner's machine runs against a node's first address, in sequence; all must pass in one round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalChecks {
    pub ping: bool,
    /// TCP connections.
    pub ports: Vec<u16>,
    /// Requested with HEAD; redirects are followed, and any 2xx status passes.
    pub urls: Vec<String>,
    pub databases: Vec<MysqlLogin>,
    /// How long they may keep failing after the first failure.
    pub timeout: Duration,
    /// How long all of them must pass without interruption.
    pub stable: Duration,
}

impl fmt::Debug for Rendered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rendered")
            .field("document", &self.document)
            .field("left_out", &self.left_out)
            .field("follows", &self.follows)
            .finish_non_exhaustive()
    }
}

/// Why the configuration of a node cannot be rendered.
#[derive(Debug, Clone)]
pub enum RenderFault {
    /// Its templates use addresses of nodes that have none yet, or facts of nodes that have not joined.
    Waiting(BTreeSet<NodeName>),
    Bad(Vec<Diagnostic>),
}
