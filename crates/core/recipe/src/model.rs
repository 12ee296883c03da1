//! Defines the typed model of a recipe.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use muster_doc::{Span, Spanned, Tree};
use muster_types::DataKind;

use crate::copy_source::CopySource;
use crate::schema::Var;
use crate::systems::Systems;

/// A recipe: its roles, and the settings that they share.
#[derive(Debug, Clone)]
pub struct Recipe {
    pub name: String,
    pub description: String,
    /// Settings that all roles share; if there are no roles, these are all settings.
    pub common: Role,
    pub roles: BTreeMap<String, Role>,
    pub systems: Systems,
    /// What `muster recipe test` does; that command reads it.
    pub test: Option<Tree>,
}

#[derive(Debug, Clone, Default)]
pub struct Role {
    pub description: String,
    pub vars: BTreeMap<String, Var>,
    /// The entries of `let`, in their order; each may be a template that uses the earlier ones.
    pub named_values: Vec<(String, Tree)>,
    pub features: Vec<Feature>,
    pub secrets: BTreeMap<String, SecretSpec>,
    /// Names of packages; a tree, since they may be templates.
    pub packages: Option<Tree>,
    /// Accounts, as a mapping, a list or a template.
    pub users: Option<Tree>,
    pub ports: Vec<u16>,
    /// Those of `ports` and `port_vars` that only the cluster's nodes need.
    pub internal_ports: Vec<u16>,
    pub internal_port_vars: Vec<String>,
    /// The variables that hold further ports.
    pub port_vars: Vec<String>,
    /// A list of `{port, what}` whose values may be templates: what other machines can use without a login.
    pub without_login: Option<Tree>,
    /// The same for the ports that take passwords or tokens without TLS.
    pub without_tls: Option<Tree>,
    /// A list of `{port, from}` whose values may be templates: who may reach such ports besides the cluster.
    pub admit: Option<Tree>,
    /// The ports that it closes to other machines; a tree, since they may be templates.
    pub closes: Option<Tree>,
    /// A template that says which access a new machine gives although the file seems to limit it.
    pub opens_access: Option<Tree>,
    /// The units that its packages and commands start; a tree, since they may be templates.
    pub starts: Option<Tree>,
    pub access: Option<AccessSpec>,
    pub health: Option<Tree>,
    /// Event handlers: event types with a command for each, whose values may be templates.
    pub on: Option<Tree>,
    /// Certificates of named CAs, as for a group.
    pub certificates: Option<Tree>,
    pub cloud_init: Option<Tree>,
    pub files: Vec<RecipeFile>,
    pub shared_folders: Vec<SharedFolder>,
    /// A list of `{name, files, command}` whose values may be templates.
    pub reload: Option<Tree>,
    pub steps: Vec<Step>,
    pub hooks: BTreeMap<HookKind, HookSpec>,
    /// Whether the nodes of a group are changed and stopped one after the other.
    pub one_at_a_time: Option<bool>,
    pub changes: ChangeSpec,
    /// Whether generated cluster files have no group for this role.
    pub optional: bool,
    /// Whether its machines hold data, so that they are deleted only if the node is named.
    pub keep: Option<bool>,
    pub data: BTreeMap<String, DataSpec>,
    /// Roles whose groups must be ready before a node of this one is created.
    pub needs: Vec<Spanned<String>>,
}

/// What a role says about changes of its nodes.
#[derive(Debug, Clone, Default)]
pub struct ChangeSpec {
    pub check: Option<CheckSpec>,
    pub together: Option<Together>,
    /// Whether all nodes get their files before any of them reloads.
    pub files_first: Option<bool>,
}

/// A read-only script that can refuse a change, or name its risks.
#[derive(Debug, Clone)]
pub struct CheckSpec {
    pub script: String,
    pub timeout: Duration,
}

/// The changes that must reach all nodes of a recipe at once.
#[derive(Debug, Clone)]
pub enum Together {
    Always,
    /// The changes of these variables and files.
    For(Vec<Spanned<String>>),
}

/// Settings that one condition switches on and off.
#[derive(Debug, Clone)]
pub struct Feature {
    /// The name of a variable or of a named value, or an expression.
    pub when: Spanned<String>,
    /// Its files and steps are not here, but among those of its role, each with this condition.
    pub content: Role,
}

impl Role {
    /// The role itself and the content of its features, each with its condition.
    pub fn sections(&self) -> impl Iterator<Item = (Option<&Spanned<String>>, &Self)> {
        let features = self.features.iter().map(|feature| (Some(&feature.when), &feature.content));
        std::iter::once((None, self)).chain(features)
    }

    /// The conditions of its features, files, steps and shared folders.
    pub fn conditions(&self) -> impl Iterator<Item = &Spanned<String>> {
        let features = self.features.iter().map(|feature| &feature.when);
        let files = self
            .files
            .iter()
            .filter_map(|file| file.when.as_ref())
            .chain(self.steps.iter().filter_map(|step| step.when.as_ref()));
        let own_files = files.filter(|when| self.features.iter().all(|feature| feature.when.span != when.span));
        features.chain(own_files).chain(self.shared_folders.iter().filter_map(|folder| folder.when.as_ref()))
    }

    /// Those of them that select ports or shared folders, which are needed before any node exists.
    pub fn early_conditions(&self) -> impl Iterator<Item = &Spanned<String>> {
        let features = self.features.iter().filter(|feature| feature.content.describes_machines());
        features
            .map(|feature| &feature.when)
            .chain(self.shared_folders.iter().filter_map(|folder| folder.when.as_ref()))
    }

    fn describes_machines(&self) -> bool {
        let keys =
            [&self.without_login, &self.without_tls, &self.admit, &self.closes, &self.opens_access, &self.starts];
        !self.ports.is_empty() || !self.port_vars.is_empty() || keys.iter().any(|key| key.is_some())
    }
}

/// Settings that can lock the owner out of a node, and that are therefore tried first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessSpec {
    /// The path of the program on the node that takes `check`, `try` and `confirm`.
    pub program: String,
    /// The files with these settings.
    pub files: Vec<String>,
}

/// Data that a recipe creates, changes or deletes on its nodes.
#[derive(Debug, Clone)]
pub struct DataSpec {
    pub kind: DataKind,
    /// Prints a line for each thing that exists; a scalar that may be a template.
    pub script: Tree,
    /// A mapping with `paths` to observe, and perhaps the `units` and `services` that use them. All may be templates.
    pub observed: Option<Tree>,
    /// A mapping with `save`, `copy` and the other keys for backups, which may be templates. `None` for disposable data.
    pub backup: Option<Tree>,
}

/// A secret that is generated once for each cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretSpec {
    pub span: Span,
    /// Number of random bytes.
    pub bytes: usize,
    pub form: SecretForm,
    pub help: String,
    /// The variable without which clusters do not have it.
    pub when: Option<Spanned<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretForm {
    Base64,
    Hex,
    /// Letters and digits.
    Text,
    /// A private key in the format of OpenSSH.
    SshKey,
    /// The key and the certificate of a certificate authority.
    Authority,
}

impl SecretForm {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Base64 => "base64",
            Self::Hex => "hex",
            Self::Text => "text",
            Self::SshKey => "ssh-key",
            Self::Authority => "ca",
        }
    }
}

/// A file or a tree that is written to each node.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent of each other")]
pub struct RecipeFile {
    pub path: Spanned<String>,
    pub content: FileContent,
    /// For a `source` or `template` with expressions, what each name would give. `content` is then the template of that name.
    pub choices: Option<BTreeMap<String, Vec<RecipeFile>>>,
    /// Whether it is written after packages and accounts, whoever owns it.
    pub is_deferred: bool,
    /// A list or mapping for whose items it is repeated; it may be a template.
    pub each: Option<Tree>,
    pub mode: Option<String>,
    /// Whether it is a script or program of a tree, and so is executable without a `mode`.
    pub is_program: bool,
    /// Whether a content that looks like a mistake is meant.
    pub is_verbatim: bool,
    /// Whether it is written only if it is missing.
    pub is_once: bool,
    pub owner: Option<Tree>,
    /// A shell command that must accept the file; a scalar that may be a template.
    pub validate: Option<Tree>,
    /// Whether commands are meant to change it, so that this needs no warning.
    pub changed_by_commands: bool,
    /// Whether it stays on a node on which its recipe holds data. `None`: only if it is private.
    pub needed_by_data: Option<bool>,
    /// The condition that switches it on.
    pub when: Option<Spanned<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileContent {
    /// A scalar whose span points into the template's own source.
    Template(Tree),
    /// It is copied unchanged.
    Bytes(Spanned<Vec<u8>>),
    /// The same for content that the document names by its hash.
    Copy(CopySource),
}

/// A folder that is shared by all nodes that have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedFolder {
    pub path: PathBuf,
    pub span: Span,
    /// The variable that switches it on.
    pub when: Option<Spanned<String>>,
}

/// An entry of a recipe that becomes a step or a script on the nodes.
#[derive(Debug, Clone)]
pub struct Step {
    pub kind: StepKind,
    /// Its key in the recipe: a name or a path.
    pub name: Spanned<String>,
    /// Shell commands, which may be a template. Typed steps have `settings` instead.
    pub commands: String,
    /// Keys and values for its entry in `muster.steps`. The values may be templates.
    pub settings: Vec<(&'static str, Tree)>,
    /// The files whose changes restart a unit.
    pub files: Vec<Tree>,
    pub timeout: Duration,
    /// Why reverting it could lose data.
    pub irreversible: Option<String>,
    /// Its own condition, or that of its feature.
    pub when: Option<Spanned<String>>,
    /// A list or mapping for whose items it is repeated; it may be a template.
    pub each: Option<Tree>,
}

/// In the order in which the steps run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepKind {
    Repository,
    Archive,
    Pip,
    Disk,
    FileSystem,
    Folder,
    Link,
    Absent,
    Download,
    Checkout,
    /// `pip` in an entry of `files`.
    Environment,
    Attributes,
    Lines,
    Ensure,
    Unit,
    Once,
    Publish,
}

impl StepKind {
    /// Its name in documents and messages.
    pub fn key(self) -> &'static str {
        match self {
            Self::Repository => "repositories",
            Self::Archive => "archives",
            Self::Pip | Self::Environment => "pip",
            Self::FileSystem => "filesystems",
            Self::Folder => "folders",
            Self::Link => "links",
            Self::Absent => "absent",
            Self::Download => "downloads",
            Self::Checkout => "git",
            Self::Attributes => "attributes",
            Self::Lines => "lines",
            Self::Ensure => "ensure",
            Self::Disk => "disks",
            Self::Unit => "units",
            Self::Once => "once",
            Self::Publish => "publish",
        }
    }

    /// Whether it is an entry of `files`.
    pub fn is_of_path(self) -> bool {
        (Self::Folder..=Self::Lines).contains(&self)
    }

    /// Whether it runs programs, and so has a time limit.
    pub(crate) fn runs_programs(self) -> bool {
        !matches!(self, Self::FileSystem | Self::Folder | Self::Link | Self::Absent | Self::Attributes | Self::Lines)
    }

    /// Whether it installs software that restarts all units of its recipe.
    pub fn installs(self) -> bool {
        matches!(self, Self::Repository | Self::Archive | Self::Pip)
    }
}

/// When a hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HookKind {
    /// A new machine has passed its health checks.
    Join,
    /// The node is about to be removed, replaced or stopped; the hook ends when nothing uses it any more.
    Drain,
    /// A drained node is used again.
    Resume,
    /// Its machine is about to be stopped or rebooted.
    Stop,
    /// Its machine is about to be removed.
    Leave,
    /// Its machine is gone.
    Left,
    /// All nodes are ready: the health check of the whole cluster.
    ClusterHealth,
    /// The node is about to get a recipe: the script of an entry of `data`.
    FindData,
    /// The files of `access` are about to change: lists what would lose its access.
    FindAccess,
    /// Its packages are about to be updated; a failure refuses that.
    Update,
    /// The node is to reboot or update itself when it has no more work.
    WhenIdle,
    /// A plan is about to be made: prints what the machine has.
    SurveyAsk,
    /// The template that turns the answers of all machines into values.
    SurveyDecide,
}

impl HookKind {
    /// The keys of `hooks`.
    pub(crate) const OF_NODES: [Self; 8] =
        [Self::Join, Self::Drain, Self::Resume, Self::Stop, Self::Leave, Self::Left, Self::Update, Self::WhenIdle];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Drain => "drain",
            Self::Resume => "resume",
            Self::Stop => "stop",
            Self::Leave => "leave",
            Self::Left => "left",
            Self::ClusterHealth => "cluster_health",
            Self::FindData => "data",
            Self::FindAccess => "access",
            Self::Update => "update",
            Self::WhenIdle => "when_idle",
            Self::SurveyAsk => "ask",
            Self::SurveyDecide => "decide",
        }
    }
}

/// A command that runs before or after a change of members.
#[derive(Debug, Clone)]
pub struct HookSpec {
    /// The role whose nodes run it; `None`: the node itself.
    pub on: Option<Spanned<String>>,
    /// Whether all nodes of that role run it, as far as they answer.
    pub each: bool,
    /// A shell command; a scalar that may be a template.
    pub command: Tree,
    pub timeout: Duration,
}
