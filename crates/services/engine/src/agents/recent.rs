//! Keeps the client of each agent for a moment, so that requests which follow each other need only one TLS handshake.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use muster_types::NodeName;
use parking_lot::Mutex;
use tokio::time::Instant;

/// An older connection says little about whether a node can still be reached.
const AGE_MAX: Duration = Duration::from_secs(2);
/// Each client may hold a file descriptor. Further agents get a client for each use.
const CLIENTS_MAX: usize = 128;

type ByNode<C> = BTreeMap<NodeName, (IpAddr, C)>;

pub(super) struct RecentClients<C> {
    /// None of the clients is older than this time.
    kept: Mutex<(Instant, ByNode<C>)>,
}

impl<C: Clone> RecentClients<C> {
    pub(super) fn new() -> Self {
        Self { kept: Mutex::new((Instant::now(), BTreeMap::new())) }
    }

    pub(super) fn get(&self, node: &NodeName, address: IpAddr, create: impl FnOnce() -> C) -> C {
        let (since, clients) = &mut *self.kept.lock();
        if clients.is_empty() || since.elapsed() > AGE_MAX {
            clients.clear();
            *since = Instant::now();
        }
        if let Some((_, client)) = clients.get(node).filter(|(known, _)| *known == address) {
            return client.clone();
        }

        let client = create();
        if clients.len() < CLIENTS_MAX {
            clients.insert(node.clone(), (address, client.clone()));
        }
        client
    }

    pub(super) fn forget(&self, node: &NodeName) {
        self.kept.lock().1.remove(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_is_shared_until_it_is_old_or_forgotten_or_its_node_has_moved() {
        let recent = RecentClients::new();
        let node: NodeName = "web-1".parse().unwrap();
        let get = |host: u8, new: u32| recent.get(&node, IpAddr::from([10, 0, 0, host]), || new);

        assert_eq!([get(1, 1), get(1, 2), get(2, 3), get(2, 4)], [1, 1, 3, 3]);
        recent.forget(&node);
        assert_eq!([get(2, 5), get(2, 6)], [5, 5]);

        // Use does not keep it young.
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(get(2, 7), 5);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(get(2, 8), 8);
    }

    #[tokio::test(start_paused = true)]
    async fn agents_above_the_limit_share_no_client() {
        let recent = RecentClients::new();
        let get = |number: usize, new: bool| {
            recent.get(&format!("web-{number}").parse().unwrap(), IpAddr::from([10, 0, 0, 1]), || new)
        };
        for number in 1..=CLIENTS_MAX + 1 {
            get(number, false);
        }
        assert_eq!([get(CLIENTS_MAX, true), get(CLIENTS_MAX + 1, true)], [false, true]);
    }
}
