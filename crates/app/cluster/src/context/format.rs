//! File formats of other programs whose files describe clusters, too.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_engine::compile::{Compiled, Options, Source};
use muster_types::ClusterName;

use crate::context::{Context, LocalCommands};

/// A file format of another program. That program may have commands of its own here, which keep records of the clusters that
/// they build.
pub trait Format: Send + Sync {
    /// Whether a file is in this format.
    fn recognises(&self, source: &Source) -> bool;

    /// The cluster that a file describes, without reading what it refers to; `None` if that is not possible.
    fn cluster_name(&self, source: &Source) -> Option<ClusterName>;

    /// The providers that only the other program has.
    fn missing_providers(&self) -> &'static [&'static str];

    /// Compiles a file. `nodes` is the value of `--node-definitions`.
    fn compile(
        &self,
        source: Source,
        options: &Options<'_>,
        nodes: Option<&Path>,
        paths: &Paths,
    ) -> Result<Compiled, Failure>;

    /// Gives the templates of a file in this format the outputs of local commands; does nothing to other files. `None`:
    /// commands that have not run yet are not run.
    fn set_commands(
        &self,
        compiled: &mut Compiled,
        running: Option<LocalCommands>,
        context: &Context,
    ) -> Result<(), Failure>;

    /// Whether the other program's commands maintain the cluster, so that the controller must not.
    fn maintains(&self, paths: &Paths, cluster: &ClusterName) -> Result<bool, Failure>;

    /// Called before a cluster is removed: the other program's commands must not build it again.
    fn removing(&self, paths: &Paths, cluster: &ClusterName) -> Result<(), Failure>;

    /// Called when nothing is left of a cluster: deletes its record.
    fn removed(&self, paths: &Paths, cluster: &ClusterName) -> Result<(), Failure>;
}
