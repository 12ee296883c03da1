//! Decides which signed commands this node accepts. The gossip key does not prove who sent a message, so each one is
//! checked.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use muster_pki::{SignedCommand, SignedCommandError};
use muster_types::{Generation, NodeSet, Timestamp};

use crate::node::records::{self, Loss};

/// Limit for remembered commands, which are kept until they expire. Anyone who can sign commands could exceed it.
const TAKEN_MAX: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub(super) enum Refused {
    #[error(transparent)]
    SignedCommand(#[from] SignedCommandError),
    #[error("it was signed for another {0}")]
    Name(&'static str),
    #[error("it is for other nodes")]
    Target,
    #[error("its generation is {offered}, but this node has already accepted generation {newest}")]
    Generation { offered: Generation, newest: Generation },
    #[error("it was already accepted once")]
    Replayed,
    #[error("there are too many unexpired commands")]
    Full,
    #[error("cannot store that it was accepted")]
    Store(#[source] io::Error),
}

/// The node that checks a command: its name, and the newest generation it has accepted.
pub(super) struct CommandRecipient<'a> {
    pub(super) node: &'a str,
    pub(super) newest: Generation,
    pub(super) now: Timestamp,
}

/// Accepted commands that have not expired, with their expiry times. Written to disk before a program starts.
#[derive(Debug)]
pub(super) struct Ledger {
    path: PathBuf,
    taken: BTreeMap<String, i64>,
}

impl Ledger {
    pub(super) fn open(path: PathBuf) -> Self {
        let taken = records::read_or_set_aside(&path, Loss::Other).ok().flatten().unwrap_or_default();
        Self { path, taken }
    }

    /// Accepts a command once, if it is for this node. `kind` and `name` are those of the gossip message that contained it.
    pub(super) fn take(
        &mut self,
        order: &SignedCommand,
        kind: &'static str,
        name: &str,
        taker: &CommandRecipient<'_>,
    ) -> Result<(), Refused> {
        self.verify(order, kind, name, taker)?;
        self.taken.retain(|_, expires_at| *expires_at + SignedCommand::skew_seconds() >= taker.now.as_second());
        if self.taken.len() >= TAKEN_MAX {
            return Err(Refused::Full);
        }
        self.taken.insert(order.id.clone(), order.expires_at);
        records::write(&self.path, &self.taken).map_err(Refused::Store)
    }

    fn verify(
        &self,
        order: &SignedCommand,
        kind: &'static str,
        name: &str,
        taker: &CommandRecipient<'_>,
    ) -> Result<(), Refused> {
        if order.kind != kind || order.name != name {
            return Err(Refused::Name(kind));
        }
        if !is_among(&order.targets, taker.node) {
            return Err(Refused::Target);
        }
        if order.generation < taker.newest {
            return Err(Refused::Generation { offered: order.generation, newest: taker.newest });
        }
        if self.taken.contains_key(&order.id) { Err(Refused::Replayed) } else { Ok(()) }
    }
}

fn is_among(targets: &str, node: &str) -> bool {
    let Ok(set) = NodeSet::parse(targets) else { return false };
    set == NodeSet::all() || set.names().is_some_and(|names| names.contains(&node))
}

#[cfg(test)]
mod tests {
    use muster_types::ClusterName;

    use super::*;

    fn order(id: &str, targets: &str) -> SignedCommand {
        SignedCommand {
            cluster: ClusterName::new("demo").unwrap(),
            kind: "event".to_owned(),
            name: "deploy".to_owned(),
            targets: targets.to_owned(),
            id: id.to_owned(),
            generation: Generation(3),
            expires_at: Timestamp::now().as_second() + 60,
            payload: Vec::new(),
        }
    }

    #[test]
    fn an_order_is_taken_once_also_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("orders.json");
        let taker = |seconds: i64| CommandRecipient {
            node: "web-2",
            newest: Generation(3),
            now: Timestamp::from_second(Timestamp::now().as_second() + seconds).unwrap(),
        };
        let mut ledger = Ledger::open(path.clone());
        ledger.take(&order("a", "web-[1-3]"), "event", "deploy", &taker(0)).unwrap();
        assert!(matches!(ledger.take(&order("a", "*"), "event", "deploy", &taker(0)), Err(Refused::Replayed)));
        let mut ledger = Ledger::open(path);
        assert!(matches!(ledger.take(&order("a", "*"), "event", "deploy", &taker(0)), Err(Refused::Replayed)));
        ledger.take(&order("b", "*"), "event", "deploy", &taker(3600)).unwrap();
        assert_eq!(ledger.taken.len(), 1, "expired commands are removed");
    }

    #[test]
    fn what_is_not_for_this_node_is_not_taken() {
        let folder = tempfile::tempdir().unwrap();
        let mut ledger = Ledger::open(folder.path().join("orders.json"));
        let taker = |newest| CommandRecipient { node: "web-2", newest: Generation(newest), now: Timestamp::now() };
        let mut take =
            |targets: &str, kind, name, newest| ledger.take(&order("a", targets), kind, name, &taker(newest));
        assert!(matches!(take("web-[3-4]", "event", "deploy", 3), Err(Refused::Target)));
        assert!(matches!(take("web-20", "event", "deploy", 3), Err(Refused::Target)));
        assert!(matches!(take("*", "event", "reboot", 3), Err(Refused::Name("event"))));
        assert!(matches!(take("*", "query", "deploy", 3), Err(Refused::Name("query"))));
        assert!(matches!(take("*", "event", "deploy", 4), Err(Refused::Generation { .. })));
        take("web-2", "event", "deploy", 2).unwrap();
    }
}
