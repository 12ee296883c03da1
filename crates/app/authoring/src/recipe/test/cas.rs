//! Creates the named CAs that the cluster of a test needs, and removes them afterwards.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::resources::certificates::renewal::clusters_using;
use muster_engine::compile::Compiled;
use muster_pki::named::{Authorities, NewCa};

/// Returns the names of the new ones.
pub(super) fn create_missing(compiled: &Compiled, context: &Context) -> Result<Vec<String>, Failure> {
    let (authorities, mut created) = (Authorities::new(&context.documents()), Vec::new());
    for name in compiled.named_cas() {
        if !authorities.names()?.contains(&name) {
            authorities.create(&name, &NewCa::default())?;
            context.reporter.detail(&format!("Created the CA {name} for the test."));
            created.push(name);
        }
    }
    Ok(created)
}

/// Keeps one that somebody else has begun to use.
pub(super) async fn remove_unused(names: &[String], context: &Context) -> Result<(), Failure> {
    let authorities = Authorities::new(&context.documents());
    for name in names {
        let has_only_nodes = authorities.open(name)?.records()?.iter().all(|record| record.holder.is_some());
        if has_only_nodes && clusters_using(name, context).await?.is_empty() {
            authorities.remove(name)?;
        }
    }
    Ok(())
}
