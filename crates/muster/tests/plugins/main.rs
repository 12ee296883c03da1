//! Plug-ins for providers: the protocol in simulated time, programs that misbehave, and the plug-ins in `plugins/`.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod bare;
mod cloudsigma;
mod failures;
mod libvirt;
mod simulated;

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_cloud::{Access, Listing, NoAccess};
use muster_provider::{Credentials, Documents, ImageContent, ImageContext, MachineRequest, OpenContext, Size, Tags};
use muster_provider_plugin::{Plugin, PluginFactory};
use muster_testkit::{Sandbox, program};
use muster_types::{ClientToken, NodeName, Redacted};

const PLUGINS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../plugins");

/// Its commands search `programs` first.
fn sandbox_with(programs: &Path) -> Sandbox {
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    Sandbox::new(muster_testkit::stripped(program!(), env!("CARGO_TARGET_TMPDIR"))).with_variable("PATH", path)
}

fn write_program(folder: &Path, name: &str, script: &str) -> PathBuf {
    let path = folder.join(name);
    fs_err::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs_err::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

fn factory(path: &'static Path) -> PluginFactory {
    PluginFactory { plugin: Plugin { name: "test", path }, program: "muster".into(), ssh_config: None }
}

fn no_access(listing: Arc<Listing>) -> Arc<dyn Access> {
    Arc::new(NoAccess(listing))
}

fn context(folder: &Path, documents: &Documents, settings: &str) -> OpenContext {
    OpenContext {
        scope: "demo".to_owned(),
        documents: documents.clone(),
        settings: muster_doc::parse(&mut muster_doc::SourceMap::default(), "settings", settings).0,
        credentials: Credentials::new(),
        data_dir: folder.join("test"),
        runtime_dir: folder.into(),
        images: ImageContext { images_dir: folder.into(), cache_dir: folder.into() },
    }
}

fn request(number: usize) -> MachineRequest {
    MachineRequest {
        name: NodeName::new(format!("web-{number}")).unwrap(),
        token: ClientToken::new(number.to_string()),
        user_data: Redacted::new(String::new()),
        tags: Tags::new(),
        size: Size::default(),
        image: None,
        settings: None,
        content: ImageContent::default(),
        shared_folders: BTreeSet::new(),
        host_folders: Vec::new(),
    }
}
