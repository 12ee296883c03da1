//! Options that several commands have.

use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use std::time::Duration;

use muster_cluster::file::read::ReadOptions;
use muster_cluster::run::apply::{ApplyOptions, Losses};
use muster_console::values::parse_duration;
use muster_engine::Drain;
use muster_operations::lifecycle::restores::RestoreOptions;
use muster_plan::Batch;
use muster_types::{ClusterName, NodeName};

/// Command-line options for reading a cluster file.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct ReadingArgs {
    /// Use this provider instead of the one in the file; the cluster remembers it until `--provider file`
    #[arg(long, value_name = "NAME")]
    pub(crate) provider: Option<String>,
    /// The node definitions of an Occopus infrastructure; default: `nodes/node_definitions.yaml` in the same folder
    #[arg(long = "node-definitions", value_name = "FILE")]
    pub(crate) nodes: Option<PathBuf>,
    /// Apply this profile from the file's `profiles`; several are applied in the given order
    #[arg(long = "profile", value_name = "NAME", env = "MUSTER_PROFILE", value_delimiter = ',')]
    pub(crate) profiles: Vec<String>,
    /// Start the nodes from this image instead of the one in the file
    #[arg(long, value_name = "NAME")]
    pub(crate) image: Option<String>,
    /// Give the cluster this name instead of the one in the file: one file can create several clusters. With `--provider local`,
    /// a file with hosts becomes a sandbox copy
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<ClusterName>,
    /// Run an agent on every node, the default on this provider
    #[arg(long, hide = true, overrides_with = "no_agent")]
    pub(crate) agent: bool,
    /// Run no agent on any node: nodes get user-data only
    #[arg(long, hide = true, overrides_with = "agent")]
    pub(crate) no_agent: bool,
}

impl ReadingArgs {
    pub(crate) fn options(&self) -> ReadOptions {
        let Self { provider, nodes, profiles, image, name, agent, no_agent } = self.clone();
        let agent = (agent || no_agent).then_some(agent);
        ReadOptions { provider, nodes, profiles, image, name, agent, ..ReadOptions::default() }
    }
}

/// Lets commands whose first argument is the cluster file take it like the other commands, too.
#[derive(Debug, clap::Args)]
pub(crate) struct FileOption {
    /// The same as the argument FILE
    #[arg(short = 'f', long = "file", value_name = "FILE", conflicts_with = "file")]
    file_option: Option<PathBuf>,
}

impl FileOption {
    pub(crate) fn or<'a>(&'a self, argument: Option<&'a Path>) -> Option<&'a Path> {
        self.file_option.as_deref().or(argument)
    }
}

/// Options for the execution.
#[derive(Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    /// Maximum number of nodes to process in parallel
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1024))]
    parallel: u16,
    /// Allow the loss of protected or foreign data on these nodes (db-1, @db), or of this number of machines if the
    /// plan unexpectedly removes more than a third of the cluster
    #[arg(long, value_name = "NODES|N", value_parser = Losses::from_str)]
    allow_destroy: Vec<Losses>,
    /// Remove the cluster automatically after this time, instead of that in its file: 8h, 2d; later commands keep it
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    expires: Option<Duration>,
    /// Change nothing unless the plan has this hash, as printed by `muster plan --json`
    #[arg(long, value_name = "HASH")]
    expect_plan: Option<String>,
    /// Make no backup before steps that cannot be reverted
    #[arg(long)]
    no_backup: bool,
    #[command(flatten)]
    draining: DrainOptions,
}

impl ApplyArgs {
    pub(crate) fn options(self) -> ApplyOptions {
        let Self { parallel, allow_destroy, expires, expect_plan, no_backup, draining } = self;
        ApplyOptions {
            parallel: usize::from(parallel),
            allow_destroy,
            expires,
            expect_plan,
            skips_backup: no_backup,
            drain: draining.drain(),
        }
    }
}

/// The options of `up` and `plan` for backups of data.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// Restore the data of these nodes from its latest backup, or the last one up to a time in UTC: files-1, '*',
    /// @db@2027-03-01T14:30
    #[arg(long, value_name = "NODES[@TIME]")]
    restore: Vec<String>,
    /// Restore only this data, such as slurm/accounting; default: what is gone, or else all
    #[arg(long, value_name = "DATA", requires = "restore")]
    restore_data: Vec<String>,
    /// Create the repositories for backups anew if the recorded ones are lost
    #[arg(long, conflicts_with = "restore")]
    new_repository: bool,
}

impl RestoreArgs {
    pub(crate) fn options(&self) -> RestoreOptions {
        RestoreOptions {
            restore: self.restore.clone(),
            data: self.restore_data.clone(),
            new_repository: self.new_repository,
        }
    }
}

/// Options for draining nodes.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct DrainOptions {
    /// Time limit for draining nodes before they are stopped or removed, instead of the one in their recipes
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    drain_timeout: Option<Duration>,
    /// Stop or remove nodes immediately, even if jobs are running on them
    #[arg(long, conflicts_with = "drain_timeout")]
    no_drain: bool,
}

impl DrainOptions {
    pub(crate) fn drain(&self) -> Drain {
        match self.drain_timeout {
            _ if self.no_drain => Drain::Skip,
            Some(limit) => Drain::Within(limit),
            None => Drain::AsDeclared,
        }
    }
}

/// Options for operations on nodes.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct OperationOptions {
    #[command(flatten)]
    pub(crate) draining: DrainOptions,
    /// Process this many nodes at a time, such as 2 or 10%, and stop at the first failure; default: all at once
    #[arg(long, value_name = "NODES")]
    pub(crate) batch: Option<Batch>,
}

/// Selects the agent to ask.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct EntryNode {
    /// Ask the agent of this node, to see the cluster from there; default: the first agent that answers
    #[arg(long, value_name = "NODE")]
    pub(crate) via: Option<NodeName>,
}
