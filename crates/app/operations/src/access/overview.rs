//! Lists the SSH keys of all nodes with their owners, and who has held the state.

use muster_api::access::{Credentials, KeySearch};
use muster_app::error::Failure;
use muster_cluster::context::Context;

use super::of_cluster::ClusterAccess;
use super::report::AccessReport;
use super::{holders, key_findings};

/// Changes nothing.
pub async fn list(context: &Context) -> Result<AccessReport, Failure> {
    let (mut report, mut clusters) = (AccessReport::default(), Vec::new());
    for record in context.store()?.clusters().await? {
        match Box::pin(ClusterAccess::open(&record, context)).await {
            Ok(cluster) => clusters.push(cluster),
            Err(failure) => report.add_unreached(&record.name, Err::<Vec<_>, _>(failure)),
        }
    }
    for cluster in &mut clusters {
        cluster.list_keys(KeySearch::default()).await?;
    }

    let owners = key_findings::owners(&clusters, context)?;
    for cluster in &clusters {
        key_findings::list(cluster, cluster.keys().collect(), &owners, &mut report);
        cluster.add_problems(&mut report);
    }
    holders::add_to(&mut report, &clusters, |_| false, &Credentials::default(), context)?;
    Ok(report)
}
