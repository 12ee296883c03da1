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

/// The service on this machine outlives the program that has started it. Only this program's service gets an order to write a disk.
pub(super) async fn use_this_program(metal: &Metal, server: &Server) -> Result<(), ProviderError> {
    if *server != Server::Own {
        return Ok(());
    }
    let link = metal.links.of(server);
    let _no_update = link.updated.lock().await;
    metal.own_service.start_this_program().await.map_err(|error| services::unreachable(server, &error))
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
