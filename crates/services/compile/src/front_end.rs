//! The interface for front ends: crates that turn the files of other programs into clusters.
//!
//! A front end reads its file into a `ClusterSpec` and chooses provider and variants of each group with a `ClusterBuilder`. It
//! also renders the nodes, since the templates of its files are not those of cluster files.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use muster_doc::template::Templates;
use muster_doc::{Diagnostic, SourceMap};
use muster_pki::Secrets;
use muster_spec::{ClusterSpec, GroupSpec, Variant};
use muster_store::Reading;
use muster_types::GroupName;

use super::assemble::{finish, known, reading, rejected, unknown_image, wanted, with_options, without_agent};
use super::context::{ClusterView, LastView, NodeValue, note_missing};
use super::files::Files;
use super::group::Group;
use super::group::placement::{Placement, of_variant};
use super::load::layers::{Folders, unknown_profile};
use super::load::sources_hash;
use super::render::NodeConfig;
use super::render::copies::RenderedCopies;
use super::{Compiled, Options, Rejected, RenderFault, functions};

/// Renders the nodes of a cluster that is described by a file of another program.
pub trait NodeRenderer: Any + fmt::Debug + Send + Sync {
    /// The id of the cluster.
    fn cluster_id(&self) -> &str;

    /// Renders the configuration of one node. Deterministic: the same request gives the same result.
    fn render(&self, request: &NodeRequest<'_>) -> Result<NodeConfig, RenderFault>;
}

/// A node that is to be rendered.
#[derive(Debug, Clone, Copy)]
pub struct NodeRequest<'a> {
    pub node: &'a Arc<NodeValue>,
    /// All nodes that are known.
    pub cluster: &'a Arc<ClusterView>,
    /// The files that were read for the cluster.
    pub sources: &'a SourceMap,
    /// Whether to use the template rules that `migrations` knows.
    pub as_before: bool,
}

/// Builds a `Compiled` from a file of another program.
pub struct ClusterBuilder<'a> {
    options: &'a Options<'a>,
    path: String,
    groups: BTreeMap<GroupName, Group>,
    pub sources: SourceMap,
    /// Everything found so far; a cluster is only built if there are no errors.
    pub diagnostics: Vec<Diagnostic>,
    /// A second file that the user gave, which is recorded so that the cluster can be read again.
    pub definitions: Option<String>,
}

impl<'a> ClusterBuilder<'a> {
    /// `path`: the path of the file, as the user gave it. Files of other programs have no profiles, so selected ones are errors.
    pub fn new(path: &str, options: &'a Options<'a>) -> Self {
        Self {
            options,
            path: path.to_owned(),
            groups: BTreeMap::new(),
            sources: SourceMap::default(),
            diagnostics: options.profiles.iter().map(|name| unknown_profile(name, &[])).collect(),
            definitions: None,
        }
    }

    pub fn files(&self) -> Arc<dyn Files> {
        Arc::clone(self.options.files)
    }

    /// The names of the available providers.
    pub fn known_providers(&self) -> Vec<&'a str> {
        known(self.options)
    }

    /// The provider that the user has selected instead of that in the file. Reports one that does not exist.
    pub fn wanted_provider(&mut self) -> Option<&'a str> {
        wanted(self.options, &known(self.options), &mut self.diagnostics)
    }

    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(Diagnostic::is_error)
    }

    /// Creates the nodes of a group with a provider, and with these of its variants in rotation; there must be at least one.
    pub fn place(&mut self, group: &GroupSpec, provider: &str, variants: &[&Variant]) {
        let choices = variants.iter().map(|variant| with_options(of_variant(group, variant, provider), self.options));
        let choices: Vec<Placement> = choices.collect();
        self.diagnostics.extend(unknown_image(group, &choices[0], self.options));
        self.diagnostics.extend(without_agent(group, &choices[0], self.options));
        self.groups.insert(group.name.clone(), Group::foreign(choices));
    }

    /// Rejects the file.
    pub fn reject(self) -> Rejected {
        rejected(self.sources, self.diagnostics)
    }

    /// Builds the cluster, and checks it by rendering nodes of each group.
    pub fn finish(self, spec: ClusterSpec, renderer: Arc<dyn NodeRenderer>) -> Result<Compiled, Rejected> {
        let compiled = Compiled {
            spec,
            content_hash: sources_hash(&self.sources),
            sources: self.sources,
            warnings: Vec::new(),
            path: self.path,
            files: BTreeMap::new(),
            copies: BTreeMap::new(),
            is_rollback: false,
            has_worked: false,
            version: None,
            retained: super::Retained::default(),
            has_private_files: true,
            kept_defaults: super::KeptDefaults::new(),
            former_defaults: super::FormerDefaults::default(),
            source: None,
            templates: Templates::new(functions::configure).into(),
            groups: self.groups,
            last_view: LastView::default(),
            rendered_copies: RenderedCopies::default(),
            wanted_secrets: BTreeMap::new(),
            secrets: Secrets::default(),
            stretched_passwords: super::render::backups::StretchedPasswords::default(),
            derived: None,
            host_lists: BTreeMap::new(),
            inventories: Vec::new(),
            kept_profiles: Vec::new(),
            reading: Reading { definitions: self.definitions, ..reading(self.options) },
            former_first_nodes: BTreeMap::new(),
            folders: Folders::new(self.options.files, PathBuf::new()),
            earlier: BTreeMap::new(),
            left_earlier: BTreeMap::new(),
            excused: BTreeMap::new(),
            renderer: Some(renderer),
        };
        finish(compiled, self.diagnostics)
    }
}

impl Compiled {
    /// Set if the cluster is described by a file of another program.
    pub fn renderer(&self) -> Option<&Arc<dyn NodeRenderer>> {
        self.renderer.as_ref()
    }

    pub fn set_renderer(&mut self, renderer: Arc<dyn NodeRenderer>) {
        self.renderer = Some(renderer);
    }

    /// Renders a node by the front end. Nodes with unknown addresses are recorded as missing; the result is an error then.
    pub(crate) fn foreign_config(
        &self,
        renderer: &dyn NodeRenderer,
        node: &Arc<NodeValue>,
        cluster: &Arc<ClusterView>,
        as_before: bool,
    ) -> Result<NodeConfig, Vec<Diagnostic>> {
        let request = NodeRequest { node, cluster, sources: &self.sources, as_before };
        renderer.render(&request).map_err(|fault| match fault {
            RenderFault::Waiting(names) => {
                names.iter().for_each(note_missing);
                Vec::new()
            }
            RenderFault::Bad(found) => found,
        })
    }
}
