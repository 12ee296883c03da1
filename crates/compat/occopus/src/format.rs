//! Occopus' infrastructure descriptions as a format that all commands for clusters accept.

use std::path::Path;
use std::sync::Arc;

use ::muster_occopus_compile as compile;
use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_cluster::context::format::Format;
use muster_cluster::context::{Context, LocalCommands};
use muster_cluster::state::template_outputs::TemplateOutputs;
use muster_engine::compile::{Compiled, Options, Source};
use muster_occopus_compile::{CompiledExt as _, NodeDefinitions, Occopus};
use muster_types::ClusterName;

use crate::definitions;
use crate::records::Records;
use crate::state_dir::OccopusDir;
use crate::template_commands::Remembered;

/// Infrastructure descriptions, and the clusters that the Occopus commands have built of them.
#[derive(Debug, Clone, Copy)]
pub struct OccopusFormat;

impl Format for OccopusFormat {
    fn recognises(&self, source: &Source) -> bool {
        compile::is_infrastructure(source)
    }

    fn cluster_name(&self, source: &Source) -> Option<ClusterName> {
        compile::cluster_name(source)
    }

    fn missing_providers(&self) -> &'static [&'static str] {
        &["azure_vm", "azure_aci", "cloudsigma", "cloudbroker"]
    }

    fn compile(
        &self,
        source: Source,
        options: &Options<'_>,
        nodes: Option<&Path>,
        paths: &Paths,
    ) -> Result<Compiled, Failure> {
        let imported: Vec<Source> = definitions::imported(&OccopusDir::at(paths))?.into_iter().collect();
        let definitions = nodes.map_or(NodeDefinitions::Beside { imported: &imported }, NodeDefinitions::File);
        let occopus = Occopus { definitions, ..Occopus::default() };
        compile::compile(source, options, occopus)
            .map_err(|rejected| Failure::Rejected { sources: rejected.sources, diagnostics: rejected.diagnostics })
    }

    fn set_commands(
        &self,
        compiled: &mut Compiled,
        running: Option<LocalCommands>,
        context: &Context,
    ) -> Result<(), Failure> {
        if compiled.occopus().is_some() {
            let place = TemplateOutputs::of(&compiled.spec.name.value, context)?;
            compiled.set_commands(Arc::new(Remembered::open(place, running, Arc::clone(&context.reporter))?));
        }
        Ok(())
    }

    fn maintains(&self, paths: &Paths, cluster: &ClusterName) -> Result<bool, Failure> {
        Ok(id(paths, cluster)?.is_some())
    }

    fn removing(&self, paths: &Paths, cluster: &ClusterName) -> Result<(), Failure> {
        let Some((records, id)) = id(paths, cluster)? else { return Ok(()) };
        records.change(&id, |record| record.destroying = true).map(drop)
    }

    fn removed(&self, paths: &Paths, cluster: &ClusterName) -> Result<(), Failure> {
        id(paths, cluster)?.map_or(Ok(()), |(records, id)| records.remove(&id))
    }
}

/// The id of a cluster's infrastructure, with the records that have it; `None` if the Occopus commands did not build the cluster.
fn id(paths: &Paths, cluster: &ClusterName) -> Result<Option<(Records, String)>, Failure> {
    let records = Records::new(OccopusDir::at(paths));
    let found = records.all()?.into_iter().find(|record| record.cluster == *cluster);
    Ok(found.map(|record| (records, record.id)))
}
