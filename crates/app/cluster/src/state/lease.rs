//! Takes a cluster's lease for commands of users. The controller yields to them.

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::{Engine, EngineError};
use muster_transport::ControllerClient;
use muster_types::ClusterName;
use serde::de::IgnoredAny;

use crate::context::Context;
use crate::state::{key_holders, rollback};
use crate::store::controller_dir::{ControllerDir, HOLDER};

/// Takes the lease and holds it until the engine is dropped.
pub async fn take(engine: &Engine, cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    // Noticing a loss ends all leases.
    check_database(context).await?;
    match (acquire(engine, cluster, context).await, &context.lock_wait) {
        (Err(locked), Some(wait)) if locked.cause() == ErrorCode::Locked => {
            return Err(Box::pin(wait.wait(locked, engine, cluster, &*context.reporter)).await?);
        }
        (Ok(()), Some(wait)) => wait.finish()?,
        (result, _) => result?,
    }

    key_holders::note_user(cluster, context);

    // From now on, a database that goes back in time also loses the lease.
    check_database(context).await
}

async fn check_database(context: &Context) -> Result<(), Failure> {
    if context.shared()?.is_some() {
        rollback::check(&*context.store()?, context).await?;
    }
    Ok(())
}

async fn acquire(engine: &Engine, cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    match engine.lease(cluster).await {
        Err(EngineError::Locked { lease }) if lease.holder.command == HOLDER => {
            if context.shared()?.is_some() && !ControllerDir::of(&context.paths).socket.exists() {
                let message = format!("the controller on {} is working on cluster {cluster}", lease.holder.host);
                let hint =
                    "try again later, or send the command to the controller, which then yields: see `muster context`";
                return Err(Failure::new(message, hint, ExitStatus::LOCKED));
            }
            context.reporter.notice("The controller is working on this cluster and yields to this command.");
            let client = ControllerClient::local(ControllerDir::of(&context.paths).socket);
            let path = format!("/api/v1/clusters/{cluster}/aside");
            // If the controller does not answer, the second try reports the holder of the lease.
            client.post::<(), IgnoredAny>("the cluster", &path, &()).await.ok();
            Ok(engine.lease(cluster).await?)
        }
        result => Ok(result?),
    }
}
