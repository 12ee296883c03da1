//! The backend under test, and sample records.

use muster_api::{EVENT_VERSION, Event, EventBody};
use muster_types::{ClientToken, ClusterName, Generation, GroupName, NodeName, Phase, Redacted, RunId, Timestamp};

use crate::{ClusterRecord, Intent, IntentAction, Lease, LeaseHolder, NodeRecord, Reading, Store, StoreError};

/// Long enough that no lease expires while a test runs.
pub const LONG_MS: u64 = 3_600_000;

/// A database that is empty at first.
pub trait Backend: Sync {
    /// Opens a new connection, as another process would.
    fn open(&self) -> Box<dyn Store>;

    /// A holder of leases that stays alive.
    fn holder(&self) -> LeaseHolder;
}

pub(super) async fn lease(backend: &dyn Backend, store: &dyn Store) -> Lease {
    store.acquire(&demo(), &backend.holder(), LONG_MS).await.expect("the lease is free")
}

pub fn demo() -> ClusterName {
    ClusterName::new("demo").expect("a name")
}

pub fn node_name(index: u32) -> NodeName {
    NodeName::new(format!("web-{index}")).expect("a name")
}

pub fn cluster() -> ClusterRecord {
    ClusterRecord {
        name: demo(),
        revision: 0,
        provider: "fake".to_owned(),
        settings: Some("subnet: 10.77.0.0/16".to_owned()),
        further_providers: std::collections::BTreeMap::new(),
        owner_tag: "demo-1".to_owned(),
        reading: Reading::default(),
        file: "demo.yaml".to_owned(),
        created_at: Timestamp::UNIX_EPOCH,
        removing: false,
        scaled: std::collections::BTreeMap::new(),
        leaving: std::collections::BTreeSet::new(),
        term: None,
    }
}

pub fn node(index: u32) -> NodeRecord {
    NodeRecord {
        cluster: demo(),
        name: node_name(index),
        group: GroupName::new("web").expect("a name"),
        revision: 0,
        machine: None,
        token: ClientToken::new(format!("token-{index}")),
        machine_hash: "abc".to_owned(),
        addresses: vec!["10.0.0.1".parse().expect("an address")],
        phase: Phase::Creating,
        since: Timestamp::UNIX_EPOCH,
        reason: String::new(),
        enrol_token: Some(Redacted::new("secret".to_owned())),
        document: None,
        document_hash: None,
        facts: None,
        drained: None,
        is_drain_complete: false,
        agent_release: None,
        is_upgrading: false,
        failed_in_update: None,
        login_defect: None,
        updating_since: None,
        trial: None,
        keep: false,
        data: muster_types::NodeData::default(),
        values: std::collections::BTreeMap::new(),
    }
}

pub fn intent(id: &str, index: u32) -> Intent {
    Intent {
        id: ClientToken::new(id),
        cluster: demo(),
        node: node_name(index),
        action: IntentAction::Create,
        machine: None,
        provider: None,
        begun_at: Timestamp::UNIX_EPOCH,
    }
}

#[track_caller]
pub fn assert_fenced<T: std::fmt::Debug>(result: &Result<T, StoreError>, under: Generation) {
    let fenced = matches!(result, Err(StoreError::Fenced { held, .. }) if *held == under);
    assert!(fenced, "not fenced under generation {under}: {result:?}");
}

#[track_caller]
pub fn assert_conflict<T: std::fmt::Debug>(result: &Result<T, StoreError>, asked: u64, there: u64) {
    let conflict = matches!(result, Err(StoreError::Conflict { expected, found, .. })
        if *expected == asked && *found == there);
    assert!(conflict, "no conflict of {asked} with {there}: {result:?}");
}

pub fn event(number: usize) -> Event {
    Event {
        v: EVENT_VERSION,
        at: Timestamp::UNIX_EPOCH,
        run: RunId::new("run"),
        body: EventBody::Warning { node: None, message: number.to_string() },
    }
}

pub fn numbers(events: &[Event]) -> Vec<usize> {
    events
        .iter()
        .map(|event| match &event.body {
            EventBody::Warning { message, .. } => message.parse().unwrap(),
            other => panic!("not one of ours: {other:?}"),
        })
        .collect()
}
