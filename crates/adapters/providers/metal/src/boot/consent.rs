//! Holds an order to write a disk at its boot service, so that it ends with this process.

use std::convert::Infallible;
use std::time::Duration;

use muster_provider::ProviderError;
use tokio::sync::watch;

use super::link::Server;
use super::services;
use crate::metal::Metal;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A service and the id of an order.
pub(super) type Held = Option<(Server, String)>;

/// Fails unless the service withdraws orders that nobody holds.
pub(super) async fn require_support(metal: &Metal, server: &Server) -> Result<(), ProviderError> {
    let unreachable = |error| services::unreachable(server, &error);
    let ask = async || {
        let answer = services::connect(metal, server).await.map_err(unreachable)?.require_holds().await;
        answer.map_err(|error| services::failed(server, &error))
    };
    if *server == Server::Own {
        let link = metal.links.of(server);
        let _no_update = link.updated.lock().await;
        if ask().await.is_err() {
            metal.own_service.end_process().await.map_err(unreachable)?;
            metal.own_service.start().await.map_err(unreachable)?;
        }
    }
    ask().await
}

/// Follows the value until it is dropped.
pub(super) async fn hold(metal: &Metal, mut held: watch::Receiver<Held>) -> Infallible {
    loop {
        let current = held.borrow_and_update().clone();
        let holding = async {
            let Some((server, order)) = current else { return std::future::pending().await };
            if let Ok(mut client) = services::connect(metal, &server).await {
                client.hold(&order).await;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        tokio::select! {
            // Dropping the request withdraws the earlier order.
            Ok(()) = held.changed() => {}
            () = holding => {}
        }
    }
}
