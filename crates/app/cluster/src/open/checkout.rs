//! Decides whether the file at a cluster's recorded path builds on its current version.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_store::ClusterRecord;

use crate::context::Context;
use crate::file::target::undoes_others;
use crate::file::{origin, saved_files};
use crate::versions::bundle::Bundle;
use crate::versions::{self, History};

/// The file at the recorded path. Tells the user if it is missing.
pub(super) fn find(record: &ClusterRecord, context: &Context) -> Option<PathBuf> {
    let file = saved_files::accessible_file(record, context);
    // A remote client may never have had the file.
    if file.is_none() && context.caller.is_none() && !matches!(record.file.as_str(), "" | "-") {
        let file = saved_files::shown(&record.file, context);
        context.reporter.notice(&format!("{file} not found: using the copy saved at the last `up` of {}", record.name));
    }
    file
}

/// Returns that file if the latest version came from this very checkout, and it has not gone back to an earlier one.
pub(super) fn compile_if_current(record: &ClusterRecord, context: &Context) -> Result<Option<Compiled>, Failure> {
    let Some(file) = find(record, context) else { return Ok(None) };
    let history = History::read(record, context)?;
    let index = &history.index;
    let Some(current) = index.get(index.current) else { return context.compile_again(record, &file).map(Some) };

    // A version without an author has only its path, which is enough if no other machine shares the state.
    let is_origin = current.checkouts.contains(&origin::checkout(&file, context))
        || (current.author.is_none() && context.shared()?.is_none());
    let digest_of = |compiled: &Compiled| -> Result<String, Failure> {
        Ok(Bundle::collect(compiled, context)?.digest(&*compiled.content_source())?)
    };
    if is_origin && !index.keeps_former() {
        let mut compiled = context.compile_again(record, &file)?;
        let digest = digest_of(&compiled)?;
        if digest == current.digest
            && let Some(stored) = versions::current::read(&context.documents_of(&record.name))?
        {
            compiled.has_private_files = stored.bundle.has_private_files;
        }
        let is_older = index.versions.iter().any(|version| version.digest == digest)
            || origin::lacks_commit(&file, current.commit.as_deref(), context)
            || undoes_others(&history, &compiled, context)?;
        if digest == current.digest || !is_older {
            return Ok(Some(compiled));
        }
    } else if let Ok(compiled) = context.quiet().compile_again(record, &file)
        && digest_of(&compiled)? == current.digest
    {
        return Ok(None);
    }

    let file = saved_files::shown(&record.file, context);
    context.reporter.notice(&format!("using {}; {file} differs, and only `muster up` applies it", current.title()));
    Ok(None)
}
