//! Collects the files that a command reads, for a remote controller.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_api::SentFile;
use muster_app::error::Failure;
use muster_app::paths::{self, plain};
use muster_cluster::context::Context;
use muster_cluster::controller::own_key::SENT_WITNESS;
use muster_cluster::file::read::ReadOptions;
use muster_cluster::file::{origin, secrets};
use muster_cluster::run::plan_file::PlanFile;
use muster_cluster::versions::copy_list::{self, CopyList};
use muster_provider::HostLogin;

use crate::copies::Copies;
use crate::introduction;

/// An argument may name a larger file only by chance, so that one is not uploaded.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The secrets of cluster files that a command reads, and so sends to a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SentSecrets {
    None,
    WithoutCommands,
    /// Only those of providers.
    Credentials,
    All,
}

impl Upload {
    /// Returns the new name under which the controller can ask for log-ins.
    pub fn add_witness(&mut self) -> String {
        let name = hex::encode(rand::random::<[u8; 16]>());
        self.files.push(SentFile { path: Path::new("/").join(SENT_WITNESS), content: BASE64_STANDARD.encode(&name) });
        name
    }
}

impl SentSecrets {
    pub fn all_if(configures_nodes: bool) -> Self {
        if configures_nodes { Self::All } else { Self::None }
    }
}

/// What a command sends along.
#[derive(Default)]
pub struct Upload {
    pub files: Vec<SentFile>,
    /// The existing hosts of its cluster file.
    pub hosts: Vec<HostLogin>,
    /// The trees and large files, which the controller asks for after the request.
    pub copies: Option<Copies>,
}

/// Collects all files that the arguments name, and the files that those refer to if they are cluster files or
/// saved plans. Ignores mistakes in them, which the command reports. For commands that configure nodes, also reads the
/// secrets of the files.
pub fn collect(
    args: &[String],
    reading: &ReadOptions,
    wanted: SentSecrets,
    context: &Context,
) -> Result<Upload, Failure> {
    let args = args.iter().take_while(|word| *word != "--");
    let named = args.map(|word| Path::new(word.split_once('=').map_or(word.as_str(), |(_, value)| value)));
    let mut files: BTreeSet<PathBuf> = BTreeSet::new();
    let mut to_read = Vec::new();
    // A named file comes last, so that its secrets count if the default file describes the same cluster.
    for path in paths::default_files().chain(named.filter(|path| path.is_file())) {
        files.insert(path.to_owned());
        to_read.push(match PlanFile::read(path, context) {
            Ok(Some(plan)) => (plan.file().to_owned(), plan.reading()),
            _ => (path.to_owned(), reading.clone()),
        });
    }

    let mut found = BTreeMap::new();
    let mut sent = Vec::new();
    let mut commit = None;
    let mut hosts = Vec::new();
    let mut cluster = None;
    let disk = context.files()?;
    for (path, reading) in to_read {
        let compiled = context.quiet().compile_from(&path, &disk, &reading);
        cluster = compiled.as_ref().ok().map(|compiled| compiled.spec.name.value.clone()).or(cluster);
        for (file, hosts) in compiled.iter().flat_map(|compiled| &compiled.host_lists) {
            sent.push(SentFile { path: plain(&std::path::absolute(file)?), content: BASE64_STANDARD.encode(hosts) });
        }
        if let Some(compiled) = compiled.ok().filter(|_| wanted != SentSecrets::None) {
            hosts = introduction::logins_of(&compiled, context)?;
            commit = origin::commit(&path, context);
            let of_file = secrets::read_all(&compiled, |secret| match wanted {
                SentSecrets::None => false,
                SentSecrets::WithoutCommands => !secrets::is_command(secret),
                SentSecrets::Credentials => secrets::is_credential(&secret.name.value, &compiled.spec),
                SentSecrets::All => true,
            });
            found.extend((!of_file.is_empty()).then(|| (compiled.spec.name.value.clone(), of_file)));
        }
        files.insert(path);
    }
    files.extend(disk.read_so_far().into_keys());
    for path in files {
        if fs_err::metadata(&path)?.len() > FILE_BYTES_MAX {
            let limit = FILE_BYTES_MAX >> 20;
            context
                .reporter
                .warning(&format!("{} has more than {limit} MiB, so the controller does not get it", path.display()));
            continue;
        }
        let content = BASE64_STANDARD.encode(fs_err::read(&path)?);
        sent.push(SentFile { path: plain(&std::path::absolute(path)?), content });
    }
    if let Some(commit) = commit {
        sent.push(SentFile { path: Path::new("/").join(origin::SENT_COMMIT), content: BASE64_STANDARD.encode(commit) });
    }
    if !found.is_empty() {
        let text = serde_json::to_vec(&found).map_err(anyhow::Error::from)?;
        sent.push(SentFile { path: Path::new("/").join(secrets::SENT), content: BASE64_STANDARD.encode(text) });
    }

    let needs_all = matches!(wanted, SentSecrets::WithoutCommands | SentSecrets::All);
    let mut list = CopyList { cluster, needed: (!needs_all).then(|| disk.opened_so_far()), ..CopyList::default() };
    for (path, scan) in disk.scanned_so_far() {
        let path = plain(&std::path::absolute(path)?);
        list.scans.insert(path.to_string_lossy().trim_start_matches('/').to_owned(), scan);
    }
    if list.scans.is_empty() {
        return Ok(Upload { files: sent, hosts, copies: None });
    }
    sent.push(SentFile { path: Path::new("/").join(copy_list::LIST), content: BASE64_STANDARD.encode(list.encode()?) });
    Ok(Upload { files: sent, hosts, copies: Some(Copies { list, source: disk }) })
}
