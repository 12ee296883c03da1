//! Tests what clients can do with tickets, which owners store between commands.

use std::net::SocketAddr;
use std::sync::Arc;

use muster_pki::Identity;
use muster_transport::{AgentClient, AgentClients, AgentEndpoint, Credentials, TransportError};

use super::{Loopback, World, web_1};
use crate::AgentConfig;

/// A client that starts with the tickets of the previous one.
fn client(world: &World, identity: &Identity, address: SocketAddr) -> AgentClient {
    let tickets = Some(world.folder.path().join("tickets"));
    let credentials = Credentials { tickets, ..world.credentials(identity) };
    AgentClients::new(&credentials, Arc::new(Loopback)).unwrap().node(AgentEndpoint { node: web_1(), address })
}

#[tokio::test]
async fn a_ticket_tells_the_status_and_gives_no_orders() {
    let world = World::new();
    let (running, _client) = world.enrolled().await;
    let node = world.node_identity("web-2");
    let refused = client(&world, &node, running.address).status().await.unwrap_err();
    assert_eq!(refused.refusal(), Some("operator_required"), "there is no ticket yet, and nodes get none");
    let said = client(&world, &world.operator(), running.address).status().await.unwrap();
    // An attacker has copied the file, but has no operator's certificate.
    let thief = client(&world, &node, running.address);
    assert_eq!(thief.status().await.unwrap().boot_id, said.boot_id);
    for refused in [thief.look().await.map(drop), thief.members(None).await.map(drop)] {
        assert_eq!(refused.unwrap_err().refusal(), Some("operator_required"));
    }
    running.stop().await;
}

#[tokio::test]
async fn a_restarted_agent_is_authenticated_again() {
    let world = World::new();
    let (running, _client) = world.enrolled().await;
    let operator = world.operator();
    client(&world, &operator, running.address).status().await.unwrap();
    running.stop().await;
    let running = world.start();
    assert!(client(&world, &operator, running.address).status().await.unwrap().enrolled);
    let with_new_ticket = client(&world, &world.node_identity("web-2"), running.address);
    assert!(with_new_ticket.status().await.unwrap().enrolled);
    // Another machine now has the address.
    let state_dir = world.folder.path().join("another");
    let another = World::start_with(AgentConfig { state_dir, ..world.config() }).unwrap();
    let refused = client(&world, &operator, another.address).status().await.unwrap_err();
    assert!(matches!(refused, TransportError::NotEnrolled { .. }), "{refused:?}");
    running.stop().await;
    another.stop().await;
}
