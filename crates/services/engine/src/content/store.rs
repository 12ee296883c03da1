//! Keeps the content of a cluster among its documents, once for each hash.
//!
//! `data/HASH` has the first chunk of a content, and `data/HASH.N` the others. The first chunk is written last and deleted
//! first, so it exists only while the content is whole and verified. In the same way, a document below `roots` is created
//! before the content of a file or a tree, and says whether all of that is there.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};

use muster_cloudinit::content::{Content, ContentHash};
use muster_store::{COPIED_CONTENT, Documents, StoreError, Write};
use serde::{Deserialize, Serialize};

use crate::compile::files::{ContentSource, Root, Verified};

const DATA: &str = "data";
const ROOTS: &str = "roots";
/// Part of the stored format. A move of the state holds 200 documents at a time.
const CHUNK_BYTES: u64 = 256 << 10;
/// One commit is short enough for other writers to wait for it.
const COMMIT_BYTES: usize = 4 << 20;
const COMMIT_WRITES: usize = 256;

#[derive(Debug, Clone)]
pub struct ContentStore(Documents);

/// What has to be added for some files and trees.
#[derive(Debug, Default)]
pub struct Lacking {
    roots: Vec<Root>,
    /// Each once. A manifest comes before its files.
    pub contents: Vec<Content>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Mark {
    root: Root,
    is_complete: bool,
}

/// Writes that are committed in their order, several at a time.
struct Batch<'a> {
    documents: &'a Documents,
    /// Called before each commit.
    check: &'a dyn Fn() -> io::Result<()>,
    writes: Vec<Write>,
    bytes: usize,
}

struct Chunks {
    data: Documents,
    content: Content,
    number: u64,
    chunk: Cursor<Vec<u8>>,
}

impl ContentStore {
    /// `cluster` has the documents of the cluster.
    pub fn of(cluster: &Documents) -> Self {
        Self(cluster.at(COPIED_CONTENT))
    }

    /// The files and trees of which it has anything.
    pub fn roots(&self) -> Result<Vec<Root>, StoreError> {
        Ok(self.marks()?.into_keys().collect())
    }

    /// Those of the files and trees that it does not have completely.
    pub fn incomplete(&self, roots: impl IntoIterator<Item = Root>) -> Result<Vec<Root>, StoreError> {
        let roots: BTreeSet<Root> = roots.into_iter().collect();
        if roots.is_empty() {
            return Ok(Vec::new());
        }
        let marks = self.marks()?;
        Ok(roots.into_iter().filter(|root| marks.get(root) != Some(&true)).collect())
    }

    /// Those of the contents that it does not have, each once.
    pub fn absent(&self, mut contents: Vec<Content>) -> Result<Vec<Content>, StoreError> {
        if !contents.is_empty() {
            let mut known: BTreeSet<ContentHash> =
                self.0.at(DATA).names()?.iter().filter_map(|name| name.parse().ok()).collect();
            contents.retain(|content| known.insert(content.hash));
        }
        Ok(contents)
    }

    /// Reads no manifest of a tree that is complete.
    pub fn lacking(&self, roots: impl IntoIterator<Item = Root>, source: &dyn ContentSource) -> io::Result<Lacking> {
        let roots = self.incomplete(roots)?;
        let mut contents = Vec::new();
        for root in &roots {
            contents.extend(root.contents(source)?);
        }
        Ok(Lacking { roots, contents: self.absent(contents)? })
    }

    /// The caller holds the lease. An error of `check` stops the work, and the next call continues it.
    pub fn add(
        &self,
        lacking: &Lacking,
        source: &dyn ContentSource,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut batch = Batch { documents: &self.0, check, writes: Vec::new(), bytes: 0 };
        batch.mark(&lacking.roots, false)?;
        for content in &lacking.contents {
            let mut input = source.open(*content)?;
            let first = read_chunk(&mut input)?;
            for number in 1..content.size.div_ceil(CHUNK_BYTES) {
                batch.push(Write::put(format!("{DATA}/{}.{number}", content.hash), read_chunk(&mut input)?))?;
            }
            batch.push(Write::put(format!("{DATA}/{}", content.hash), first))?;
        }
        batch.mark(&lacking.roots, true)?;
        batch.commit()
    }

    /// Deletes all but the contents with these hashes, and the files of the trees among them. Deletes nothing if the manifest
    /// of such a tree cannot be read. The caller holds the lease.
    pub fn retain(&self, named: &BTreeSet<ContentHash>, check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        let (kept, unused): (BTreeMap<Root, bool>, BTreeMap<Root, bool>) =
            self.marks()?.into_iter().partition(|(root, _)| named.contains(&root.content.hash));
        if unused.is_empty() {
            return Ok(());
        }
        let mut wanted = named.clone();
        for (root, is_complete) in kept {
            match root.contents(self) {
                // Its manifest would have been stored first.
                Err(error) if !is_complete && error.kind() == io::ErrorKind::NotFound => {}
                contents => wanted.extend(contents?.iter().map(|content| content.hash)),
            }
        }

        let unused: Vec<Root> = unused.into_keys().collect();
        let mut batch = Batch { documents: &self.0, check, writes: Vec::new(), bytes: 0 };
        batch.mark(&unused, false)?;
        for name in self.0.at(DATA).names()? {
            let hash = name.split('.').next().and_then(|hash| hash.parse::<ContentHash>().ok());
            if hash.is_some_and(|hash| !wanted.contains(&hash)) {
                batch.push(Write::Remove { name: format!("{DATA}/{name}") })?;
            }
        }
        for root in unused {
            batch.push(Write::Remove { name: name_of(root) })?;
        }
        batch.commit()
    }

    pub(super) fn open_unverified(&self, content: Content) -> io::Result<Box<dyn Read + Send>> {
        let data = self.0.at(DATA);
        let chunk = chunk_at(&data, &content.hash.to_string())?;
        Ok(Box::new(Chunks { data, content, number: 0, chunk }))
    }

    /// With whether each is complete.
    fn marks(&self) -> Result<BTreeMap<Root, bool>, StoreError> {
        let marks = self.0.at(ROOTS);
        // The name of the document would show a hash.
        let damaged = |_| StoreError::Damaged { name: marks.full_name(""), detail: "a mark is invalid".to_owned() };
        let read = |found| marks.parse::<Mark>(&found).map(|mark| (mark.root, mark.is_complete)).map_err(damaged);
        marks.list()?.into_iter().map(read).collect()
    }
}

impl ContentSource for ContentStore {
    fn open(&self, content: Content) -> io::Result<Box<dyn Read + Send>> {
        Ok(Verified::boxed(self.open_unverified(content)?, content, "its copy in the state is damaged".to_owned()))
    }
}

impl Batch<'_> {
    fn mark(&mut self, roots: &[Root], is_complete: bool) -> io::Result<()> {
        roots.iter().try_for_each(|&root| self.push(Write::json(name_of(root), &Mark { root, is_complete })?))
    }

    fn push(&mut self, write: Write) -> io::Result<()> {
        if let Write::Put { content, .. } = &write {
            self.bytes += content.len();
        }
        self.writes.push(write);
        if self.bytes >= COMMIT_BYTES || self.writes.len() >= COMMIT_WRITES { self.commit() } else { Ok(()) }
    }

    fn commit(&mut self) -> io::Result<()> {
        if !self.writes.is_empty() {
            (self.check)()?;
            self.documents.commit(std::mem::take(&mut self.writes))?;
            self.bytes = 0;
        }
        Ok(())
    }
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_used_up = self.chunk.position() >= self.chunk.get_ref().len() as u64;
        if is_used_up && self.number + 1 < self.content.size.div_ceil(CHUNK_BYTES) {
            self.chunk = chunk_at(&self.data, &format!("{}.{}", self.content.hash, self.number + 1))?;
            self.number += 1;
        }
        self.chunk.read(buffer)
    }
}

fn chunk_at(data: &Documents, name: &str) -> io::Result<Cursor<Vec<u8>>> {
    let found = data.get(name)?.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the state does not have it"))?;
    Ok(Cursor::new(found.content))
}

fn read_chunk(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::new();
    input.take(CHUNK_BYTES).read_to_end(&mut chunk)?;
    Ok(chunk)
}

fn name_of(root: Root) -> String {
    format!("{ROOTS}/{}-{}", if root.is_tree { "tree" } else { "file" }, root.content.hash)
}

#[cfg(test)]
mod tests {
    use muster_cloudinit::content::{Entry, EntryKind, Manifest};

    use super::*;

    /// What it answers for each content, whether or not that is right.
    #[derive(Default)]
    struct Source(BTreeMap<Content, Vec<u8>>);

    impl ContentSource for Source {
        fn open(&self, content: Content) -> io::Result<Box<dyn Read + Send>> {
            Ok(Verified::boxed(Cursor::new(self.0[&content].clone()), content, "changed".to_owned()))
        }
    }

    impl Source {
        fn add(&mut self, bytes: &[u8]) -> Content {
            self.0.insert(Content::of(bytes), bytes.to_vec());
            Content::of(bytes)
        }

        fn tree(&mut self, files: &[&[u8]]) -> Root {
            let entries = files.iter().zip(b'a'..).map(|(bytes, name)| Entry {
                path: vec![name],
                kind: EntryKind::File { content: self.add(bytes), is_program: false },
            });
            let manifest = Manifest::new(entries.collect()).unwrap();
            Root { content: self.add(&manifest.encode()), is_tree: true }
        }
    }

    fn add(store: &ContentStore, root: Root, source: &Source) -> io::Result<usize> {
        let lacking = store.lacking([root], source)?;
        store.add(&lacking, source, &|| Ok(())).map(|()| lacking.contents.len())
    }

    #[test]
    fn trees_share_their_files_and_only_unnamed_content_is_deleted() {
        let documents = Documents::in_memory();
        let (store, mut source) = (ContentStore::of(&documents), Source::default());
        let large: Vec<u8> = (0..=250).cycle().take(600_000).collect();
        let old = source.tree(&[&large, b"old", b""]);
        let new = source.tree(&[&large, b"new", b"new"]);
        assert_eq!([old, new, new].map(|root| add(&store, root, &source).unwrap()), [4, 2, 0]);

        store.retain(&[new.content.hash].into(), &|| Ok(())).unwrap();
        assert_eq!(store.roots().unwrap(), [new]);
        assert!(store.bytes(Content::of(&large)).unwrap() == large);
        assert_eq!(store.bytes(Content::of(b"old")).unwrap_err().kind(), io::ErrorKind::NotFound);

        store.retain(&BTreeSet::new(), &|| Ok(())).unwrap();
        assert!(documents.is_empty().unwrap());
    }

    #[test]
    fn a_file_that_has_changed_is_not_stored_and_its_remains_are_deleted() {
        let documents = Documents::in_memory();
        let (store, mut source) = (ContentStore::of(&documents), Source::default());
        let root = Root { content: source.add(&vec![1; 5 << 20]), is_tree: false };
        source.0.get_mut(&root.content).unwrap()[0] = 2;

        assert_eq!(add(&store, root, &source).unwrap_err().to_string(), "changed");
        assert_eq!(store.absent(vec![root.content]).unwrap(), [root.content]);
        assert_eq!(store.incomplete([root]).unwrap(), [root]);
        store.retain(&BTreeSet::new(), &|| Ok(())).unwrap();
        assert!(documents.is_empty().unwrap());
    }

    #[test]
    fn nothing_is_deleted_while_a_named_manifest_is_damaged() {
        let (store, mut source) = (ContentStore::of(&Documents::in_memory()), Source::default());
        let [old, new] = [source.tree(&[b"shared", b"old"]), source.tree(&[b"shared"])];
        for root in [old, new] {
            add(&store, root, &source).unwrap();
        }
        store.0.put(&format!("{DATA}/{}", new.content.hash), "garbage").unwrap();

        store.retain(&[new.content.hash].into(), &|| Ok(())).unwrap_err();
        assert_eq!(store.bytes(Content::of(b"old")).unwrap(), b"old");
    }
}
