//! Keeps sandbox copies of files with hosts apart from real clusters.

use muster_app::error::Failure;
use muster_engine::certificates::SANDBOX_COPY;
use muster_engine::compile::Compiled;
use muster_types::ClusterName;

use crate::context::Context;

/// Refuses to turn a real cluster into a copy, or the reverse. `exists`: whether the state has a record or keys of it.
pub(crate) fn require_same_kind(compiled: &Compiled, exists: bool, context: &Context) -> Result<(), Failure> {
    let name = &compiled.spec.name.value;
    match (context.documents_of(name).contains(SANDBOX_COPY)?, compiled.is_sandbox_copy()) {
        (false, true) if exists => Err(Failure::usage(
            format!("cluster {name} exists, and is not a sandbox copy"),
            "give the copy another `--name`",
        )),
        (true, false) => Err(Failure::usage(
            format!("cluster {name} is a sandbox copy, and cannot become a real cluster"),
            format!("choose another name, or remove it first: `muster down {name}`"),
        )),
        _ => Ok(()),
    }
}

/// Called before a new copy gets its keys.
pub(crate) fn mark(name: &ClusterName, context: &Context) -> Result<(), Failure> {
    context.documents_of(name).put_json(SANDBOX_COPY, &true)?;
    context.reporter.notice(&format!(
        "{name} is a sandbox copy, with secrets and CAs of its own and without an uplink; select it with `-c {name}`"
    ));
    Ok(())
}
