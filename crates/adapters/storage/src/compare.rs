//! Compares the content of two files or folders.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use md5::{Digest as _, Md5};
use schemars::JsonSchema;
use serde::Serialize;

use crate::{Entry, Excludes, Kind, Place, Result};

const FILES_AT_ONCE: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    /// Only the source has it.
    Missing,
    /// Only the target has it.
    Extra,
    Different,
}

#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct Comparison {
    /// The number of files with the same content.
    pub equal: u64,
    /// By their paths below the folders.
    pub differences: BTreeMap<String, Difference>,
}

/// The files at a place by their names, which are empty for a single file.
async fn files(place: &Place, entry: Option<Entry>, excludes: &Excludes) -> Result<BTreeMap<String, Entry>> {
    let all = match entry {
        Some(entry) if entry.is_folder() => place.walk(excludes).await?,
        entry => entry.into_iter().map(|entry| Entry { name: String::new(), ..entry }).collect(),
    };
    Ok(all.into_iter().filter(|entry| entry.kind == Kind::File).map(|entry| (entry.name.clone(), entry)).collect())
}

async fn read_md5(place: &Place, entry: &Entry) -> Result<String> {
    let (_, parts) = place.stream(entry).await?;
    let md5 = parts.try_fold(Md5::new(), |md5, part| std::future::ready(Ok(md5.chain_update(part)))).await?;
    Ok(hex::encode(md5.finalize()))
}

/// A stored checksum saves reading a file. It proves only equality, since a tag may merely look like an MD5 sum.
async fn are_equal(one: (Place, Entry), other: (Place, Entry)) -> Result<bool> {
    if one.1.size != other.1.size && one.1.size.min(other.1.size) > 0 {
        return Ok(false);
    }
    let (first, second) = (known_md5(&one.0, &one.1).await?, known_md5(&other.0, &other.1).await?);
    if first == second || (one.1.md5.is_none() && other.1.md5.is_none()) {
        return Ok(first == second);
    }
    Ok(read_md5(&one.0, &one.1).await? == read_md5(&other.0, &other.1).await?)
}

async fn known_md5(place: &Place, entry: &Entry) -> Result<String> {
    match &entry.md5 {
        Some(stored) => Ok(stored.clone()),
        None => read_md5(place, entry).await,
    }
}

/// The target is the copy itself, or for a single file its folder.
pub async fn compare(source: &Place, target: &Place, excludes: &Excludes) -> Result<Comparison> {
    let (entry, mut target, mut there) = (source.stat().await?, target.clone(), target.find().await?);
    if !entry.is_folder() && there.as_ref().is_some_and(Entry::is_folder) {
        target = target.join(&entry.name);
        there = target.find().await?;
    }
    let own = entry.name.clone();
    let (wanted, mut present) = (files(source, Some(entry), excludes).await?, files(&target, there, excludes).await?);
    let progress = &source.connector.progress;
    progress.update(|counts| {
        (counts.files_total, counts.bytes_total) = (wanted.len() as u64, wanted.values().map(|file| file.size).sum());
    });
    let pairs: Vec<_> = wanted.into_values().map(|file| (present.remove(&file.name), file)).collect();
    let (target, mut comparison) = (&target, Comparison::default());
    let checks = stream::iter(pairs).map(|(copy, file)| async move {
        let (name, size) = (file.name.clone(), file.size);
        let difference = match copy {
            Some(copy) => {
                let is_equal = are_equal((source.join(&name), file), (target.join(&name), copy)).await?;
                (!is_equal).then_some(Difference::Different)
            }
            None => Some(Difference::Missing),
        };
        progress.update(|counts| (counts.files, counts.bytes) = (counts.files + 1, counts.bytes + size));
        Result::Ok((name, difference))
    });
    for (name, difference) in checks.buffer_unordered(FILES_AT_ONCE).try_collect::<Vec<_>>().await? {
        match difference {
            Some(difference) => {
                comparison.differences.insert(if name.is_empty() { own.clone() } else { name }, difference);
            }
            None => comparison.equal += 1,
        }
    }
    comparison.differences.extend(present.into_keys().map(|name| (name, Difference::Extra)));
    Ok(comparison)
}
