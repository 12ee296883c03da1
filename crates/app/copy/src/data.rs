//! Lists and removes files in storage systems.

use muster_app::error::Failure;
use muster_app::units::bytes;
use muster_cluster::context::Context;
use muster_storage::{Entry, Kind, StoragePath};

use crate::{describe, failure, report_while};

/// The entry of a place, and those below it.
pub async fn entries_of(
    place: &StoragePath,
    entry: impl Future<Output = muster_storage::Result<Entry>>,
    is_recursive: bool,
    context: &Context,
) -> Result<(Entry, Vec<Entry>), Failure> {
    let work = async {
        let entry = entry.await?;
        let below = match entry.kind {
            Kind::Folder if is_recursive => place.walk().await?,
            Kind::Folder => place.list().await?,
            _ => Vec::new(),
        };
        Ok((entry, below))
    };
    report_while(work, || describe(&place.counts()), &*context.reporter).await.map_err(failure)
}

/// `None` if the user has declined.
pub async fn remove(place: &StoragePath, is_recursive: bool, context: &Context) -> Result<Option<Vec<Entry>>, Failure> {
    if place.location.ends_with_dots() && !place.is_flat() {
        let message =
            format!("{} does not end with the name of a file or folder, so nothing was removed", place.location);
        return Err(Failure::usage(message, "name what you want to remove, without `.` or `..` at the end"));
    }
    // In an object store, an empty object may mark the folder of its name.
    let own = place.stat_link().await.map_err(failure)?;
    let top = async { if is_recursive && place.is_flat() { place.stat().await } else { Ok(own.clone()) } };
    let (entry, mut below) = entries_of(place, top, is_recursive, context).await?;
    if place.location.ends_with_slash && !entry.is_folder() {
        return Err(Failure::usage(format!("{} is not a folder", place.location), "name it without the last slash"));
    }
    let (files, size) =
        (below.iter().filter(|entry| !entry.is_folder()).count(), below.iter().filter_map(|entry| entry.size).sum());
    if !below.is_empty() && !is_recursive {
        return Err(Failure::usage(
            format!("{} is not empty", place.location),
            "remove it with its content: `--recursive`",
        ));
    }
    if !below.is_empty()
        && !context.confirm(&format!("Remove {} with {files} files, {}?", place.location, bytes(size)))?
    {
        context.reporter.notice("Nothing was removed.");
        return Ok(None);
    }
    let work = async {
        place.remove_below(below.iter().rev().cloned().map(Ok)).await?;
        if own.kind != entry.kind {
            place.remove(own.kind).await?;
        }
        place.remove(entry.kind).await
    };
    report_while(work, || format!("removing {files} files"), &*context.reporter).await.map_err(failure)?;
    below.push(entry);
    Ok(Some(below))
}
