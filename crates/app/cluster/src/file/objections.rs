//! Refuses the file of a user because of its objections, which a stored version may have.

use muster_app::error::Failure;
use muster_doc::Diagnostic;
use muster_engine::Prepared;
use muster_engine::compile::Compiled;
use muster_store::ClusterRecord;

use crate::context::Context;
use crate::file::saved_files;

/// For a file that is only checked.
pub async fn check(compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    // Most files have none, and are checked without the state.
    if compiled.objections(|| None).is_empty() {
        return Ok(());
    }
    let record = record_of(compiled, context).await?;
    refuse(compiled, compiled.objections(|| applied(record.as_ref(), context)))
}

/// A cluster that does not exist has no access to end, and is refused before it gets keys.
pub(crate) async fn check_if_new(compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    if record_of(compiled, context).await?.is_some() {
        return Ok(());
    }
    refuse(compiled, compiled.objections(|| None))
}

/// A plan that ends access is not refused, but limited to that.
pub(crate) async fn check_plan(compiled: &Compiled, prepared: &mut Prepared, context: &Context) -> Result<(), Failure> {
    let record = record_of(compiled, context).await?;
    let found = compiled.objections_on(prepared.systems(), || applied(record.as_ref(), context));
    if found.is_empty() || !prepared.limit_to_revocations("the file has mistakes") {
        return refuse(compiled, found);
    }
    context.reporter.diagnostics(&found, &compiled.sources);
    context.reporter.warning("the plan ends access, so that part is carried out although the file has mistakes");
    Ok(())
}

fn applied(record: Option<&ClusterRecord>, context: &Context) -> Option<Compiled> {
    saved_files::compile(record?, context).ok().filter(|applied| applied.version.is_some())
}

fn refuse(compiled: &Compiled, diagnostics: Vec<Diagnostic>) -> Result<(), Failure> {
    if diagnostics.is_empty() {
        return Ok(());
    }
    Err(Failure::Rejected { sources: compiled.sources.clone(), diagnostics })
}

async fn record_of(compiled: &Compiled, context: &Context) -> Result<Option<ClusterRecord>, Failure> {
    if !context.has_state() {
        return Ok(None);
    }
    Ok(context.store()?.cluster(&compiled.spec.name.value).await?)
}
