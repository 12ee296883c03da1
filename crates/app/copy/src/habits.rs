//! Protects users who expect slashes to mean what they mean to rsync.

use muster_app::error::Failure;
use muster_app::question::{Question, QuestionKind};
use muster_storage::plan::{differs_from_rsync, is_into};
use muster_storage::{ErrorKind, Excludes, Location, StorageError, StoragePath, name};

use crate::request::Copy;

/// Says where the content of a folder goes, if rsync would put it elsewhere. `machines` precedes the path.
pub(crate) async fn name_targets(
    copy: &Copy<'_>,
    sources: &[StoragePath],
    target: &Location,
    machines: &str,
) -> Result<(), StorageError> {
    let (reporter, is_into) = (&copy.request.reporter, is_into(sources.len(), target));
    for source in sources {
        if reporter.wants_details()
            && differs_from_rsync(&source.location, is_into)
            && source.find().await?.is_some_and(|it| it.is_folder())
        {
            let to = target.join(if is_into { source.location.name() } else { "" });
            reporter.detail(&format!("the content of {} goes into {machines}{to}", source.location));
        }
    }
    Ok(())
}

/// In rsync, a pattern may begin with the name of the copied folder. Here that would exclude nothing, and protect nothing.
pub(crate) async fn check_patterns(copy: &Copy<'_>, sources: &[StoragePath]) -> Result<(), StorageError> {
    let (request, options) = (copy.request, &copy.request.options);
    for source in sources {
        let own = source.location.name();
        for pattern in &options.excludes {
            let Some(rest) = pattern.trim_start_matches('/').strip_prefix(own) else { continue };
            let is_mistaken = rest.len() > 1
                && rest.starts_with('/')
                && source.find().await?.is_some_and(|it| it.is_folder())
                && !has_folder(source, own).await?;
            if !is_mistaken {
                continue;
            }
            let message =
                format!("`--exclude {pattern}` does not match {own}{rest}: patterns begin below the copied folder");
            if options.delete && !options.dry_run && !request.yes {
                let hint = format!("write `--exclude '{rest}'`, or add `--yes` if it is right");
                return Err(StorageError::new(ErrorKind::Invalid, message).hint(hint));
            }
            request.reporter.detail(&format!("{message}, as in `{rest}`"));
        }
    }
    Ok(())
}

/// The name of the source, if `--delete` would remove a folder of that name from the target, which rsync would update.
pub(crate) async fn endangered<'a>(
    copy: &Copy<'_>,
    sources: &'a [StoragePath],
    target: &Location,
) -> Result<Option<&'a str>, StorageError> {
    let (options, [source]) = (&copy.request.options, sources) else { return Ok(None) };
    let own = source.location.name();
    let is_safe = !options.delete
        || options.dry_run
        || copy.request.yes
        || own.is_empty()
        || is_into(1, target)
        || Excludes::new(&options.excludes)?.matches(&name::decode(own), true)
        || !source.stat().await?.is_folder()
        || has_folder(source, own).await?;
    Ok((!is_safe).then_some(own))
}

pub(crate) async fn has_folder(place: &StoragePath, name: &str) -> Result<bool, StorageError> {
    match place.join(name).find().await {
        // Some servers refuse questions about names that do not exist.
        Err(error) if error.kind == ErrorKind::Denied => {
            Ok(place.list().await?.iter().any(|it| it.is_folder() && it.name == name))
        }
        found => Ok(found?.is_some_and(|entry| entry.is_folder())),
    }
}

pub(crate) fn ask(copy: &Copy<'_>, target: &Location, machines: &str, name: &str) -> Result<(), Failure> {
    let folder = format!("{machines}{}", target.join(name));
    let question = format!(
        "Remove {folder}, and all else in {target} that the source lacks? To update that folder instead, end the destination with a slash."
    );
    let question = Question::new(QuestionKind::DeleteFiles, question).about([folder]);
    if copy.request.reporter.confirm(&question)? { Ok(()) } else { Err(Failure::declined("nothing was copied", "")) }
}
