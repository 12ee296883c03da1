//! Copies trees and files from the node's store of content, as an owner would have them copied.

mod handover;
mod store;
mod trees;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::content::{MissingRequest, Piece};
use muster_api::{Origins, Preview, PreviewRequest};
use muster_cloudinit::content::{Content, Entry, EntryKind, FileSum, Manifest};
use muster_types::Redacted;

use super::{Agent, Node, last};

/// What a tree has at a path.
#[derive(Clone, Copy)]
enum Part<'a> {
    File(&'a str),
    Link(&'a str),
    Folder,
}

/// A step of `copies` with its content.
#[derive(Clone)]
struct Site {
    path: &'static str,
    manifest: Manifest,
    contents: Vec<Vec<u8>>,
    /// Further keys of the step, each with a comma before it.
    keys: String,
}

impl Site {
    fn new(parts: &[(&[u8], Part<'_>)]) -> Self {
        let mut contents = Vec::new();
        let mut entries = Vec::new();
        for &(path, part) in parts {
            let kind = match part {
                Part::File(text) => {
                    contents.push(text.as_bytes().to_vec());
                    EntryKind::File { content: Content::of(text.as_bytes()), is_program: text.starts_with("#!") }
                }
                Part::Link(target) => EntryKind::Link(target.into()),
                Part::Folder => EntryKind::Folder,
            };
            entries.push(Entry { path: path.to_vec(), kind });
        }
        let manifest = Manifest::new(entries).unwrap();
        contents.push(manifest.encode());
        Self { path: "/srv/site", manifest, contents, keys: String::new() }
    }

    /// Names that end with a slash are folders.
    fn of(files: &[(&str, &str)]) -> Self {
        let parts = files.iter().map(|&(name, text)| match name.strip_suffix('/') {
            Some(folder) => (folder.as_bytes(), Part::Folder),
            None => (name.as_bytes(), Part::File(text)),
        });
        Self::new(&parts.collect::<Vec<_>>())
    }

    fn with(mut self, keys: &str) -> Self {
        write!(self.keys, ", {keys}").unwrap();
        self
    }

    /// Adds the sum of the files at or below a path.
    fn watched(self, path: &str) -> Self {
        let sums = self.manifest.entries().iter().filter_map(|entry| {
            let EntryKind::File { content, is_program } = entry.kind else { return None };
            let file = format!("{}/{}", self.path, String::from_utf8_lossy(&entry.path));
            let sum = FileSum::of_file(file.as_bytes(), content.hash, is_program.then_some(0o755), None);
            std::path::Path::new(&file).starts_with(path).then_some(sum)
        });
        let sum: FileSum = sums.sum();
        self.with(&format!("watched: {{{path}: '{sum}'}}"))
    }

    fn content(&self) -> Content {
        Content::of(&self.manifest.encode())
    }

    fn step(&self) -> String {
        let Content { hash, size } = self.content();
        format!("{{kind: copies, name: {}, manifest: '{hash}', size: {size}{}}}", self.path, self.keys)
    }
}

/// `steps` are further entries of the list, and `rest` the other keys of the document.
fn document(sites: &[&Site], steps: &str, rest: &str) -> String {
    let all: Vec<String> = sites.iter().map(|site| site.step()).chain([steps.to_owned()]).collect();
    format!("muster: {{prune: true, version: 2, steps: [{}]}}\n{rest}\n", all.join(", "))
}

fn piece(bytes: &[u8]) -> Piece {
    let Content { hash, size } = Content::of(bytes);
    Piece { hash: hash.to_string(), size, offset: 0, bytes: bytes.to_vec() }
}

/// A machine that was created for the cluster, and an existing host.
fn both_kinds() -> [Node; 2] {
    [Node::new(), existing_host()]
}

fn existing_host() -> Node {
    let host = Node::new();
    host.write("var/lib/muster-host/claim.json", "{}");
    host
}

impl Node {
    fn mode(&self, path: &str) -> u32 {
        self.root().join(path).metadata().unwrap().mode() & 0o7777
    }

    /// Differs after the file has been written, or has got another mode or owner.
    fn stamp(&self, path: &str) -> (u64, i64, i64) {
        let found = self.root().join(path).metadata().unwrap();
        (found.ino(), found.ctime(), found.ctime_nsec())
    }

    /// The content of all versions of a file that the node has saved for good.
    fn saved(&self, path: &str) -> Vec<String> {
        let versions = fs_err::read_dir(self.root().join("var/backups/muster").join(path)).into_iter().flatten();
        versions.map(|version| fs_err::read_to_string(version.unwrap().path()).unwrap()).collect()
    }
}

impl Agent {
    async fn missing(&self, site: &Site) -> Vec<String> {
        let request = MissingRequest { files: Vec::new(), trees: vec![site.content().hash.to_string()] };
        self.applier.missing_content(request).await.unwrap().missing
    }

    /// Returns how many contents the node has lacked.
    async fn send(&self, site: &Site) -> usize {
        let mut count = 0;
        loop {
            let missing = self.missing(site).await;
            if missing.is_empty() {
                return count;
            }
            count += missing.len();
            let pieces = site.contents.iter().map(|bytes| piece(bytes)).filter(|piece| missing.contains(&piece.hash));
            self.applier.put_content(pieces.collect()).await.unwrap();
        }
    }

    async fn preview_with(&self, sites: &[&Site], document: &str) -> Preview {
        let sent = sites.iter().map(|site| (site.content().hash.to_string(), STANDARD.encode(site.manifest.encode())));
        let manifests: BTreeMap<String, String> = sent.collect();
        let request = PreviewRequest {
            tries_servers: false,
            document: Redacted::new(document.to_owned()),
            origins: Origins::default(),
            manifests,
        };
        self.applier.preview(request).await.unwrap()
    }

    /// Plans, sends and applies. Checks that the preview has named exactly what changes and what is kept, and returns that.
    async fn copy(&self, sites: &[&Site], document: &str) -> Vec<String> {
        let preview = self.preview_with(sites, document).await;
        assert_eq!(preview.refusals, []);
        for site in sites {
            self.send(site).await;
        }
        let events = self.apply(document).await;
        assert!(last(&events).starts_with("Done"), "{events:#?}");

        let mut changed: Vec<String> =
            events.iter().filter_map(|event| event.strip_suffix(" done")).map(str::to_owned).collect();
        let mut planned = preview.steps;
        planned.extend(preview.removals.iter().map(|removal| format!("remove[{}]", removal.item)));
        changed.sort();
        planned.sort();
        assert_eq!(changed, planned, "{events:#?}");
        assert_eq!(self.applier.kept(), preview.kept);
        assert_eq!(self.applier.drifted().await, [""; 0]);
        changed
    }

    async fn copy_site(&self, site: &Site) -> Vec<String> {
        self.copy(&[site], &document(&[site], "", "")).await
    }

    async fn copy_nothing(&self) -> Vec<String> {
        self.copy(&[], &document(&[], "", "")).await
    }
}
