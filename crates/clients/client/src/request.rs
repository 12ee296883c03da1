//! The requests that start operations. Each is the body of `POST /api/v1/operations/KIND`, together with `Options`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_types::{ClusterName, GroupName, Redacted};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::result::{ExecResult, PlanResult, RunResult, Services};

/// A request, with the type of its result.
pub trait Request: Serialize + Sync {
    /// The last part of its path.
    const KIND: &'static str;
    type Output: DeserializeOwned;
}

/// A kind of operation, as the description of the API lists it.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Kind {
    pub name: &'static str,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

macro_rules! requests {
    ($($kind:literal: $type:ident => $output:ty,)+) => {
        /// A request of any kind.
        #[derive(Debug, Clone, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum AnyRequest {
            $(#[serde(rename = $kind)] $type($type),)+
        }

        pub const KINDS: &[Kind] = &[$(Kind { name: $kind, schema: <$type as JsonSchema>::json_schema },)+];

        $(impl Request for $type {
            const KIND: &'static str = $kind;
            type Output = $output;
        })+
    };
}

requests! {
    "plan": Plan => PlanResult,
    "up": Up => RunResult,
    "history": History => Value,
    "drift-unmanaged": FindUnmanaged => Value,
    "rollback": Rollback => RunResult,
    "rollback-plan": PlanRollback => PlanResult,
    "scale": Scale => RunResult,
    "start": Start => RunResult,
    "stop": Stop => RunResult,
    "down": Down => Option<RunResult>,
    "down-plan": PlanDown => Value,
    "extend": Extend => Value,
    "node": ChangeNodes => RunResult,
    "exec": Exec => ExecResult,
    "copy": CopyFiles => Value,
    "service-add": AddService => Services,
    "service": ChangeService => Services,
    "volume": ChangeVolume => Value,
    "vpn-peer-rm": RemoveVpnPeer => Value,
    "ca-revoke": RevokeCertificates => Value,
    "transfer-cancel": CancelTransfers => Value,
}

/// What every request may have in addition to its own fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Options {
    pub confirm: Confirm,
    /// Files that the operation reads. With any, it can read no other files.
    pub files: Vec<File>,
    /// The folder at which relative paths start: among `files`, or for the controller's owner on its machine.
    pub folder: Option<String>,
    /// The values of the secrets of a cluster file that is among `files`.
    #[schemars(with = "BTreeMap<String, String>")]
    pub secrets: BTreeMap<String, Redacted<String>>,
    /// Only for the controller's owner, without `files`: the environment of the operation, instead of that of the controller.
    #[schemars(with = "BTreeMap<String, String>")]
    pub environment: BTreeMap<String, Redacted<String>>,
}

impl Options {
    pub const FIELDS: [&str; 5] = ["confirm", "files", "folder", "secrets", "environment"];
}

/// What happens if the operation needs confirmation. `refuse`: it fails with the code `confirmation_required`. `yes`: it continues.
/// `ask`: it waits ten minutes for an answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Confirm {
    #[default]
    Refuse,
    Yes,
    Ask,
}

/// A file that travels in a request or a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "AttachedFile")]
#[non_exhaustive]
pub struct File {
    /// With `/` between its parts.
    pub path: String,
    /// Base64.
    pub content: String,
    /// Its permission bits, which a copy keeps; default: those of `rw-r--r--`. In a copy to nodes, the types of `stat` also
    /// count: octal 120000 is a link, whose content is its target, and 40000 a folder.
    #[serde(default)]
    pub mode: Option<u16>,
}

impl File {
    pub fn new(path: impl Into<String>, content: &[u8]) -> Self {
        Self { path: path.into(), content: BASE64_STANDARD.encode(content), mode: None }
    }

    /// A file of this machine, under the same path.
    pub fn read(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref();
        Ok(Self::new(path.to_string_lossy().replace(std::path::MAIN_SEPARATOR, "/"), &fs_err::read(path)?))
    }

    pub fn bytes(&self) -> io::Result<Vec<u8>> {
        BASE64_STANDARD.decode(&self.content).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// The cluster file of a plan, how it is read, and which nodes the plan concerns. It needs `file` or `cluster`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "ClusterSource")]
#[non_exhaustive]
pub struct Source {
    /// The path of the cluster file.
    pub file: Option<String>,
    /// An existing cluster, whose file is read again.
    pub cluster: Option<ClusterName>,
    /// With `cluster`: use its file and secrets as they were last applied.
    pub saved: bool,
    /// Replaces the name in the file.
    pub name: Option<ClusterName>,
    /// Replaces the provider in the file.
    pub provider: Option<String>,
    /// Replaces the image in the file.
    pub image: Option<String>,
    /// Profiles of the file, applied in this order.
    pub profiles: Vec<String>,
    /// The path of the node definitions of an Occopus infrastructure.
    pub node_definitions: Option<String>,
    /// Nodes whose machines are replaced, whatever their state.
    pub replace: Option<String>,
    /// Change only these nodes, such as `web-1`, `@web` or `!web-3`. Removed access still ends on all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// Restore the data of these nodes from its latest backup, or from the last one up to a time in UTC: `files-1`, `*`,
    /// `@db@2027-03-01T14:30`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restore: Vec<String>,
    /// With `restore`: only this data, such as `slurm/accounting`. Default: what is gone, or else all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restore_data: Vec<String>,
    /// Create the repositories for backups anew if the recorded ones are lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub new_repository: bool,
}

impl Source {
    pub fn file(path: impl Into<String>) -> Self {
        Self { file: Some(path.into()), ..Self::default() }
    }

    /// The file from which an existing cluster was created.
    pub fn cluster(name: ClusterName) -> Self {
        Self { cluster: Some(name), ..Self::default() }
    }
}

/// How a plan is carried out.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "ApplySettings")]
#[non_exhaustive]
pub struct Apply {
    /// Change nothing unless the plan has this hash.
    pub expect_plan: Option<String>,
    /// Nodes whose protected or foreign data may be lost, or the number of machines that may be removed unexpectedly.
    pub allow_destroy: Vec<String>,
    /// Remove the cluster after this time, such as `8h`.
    pub expires: Option<String>,
    /// Maximum number of nodes to process in parallel.
    pub parallel: Option<u16>,
    /// Time limit for draining nodes, such as `5m`.
    pub drain_timeout: Option<String>,
    /// Stop or remove nodes even if jobs are running on them.
    pub no_drain: bool,
    /// Make no backup before steps that cannot be reverted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_backup: bool,
}

/// Shows what `up` would do, and changes nothing.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Plan {
    pub source: Source,
    /// Also compare the files of the nodes.
    #[serde(default)]
    pub diff: bool,
}

/// Creates a cluster, or updates it to match its file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Up {
    pub source: Source,
    /// Change this many existing nodes at a time, such as `2` or `10%`.
    #[serde(default)]
    pub batch: Option<String>,
    #[serde(default)]
    pub apply: Apply,
}

/// Lists the versions that were applied to a cluster, and compares two of them.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct History {
    pub cluster: ClusterName,
    /// Also return what this version has changed.
    #[serde(default)]
    pub version: Option<u32>,
    /// The same for the latest version, unless one is given.
    #[serde(default)]
    pub diff: bool,
    /// Compare with this version instead of the one before.
    #[serde(default)]
    pub from: Option<u32>,
}

/// Finds what the cluster file does not explain: how nodes differ from their groups, and from their state at the last `up`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FindUnmanaged {
    pub cluster: ClusterName,
    /// Instead, return the entry of `files` that would manage this path.
    #[serde(default)]
    pub entry: Option<String>,
}

/// Applies an earlier version, with the current secrets and sizes of groups.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Rollback {
    pub cluster: ClusterName,
    /// Default: the previous version that has succeeded.
    #[serde(default)]
    pub version: Option<u32>,
    /// Change only these nodes, such as `web-1`, `@web` or `!web-3`. Removed access still ends on all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// Change this many existing nodes at a time, such as `2` or `10%`.
    #[serde(default)]
    pub batch: Option<String>,
    #[serde(default)]
    pub apply: Apply,
}

/// Shows what `rollback` would do, and changes nothing.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlanRollback {
    pub cluster: ClusterName,
    /// Default: the previous version that has succeeded.
    #[serde(default)]
    pub version: Option<u32>,
    /// Change only these nodes, such as `web-1`, `@web` or `!web-3`. Removed access still ends on all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
}

/// Changes the number of nodes in groups, within the ranges of the cluster file.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Scale {
    pub cluster: ClusterName,
    pub groups: BTreeMap<GroupName, u32>,
    /// Which nodes are removed first; default: those with the highest numbers.
    #[serde(default)]
    pub remove: Option<Age>,
    #[serde(default)]
    pub apply: Apply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Age {
    Oldest,
    Newest,
}

/// Starts the stopped nodes of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Start {
    pub cluster: ClusterName,
    #[serde(default)]
    pub apply: Apply,
}

/// Powers off all nodes of a cluster, and keeps their data.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Stop {
    pub cluster: ClusterName,
    /// Time limit for draining nodes, such as `5m`.
    #[serde(default)]
    pub drain_timeout: Option<String>,
    #[serde(default)]
    pub no_drain: bool,
}

/// Removes a cluster with its machines, their data and its keys. It always needs confirmation.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Down {
    pub cluster: ClusterName,
    /// Leave the changes on existing hosts.
    #[serde(default)]
    pub keep_files: bool,
    /// Forget the cluster even if its hosts or its cloud cannot be reached.
    #[serde(default)]
    pub give_up: bool,
    /// Also delete the machines that store backups of data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete_backups: bool,
}

/// Shows what `down` would remove, and changes nothing.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlanDown {
    pub cluster: ClusterName,
    /// Plan to leave the changes on existing hosts.
    #[serde(default)]
    pub keep_files: bool,
}

/// Postpones the expiry of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Extend {
    pub cluster: ClusterName,
    /// A time such as `4h`, or `forever`.
    pub by: String,
}

/// Drains, resumes, stops, starts, reboots, updates, replaces or removes nodes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ChangeNodes {
    pub cluster: ClusterName,
    pub action: NodeAction,
    /// A node set, such as `web-[1-3]` or `@web`.
    pub nodes: String,
    /// Not for `resume`, `start`, `replace` and `rm`: this many nodes at a time, such as `2` or `10%`.
    #[serde(default)]
    pub batch: Option<String>,
    /// Only `start`, `replace` and `rm` take more than the settings for draining.
    #[serde(default)]
    pub apply: Apply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NodeAction {
    Drain,
    Resume,
    Stop,
    Start,
    Reboot,
    Update,
    Replace,
    Rm,
    #[serde(rename = "reboot_when_idle")]
    RebootWhenIdle,
    #[serde(rename = "update_when_idle")]
    UpdateWhenIdle,
}

/// Runs a command on nodes in parallel.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Exec {
    pub cluster: ClusterName,
    /// A node set, such as `web-[1-3]` or `@web`.
    pub nodes: String,
    /// The program and its arguments; no shell reads them.
    pub command: Vec<String>,
    /// The standard input on each node.
    #[serde(default)]
    pub input: Option<String>,
    /// Stop the command after this time, such as `10s`.
    #[serde(default)]
    pub timeout: Option<String>,
    #[serde(default)]
    pub user: Option<String>,
    #[serde(default)]
    pub cwd: Option<String>,
    /// Maximum number of nodes to run on in parallel.
    #[serde(default)]
    pub parallel: Option<u16>,
}

/// Copies files to or from nodes, or between storage systems.
///
/// A path is `NODES:/PATH`, a URL, or a relative path: as a source one among `files`, and as the target one that is returned in
/// the `files` of the result. URLs use the controller's credentials, and need the permission `admin`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
#[non_exhaustive]
pub struct CopyFiles {
    #[serde(default)]
    pub cluster: Option<ClusterName>,
    pub sources: Vec<String>,
    pub target: String,
    /// Remove what only the target has in the copied folders.
    #[serde(default)]
    pub delete: bool,
    /// Patterns of rsync.
    #[serde(default)]
    pub exclude: Vec<String>,
    #[serde(default)]
    pub dry_run: bool,
    /// Also copy files that seem unchanged.
    #[serde(default)]
    pub ignore_times: bool,
    /// Give existing files the mode of their source.
    #[serde(default)]
    pub perms: bool,
    /// The rate for each node, such as `10M`.
    #[serde(default)]
    pub bwlimit: Option<String>,
    #[serde(default)]
    pub parallel: Option<u16>,
}

/// Adds a service that runs a command, and waits until it is ready.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AddService {
    pub cluster: ClusterName,
    pub name: String,
    /// With `PIDFILE` in the arguments, it is a daemon that writes its process id there.
    pub command: Vec<String>,
    /// The nodes that may run it; default: all.
    #[serde(default)]
    pub nodes: Option<String>,
    #[serde(default)]
    pub user: Option<String>,
    #[serde(default)]
    pub cwd: Option<String>,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Variables, each with the name of a secret of the cluster file.
    #[serde(default)]
    pub secret_env: BTreeMap<String, String>,
    #[serde(default)]
    pub pid_file: Option<String>,
    /// An IPv4 address that moves with the service.
    #[serde(default)]
    pub address: Option<String>,
    /// It is ready when this port accepts connections.
    #[serde(default)]
    pub check_port: Option<u16>,
    /// Services that must be ready first.
    #[serde(default)]
    pub after: Vec<String>,
    /// The service on whose node it runs.
    #[serde(default)]
    pub with_service: Option<String>,
    /// Services on whose nodes it never runs.
    #[serde(default)]
    pub apart: Vec<String>,
}

/// Lists, explains, moves, starts, stops, fences or removes services.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ChangeService {
    pub cluster: ClusterName,
    pub action: ServiceAction,
    /// The service; not for `ls`, `fence` and `recover`.
    #[serde(default)]
    pub name: Option<String>,
    /// For `move` its new node, for `fence` the nodes to power off, for `recover` the lost voters.
    #[serde(default)]
    pub nodes: Option<String>,
    /// For `fence`: only tell the voters that the nodes are off.
    #[serde(default)]
    pub already_off: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ServiceAction {
    Ls,
    Explain,
    Move,
    Stop,
    Start,
    Restart,
    BeginMaintenance,
    EndMaintenance,
    Fence,
    Rm,
    Recover,
}

/// Lists, creates, grows, shrinks, mounts or removes volumes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ChangeVolume {
    pub cluster: ClusterName,
    pub action: VolumeAction,
    /// The volume; not for `ls`.
    #[serde(default)]
    pub name: Option<String>,
    /// Its node: for `create`, and if several nodes have a volume of this name.
    #[serde(default)]
    pub node: Option<String>,
    /// Its new size, such as `200G`; for `attach` that of a new disk.
    #[serde(default)]
    pub size: Option<String>,
    /// For `create` and `attach` empty devices of the node, for `shrink` the disk to remove.
    #[serde(default)]
    pub disks: Vec<String>,
    /// For `create` and `mount`: the folder.
    #[serde(default)]
    pub mount: Option<String>,
    /// The node whose disks may be used although they are not blank.
    #[serde(default)]
    pub allow_destroy: Option<String>,
    /// For `shrink`: take no snapshot, so that an interruption may damage the file system.
    #[serde(default)]
    pub no_snapshot: bool,
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum VolumeAction {
    Ls,
    Create,
    Attach,
    Mount,
    Grow,
    Shrink,
    Rm,
}

/// Removes a person's profile from the private network of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RemoveVpnPeer {
    pub cluster: ClusterName,
    pub name: String,
}

/// Revokes certificates of a named CA.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RevokeCertificates {
    pub ca: String,
    /// Serial numbers or names.
    pub certificates: Vec<String>,
    /// What the revocation list says.
    #[serde(default)]
    pub reason: Option<String>,
}

/// Stops transfers between storage systems.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CancelTransfers {
    pub ids: Vec<String>,
}
