//! Fetches the inputs of a task or stores its outputs, in the task's folder.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_executor::{DATA_VARIABLE, StagedFile, Staging};
use muster_storage::{
    Access, Connector, ContainerFolder, ErrorKind, InputCache, InputTarget, InputUse, Keystone, StorageError,
    StoragePath, files_below, local, store_output,
};
use muster_task::{DataFile, SharedFile};
use sha2::{Digest as _, Sha256};

/// The result of a task is worth waiting for its storage.
const OUTPUT_RETRY_TIME: Duration = Duration::from_mins(10);
/// How many files an output may have in a folder that all items share. The queue compares each with those of other items.
const COMPARED_FILES_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Fetch,
    Store,
}

/// An output that fails does not stop the others. Also returns the files on which the items of an array must agree.
pub async fn run(
    direction: Direction,
    cache_bytes: u64,
    keystone: Keystone,
    context: &Context,
) -> Result<(ExitStatus, Vec<SharedFile>), Failure> {
    let staging: Staging = serde_json::from_str(&variable(DATA_VARIABLE)).map_err(anyhow::Error::from)?;
    let (folder, access, is_fetch) = (&context.paths.cache, Access::of_process(), direction == Direction::Fetch);
    let verb = if is_fetch { "fetch" } else { "store" };
    let mut connector = Connector::new(keystone, folder.clone());
    if !is_fetch {
        (connector.patience, connector.expects_servers) = (OUTPUT_RETRY_TIME, true);
    }
    let cache = InputCache { folder: folder.join("inputs"), bytes_max: cache_bytes };
    let mount = staging.mount.as_ref().filter(|_| !is_fetch);
    let container = mount.map(|mount| ContainerFolder::new(Path::new("."), Path::new(mount))).transpose()?;
    let (mut errors, mut shared, mut targets) = (Vec::new(), Vec::new(), HashSet::new());
    for staged in &staging.files {
        let file = &staged.file;
        let work = async {
            let (place, path) = (connector.open(&file.url, &access)?, Path::new(&file.path));
            let name = path.file_name().filter(|_| place.location.ends_with_slash).unwrap_or_default();
            let target = if is_fetch { file.path.clone() } else { format!("{}{}", file.url, name.display()) };
            // Folders are merged.
            if !targets.insert(target) && path.is_file() {
                return Err(StorageError::new(ErrorKind::Invalid, "another file of the task has the same target"));
            }
            if is_fetch {
                let target =
                    if staging.is_in_shared_folder { InputTarget::Shared(path) } else { InputTarget::Own(path) };
                let fetched = cache.fetch(&place, target, use_of(staged)).await?;
                let name = place.location.to_string();
                shared.extend(fetched.digest.map(|digest| SharedFile { name, digest, is_output: false }));
                return Ok(fetched.skipped);
            }
            let foreign = container.as_ref().map(|container| container.foreign_links(path)).transpose()?;
            let foreign = foreign.unwrap_or_default();
            let among_others = stored_among_others(staged, &foreign, &place)?;
            let skipped = store(file, staged.pattern.as_ref(), &foreign, &place, folder).await?;
            shared.extend(among_others);
            Ok(skipped)
        };
        match Box::pin(work).await {
            Ok(skipped) => {
                for path in skipped {
                    let is_link = Path::new(&path).is_symlink();
                    let what = if is_link { "a link to no file of the task" } else { "neither a file nor a folder" };
                    context.reporter.notice(&format!("skipped: {path} is {what}"));
                }
            }
            Err(error) => {
                let hint = if error.hint.is_empty() { String::new() } else { format!("; {}", error.hint) };
                errors.push(format!("cannot {verb} {}: {error}{hint}", file.path));
                if is_fetch {
                    break;
                }
            }
        }
    }
    // They come last, since the last line is shown as the cause of the failure.
    for error in &errors {
        context.reporter.notice(error);
    }
    Ok((if errors.is_empty() { ExitStatus::DONE } else { ExitStatus::FAILED }, shared))
}

fn use_of(input: &StagedFile) -> InputUse {
    match input.pattern {
        None => InputUse::Other,
        Some(_) if input.is_of_one_item() => InputUse::OneItem,
        Some(_) => InputUse::AllItems,
    }
}

/// The files that an output puts where the other items of its array store theirs. Other clashes are refused at submission.
fn stored_among_others(
    output: &StagedFile,
    omitted: &[String],
    target: &StoragePath,
) -> Result<Vec<SharedFile>, StorageError> {
    let (path, is_into) = (Path::new(&output.file.path), target.location.ends_with_slash);
    if !output.pattern.as_ref().is_some_and(|pattern| pattern.is_shared(is_into)) {
        return Ok(Vec::new());
    }
    let own_name = path.file_name().filter(|_| is_into || path.is_file()).unwrap_or_default();
    let top = target.location.join(&own_name.to_string_lossy());
    let mut files = files_below(path)?;
    files.retain(|(_, name)| !omitted.contains(name));
    if files.len() > COMPARED_FILES_MAX {
        let message = format!("a run may store at most {COMPARED_FILES_MAX} files in a folder that all items share");
        return Err(StorageError::new(ErrorKind::Invalid, message).hint("write `{{.}}` in the URL"));
    }
    files
        .into_iter()
        .map(|(path, name)| {
            Ok(SharedFile { name: top.join(&name).to_string(), digest: local::md5(&path)?, is_output: true })
        })
        .collect()
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// Returns what it has skipped. It is an error if that leaves out results which are removed with the task's folder.
async fn store(
    file: &DataFile,
    pattern: Option<&DataFile>,
    omitted: &[String],
    target: &StoragePath,
    cache: &Path,
) -> Result<Vec<String>, StorageError> {
    let path = Path::new(&file.path);
    if let Some(pattern) = pattern.filter(|it| path.is_file() && it.is_shared(target.location.ends_with_slash))
        && (pattern.is_shared(true) || !target.find().await?.is_some_and(|found| found.is_folder()))
    {
        return Err(StorageError::new(ErrorKind::Invalid, "all runs of the array would overwrite one file")
            .hint("write `{{.}}` in the URL"));
    }
    let name = [variable("MUSTER_TASK_ID"), variable("MUSTER_ITEM_INDEX"), file.url.clone()].join(" ");
    let skipped =
        store_output(path, omitted, target, &cache.join("outputs").join(hex::encode(Sha256::digest(name)))).await?;
    let (stored, own) = (path.canonicalize()?, std::env::current_dir()?);
    let is_lost = |link: &&String| {
        Path::new(link).canonicalize().is_ok_and(|it| it.is_dir() && it.starts_with(&own) && !it.starts_with(&stored))
    };
    match skipped.iter().find(is_lost) {
        Some(link) => {
            Err(StorageError::new(ErrorKind::Failed, format!("{link} is a link to a folder outside the output"))
                .hint("move that folder into the output"))
        }
        None => Ok(skipped),
    }
}
