//! The outputs of a member's state machine: actions for its driver, and events.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::Time;
use crate::members::Member;
use crate::wire::packet::PacketError;
use crate::wire::record::Secret;
use crate::wire::stream::StreamError;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// An operation that was requested and takes a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Operation(pub u64);

/// Identifies a query: its Lamport time and its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryId {
    pub time: u64,
    pub id: u32,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    Packet {
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    /// Connect, write the bytes, and pass received data to the state machine.
    Connect {
        stream: StreamId,
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    /// Write to an accepted stream.
    Write {
        stream: StreamId,
        bytes: Vec<u8>,
    },
    /// Close the stream once everything is written; received data can be discarded.
    Close {
        stream: StreamId,
    },
    Event(Event),
    /// The new state of a member, immediately: member events may be held back to be coalesced.
    Changed {
        kind: MemberEvent,
        member: Member,
    },
    Warning(Warning),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberEvent {
    Join,
    Leave,
    Failed,
    Update,
    Reap,
}

/// Events for the application.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    Members {
        kind: MemberEvent,
        members: Vec<Member>,
    },
    User {
        time: u64,
        name: String,
        payload: Vec<u8>,
        coalesce: bool,
    },
    /// A query for this member; respond with `Gossip::respond` until the deadline.
    Query {
        query: QueryId,
        name: String,
        payload: Vec<u8>,
        /// Empty if the sender is an agent older than 0.8.
        from: String,
        deadline: Time,
    },
    /// An acknowledgement of this member's query.
    QueryAck {
        query: QueryId,
        from: String,
    },
    QueryResponse {
        query: QueryId,
        from: String,
        payload: Vec<u8>,
    },
    QueryDone {
        query: QueryId,
        outcome: QueryOutcome,
    },
    JoinDone {
        operation: Operation,
        contacted: usize,
        failures: Vec<JoinFailure>,
    },
    /// The end of changing tags or removing a member: whether all reachable members were notified in time.
    BroadcastDone {
        operation: Operation,
        in_time: bool,
    },
    KeysDone {
        operation: Operation,
        report: KeyReport,
    },
    /// Keys have changed and should be written to the keyring file, the primary one first.
    KeysChanged,
    /// This member has left; there are no further outputs.
    Left,
    /// Most members know this name at another address: this member should stop.
    NameTaken {
        matching: usize,
        responses: usize,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Failed to join {address}: {reason}")]
pub struct JoinFailure {
    pub address: SocketAddr,
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueryOutcome {
    pub acks: usize,
    pub responses: usize,
    /// Alive members that the query was for and that did not respond.
    pub silent: Vec<String>,
    /// Ended before the deadline because all responses had arrived.
    pub early: bool,
}

/// The responses of members to a key operation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyReport {
    pub members: usize,
    pub responses: usize,
    pub errors: usize,
    pub messages: BTreeMap<String, String>,
    /// The number of members that have each key, which is in base64.
    pub keys: BTreeMap<Secret<String>, usize>,
    pub primary_keys: BTreeMap<Secret<String>, usize>,
}

impl KeyReport {
    /// The error in Serf's wording.
    pub fn error(&self) -> Option<String> {
        if self.errors > 0 {
            Some(format!("{}/{} nodes reported failure", self.errors, self.members))
        } else if self.responses < self.members {
            Some(format!("{}/{} nodes reported success", self.responses, self.members))
        } else {
            None
        }
    }
}

/// Why a probe is considered failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The number of members that were asked to ping it as well and support negative responses.
    pub helpers: u32,
    /// How many of them reported no answer. The others were not reached either, which suggests that this member is cut off.
    pub without_answer: u32,
    /// The result of a ping by TCP, if one was tried.
    pub stream: Option<String>,
}

impl std::fmt::Display for Evidence {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("it did not answer our ping")?;
        match (self.without_answer, self.helpers) {
            (_, 0) => {}
            (0, helpers) => write!(formatter, ", and none of the {helpers} members asked to ping it has replied")?,
            (silent, helpers) => write!(formatter, ", nor the pings of {silent} of {helpers} other members")?,
        }
        match &self.stream {
            Some(reason) => write!(formatter, ", and by TCP: {reason}"),
            None => Ok(()),
        }
    }
}

/// Conditions that should be logged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    #[error("rejected a packet from {from}")]
    Packet {
        from: SocketAddr,
        #[source]
        error: PacketError,
    },
    #[error("a stream with {peer} failed")]
    Stream {
        peer: SocketAddr,
        #[source]
        error: StreamError,
    },
    #[error("cannot send a long response to {peer}: {reason}")]
    Untold { peer: SocketAddr, reason: String },
    #[error("rejected the state of {peer}: {reason}")]
    Merge { peer: SocketAddr, reason: String },
    #[error("received a ping for {name} from {from}")]
    ForeignPing { from: SocketAddr, name: String },
    #[error("{name} answers by TCP but not by UDP; is UDP blocked?")]
    StreamOnly { name: String },
    #[error("{name} is suspected: {evidence}")]
    Suspected { name: String, evidence: Evidence },
    /// `first`: no other member suspected it before.
    #[error("{by} suspects {name}")]
    Accused { name: String, by: String, first: bool },
    #[error("{name} has failed, confirmed by {confirmations} others")]
    Failed { name: String, confirmations: usize },
    #[error("refuted a report by {from} that this member is dead or suspected")]
    Refuted { from: String },
    #[error("name conflict: {name} is at {ours}, but another member claims it at {theirs}")]
    Conflict { name: String, ours: SocketAddr, theirs: SocketAddr },
    #[error("{waiting} messages are waiting in the queue of {queue}")]
    Queue { queue: &'static str, waiting: usize },
    #[error("more than {max} streams at once; the one from {peer} is refused")]
    Busy { peer: SocketAddr, max: usize },
}
