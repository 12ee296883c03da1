//! Reads and writes the versions of a cluster in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cloudinit::content::Content;
use muster_engine::ContentStore;
use muster_engine::compile::files::{Root, Scan};
use muster_store::{ClusterRecord, Documents, Write};
use muster_types::ClusterName;
use serde::Deserialize;

use super::current;
use super::index::{Index, Version};
use crate::context::Context;
use crate::versions::bundle::Bundle;
use crate::versions::listing::Listing;

pub(crate) const PREFIX: &str = "versions";
const INDEX: &str = "versions/index";

/// The versions of a cluster, as they were when they were read.
pub struct History {
    pub index: Index,
    pub(crate) cluster: ClusterName,
    documents: Documents,
}

/// The part of a stored bundle that names content.
#[derive(Deserialize)]
struct Copies {
    #[serde(default)]
    copies: BTreeMap<String, Scan>,
}

impl History {
    pub fn read(record: &ClusterRecord, context: &Context) -> Result<Self, Failure> {
        Self::of(&record.name, context)
    }

    /// The same for a cluster that need not be recorded yet.
    pub(crate) fn of(cluster: &ClusterName, context: &Context) -> Result<Self, Failure> {
        let documents = context.documents_of(cluster);
        let index = documents.json(INDEX)?.unwrap_or_default();
        Ok(Self { index, cluster: cluster.clone(), documents })
    }

    pub fn version(&self, number: u64) -> Result<&Version, Failure> {
        self.index.get(number).ok_or_else(|| self.missing(number))
    }

    pub(crate) fn bundle(&self, number: u64) -> Result<Bundle, Failure> {
        self.documents.json(&name_of(number))?.ok_or_else(|| self.missing(number))
    }

    pub(crate) fn content(&self) -> ContentStore {
        ContentStore::of(&self.documents)
    }

    pub(super) fn listing(&self, number: u64) -> Result<Listing, Failure> {
        Ok(self.bundle(number)?.listing(&self.content())?)
    }

    /// The files and trees that a version names by hash.
    pub(crate) fn roots(&self, number: u64) -> Result<BTreeSet<Root>, Failure> {
        let Copies { copies } = self.documents.json(&name_of(number))?.ok_or_else(|| self.missing(number))?;
        Ok(copies.values().map(|scan| scan.root).collect())
    }

    /// Stores the files of the version that `change` leaves as the latest, in one commit with the list. Its
    /// content must have been stored.
    pub(crate) fn add(&self, bundle: &Bundle, change: impl Fn(&mut Index)) -> Result<(), Failure> {
        self.documents.update(INDEX, |found| {
            let mut index: Index = found.map(|found| self.documents.parse(&found)).transpose()?.unwrap_or_default();
            let former = index.latest_number();
            change(&mut index);
            if let [.., before, latest] = &mut index.versions[..]
                && latest.number != former
            {
                before.replaced_bytes = self.replaced_bytes(before.number, bundle);
            }
            if let Some(latest) = index.versions.last_mut() {
                latest.bytes = bundle.bytes();
            }

            let mut writes = vec![Write::json(name_of(index.latest_number()), bundle)?];
            if !index.keeps_former() {
                writes.extend(current::writes(index.current, bundle)?);
            }
            writes.extend(index.trim().into_iter().map(|number| Write::Remove { name: name_of(number) }));
            writes.push(Write::json(INDEX, &index)?);
            Ok((writes, ()))
        })
    }

    /// The figure only decides how long the version is kept, so a damaged version must not stop the next one.
    fn replaced_bytes(&self, number: u64, next: &Bundle) -> u64 {
        let store = self.content();
        let contents = |roots: &BTreeSet<Root>| -> io::Result<BTreeSet<Content>> {
            let lists = roots.iter().map(|root| root.contents(&store)).collect::<io::Result<Vec<_>>>()?;
            Ok(lists.into_iter().flatten().collect())
        };
        let count = || -> Result<u64, Failure> {
            let new = next.roots();
            let replaced = &self.roots(number)? - &new;
            if replaced.is_empty() {
                return Ok(0);
            }
            Ok(contents(&replaced)?.difference(&contents(&new)?).map(|content| content.size).sum())
        };
        count().unwrap_or_else(|failure| {
            tracing::warn!(error = failure.message(), "cannot measure the content of version {number}");
            0
        })
    }

    /// Stores files as a new version that all nodes have, and of whose run nothing is known.
    pub(crate) fn add_without_author(&self, bundle: &Bundle) -> Result<(), Failure> {
        let digest = bundle.digest(&self.content())?;
        self.add(bundle, |index| {
            let (number, base) = (index.latest_number() + 1, index.current);
            index.versions.push(Version { number, base, digest: digest.clone(), ..Version::default() });
            index.current = number;
            index.nodes.clear();
        })
    }

    /// Changes the stored list, and returns it. Writes nothing for a cluster that has been removed meanwhile.
    pub(crate) fn update(&self, change: impl Fn(&mut Index)) -> Result<Index, Failure> {
        self.documents.update(INDEX, |found| {
            let Some(found) = found else { return Ok((Vec::new(), Index::default())) };
            let before: Index = self.documents.parse(&found)?;
            let mut index = before.clone();
            change(&mut index);

            let mut writes = Vec::new();
            if index.current != before.current {
                writes = current::writes(index.current, &self.bundle(index.current)?)?;
            }
            if index != before {
                writes.push(Write::json(INDEX, &index)?);
            }
            Ok((writes, index))
        })
    }

    fn missing(&self, number: u64) -> Failure {
        let cluster = &self.cluster;
        let message = if (1..self.index.latest_number()).contains(&number) {
            format!("version {number} of cluster {cluster} is no longer kept")
        } else {
            format!("cluster {cluster} has no version {number}")
        };
        Failure::new(message, format!("`muster history -c {cluster}` lists its versions"), ExitStatus::FAILED)
    }
}

pub(crate) fn name_of(number: u64) -> String {
    format!("{PREFIX}/{number}")
}
