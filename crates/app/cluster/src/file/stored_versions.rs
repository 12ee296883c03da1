//! Compiles the stored versions of a cluster.

use std::path::Path;

use muster_app::error::Failure;
use muster_engine::compile::{Compiled, KeptDefaults, Retained};
use muster_store::{ClusterRecord, Reading};

use crate::context::Context;
use crate::store::controller_dir::ControllerDir;
use crate::versions::History;
use crate::versions::bundle::Bundle;

impl History {
    /// Needs no file outside the store.
    pub fn compile(&self, number: u64, record: &ClusterRecord, context: &Context) -> Result<Compiled, Failure> {
        self.compile_with(number, self.bundle(number)?.retained, record, context)
    }

    /// The same with other ranges in place of those that the version has kept.
    pub fn compile_with(
        &self,
        number: u64,
        retained: Retained,
        record: &ClusterRecord,
        context: &Context,
    ) -> Result<Compiled, Failure> {
        let bundle = Bundle { retained, ..self.bundle(number)? };
        let folder = context.paths.cluster(&record.name);
        muster_stdx::create_private_dir(&folder)?;
        let root = tempfile::Builder::new().prefix(&format!("version-{number}-")).tempdir_in(folder)?;
        bundle.unpack(root.path(), Some(&self.cluster))?;

        let mut compiled = bundle.compile(root.path(), record, context)?;
        compiled.version = Some(number);
        Ok(compiled)
    }
}

impl Bundle {
    pub(crate) fn kept_defaults(&self) -> Result<KeptDefaults, Failure> {
        self.kept_defaults.clone().map_or_else(|| crate::migrations::edition::of_version(self), Ok)
    }

    /// Compiles what `unpack` has written. Runs no command, and reads no secret.
    pub(crate) fn compile(&self, root: &Path, record: &ClusterRecord, context: &Context) -> Result<Compiled, Failure> {
        let (file, reach) = self.main_file(root)?;
        let mut context = context.with_saved_secrets().quiet();
        context.reach = Some(reach);

        let reading = self.reading.clone().with_hosts_of(&record.reading);
        let mut former = ClusterRecord { reading, ..record.clone() };
        if let Some(definitions) = &mut former.reading.definitions
            && let Some(sent) = ControllerDir::of(&context.paths).sent(Path::new(definitions))
        {
            *definitions = sent.path.display().to_string();
        }
        let mut compiled = context.compile_again_with(&former, &file, self.retained.clone(), self.kept_defaults()?)?;
        compiled.has_private_files = self.has_private_files;

        // The store keeps the original paths, which users know.
        compiled.path.clone_from(&record.file);
        compiled.reading =
            Reading { hosts: former.reading.hosts, ..self.reading.clone().with_hosts_of(&compiled.reading) };
        Ok(compiled)
    }
}
