//! Provides a placeholder provider with any name, and helpers that compile a text.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use muster_doc::{Diagnostic, Tree};
use muster_engine::compile::{Compiled, Member, Members, Options, Rejected, RenderFault, Rendered, Source};
use muster_files::Disk;
use muster_occopus_compile::{Occopus, compile};
use muster_provider::{Factory, MachineKind, OpenContext, Provider, ProviderError};
use muster_types::NodeName;

/// Named like the provider that every file uses by default.
pub(crate) struct Local;

#[async_trait]
impl Factory for Local {
    fn name(&self) -> &'static str {
        "local"
    }

    fn check(&self, _: Option<&Tree>) -> Vec<Diagnostic> {
        Vec::new()
    }

    fn machine_kind(&self) -> MachineKind {
        MachineKind { is_local: true, mounts_folders: true, shares_kernel: false }
    }

    async fn open(&self, _: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
        Err(ProviderError::permanent("open", "this provider only has a name"))
    }
}

pub(crate) fn compile_for(
    source: Source,
    provider: Option<&str>,
    occopus: Occopus<'_>,
) -> Result<Compiled, Box<Rejected>> {
    let factories: [Arc<dyn Factory>; 1] = [Arc::new(Local)];
    let options = Options {
        provider,
        image: None,
        name: None,
        agent: None,
        profiles: &[],
        factories: &factories,
        files: &Disk::within(None),
    };
    compile(source, &options, occopus).map_err(Box::new)
}

pub(crate) fn source(path: &Path) -> Source {
    let folder = path.parent().expect("a folder").to_owned();
    Source { path: path.display().to_string(), text: fs_err::read(path).expect("a file"), folder }
}

pub(crate) fn taken(result: Result<Compiled, Box<Rejected>>) -> Compiled {
    result.unwrap_or_else(|rejected| {
        panic!("{}", muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100))
    })
}

/// The members that a first `up` would have, with addresses `10.0.0.1` and so on in order.
pub(crate) fn members(compiled: &Compiled) -> Members {
    let mut members = Members::default();
    for (index, node) in compiled.desired(&BTreeMap::new(), &BTreeMap::new()).into_iter().enumerate() {
        let last = u8::try_from(index + 1).expect("fewer than 255 nodes");
        let member = Member {
            group: node.group,
            addresses: vec![[10, 0, 0, last].into()],
            facts: None,
            values: muster_engine::compile::NodeValues::default(),
        };
        members.0.insert(node.name, member);
    }
    members
}

pub(crate) fn name(name: &str) -> NodeName {
    NodeName::new(name).expect("a name")
}

pub(crate) fn rendered(compiled: &Compiled, node: &str) -> Rendered {
    match compiled.render(&name(node), &members(compiled)) {
        Ok(rendered) => rendered,
        Err(RenderFault::Waiting(names)) => panic!("waits for {names:?}"),
        Err(RenderFault::Bad(found)) => panic!("{}", muster_doc::report(&found, &compiled.sources, false, 100)),
    }
}
