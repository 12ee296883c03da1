//! Gossip membership: how a node joins the gossip, and how one of its members sees the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use muster_types::{Generation, NodeName, Redacted, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::AgentRoute;

/// TCP and UDP port of the gossip.
pub const GOSSIP_PORT: u16 = 7376;

/// Makes a member tell the others that these nodes were removed permanently.
pub const FORGET_NODES: AgentRoute<[NodeName], ()> = AgentRoute::post("the gossip", "/members/forget");

/// The body of `POST /v1/join`, by which a node joins the gossip. The response is a `StatusReply`, sent once the node has
/// synchronised with one of the contacts, or has tried for a while. Repeating the request changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub generation: Generation,
    /// Keys of 16, 24 or 32 bytes in base64. The first one encrypts, all of them decrypt.
    pub keys: Vec<Redacted<String>>,
    #[serde(flatten)]
    pub place: GossipConfig,
    /// Existing members to contact; none for the first node.
    pub contacts: Vec<SocketAddr>,
}

/// A node's settings for the gossip, from the cluster file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipConfig {
    /// The port for TCP and UDP.
    pub port: u16,
    /// The address for metrics, which anyone can read over plain HTTP.
    #[serde(default)]
    pub metrics_port: Option<u16>,
    /// Tags that all members know: `group`, `recipe`, `role` and those from the file.
    pub tags: BTreeMap<String, String>,
}

impl Default for GossipConfig {
    fn default() -> Self {
        Self { port: GOSSIP_PORT, metrics_port: None, tags: BTreeMap::new() }
    }
}

/// A node's view of the other members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// `None` if it has not joined the gossip, and so knows no members.
    pub place: Option<GossipConfig>,
    /// Members that are alive in its view, including itself, as a node set: `head-1,web-[1-9]`.
    pub alive: String,
    /// Members in another state, or under suspicion.
    pub doubts: Vec<SuspicionReport>,
    /// Starts at 0 (healthy): how unreliable it considers its own network.
    pub health_score: u32,
    /// Why the last contact could not be reached, while no other member is known.
    #[serde(default)]
    pub alone: Option<String>,
    /// The members that have announced their shutdown, each with the id of that announcement.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shutdowns: BTreeMap<String, String>,
}

/// Why a member does not count as alive, or soon may not.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "Doubt")] // The name in released schemas.
pub struct SuspicionReport {
    pub node: String,
    pub status: MemberStatus,
    /// How long this has been the case, in milliseconds.
    pub since_ms: u64,
    /// Members that reported that it does not respond to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accusers: Vec<String>,
    /// What the reporting member found itself: `it did not answer our ping`. Empty if others reported it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub evidence: String,
    /// It responds over TCP but not over UDP.
    #[serde(default)]
    pub stream_only: bool,
}

/// The status of a member in Serf's terms, and `suspect`, which Serf does not show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberStatus {
    Alive,
    Suspect,
    Leaving,
    Left,
    Failed,
}

impl MemberStatus {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

impl fmt::Display for MemberStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The response to `GET /v1/members`: all members that a node knows, including those that left or failed. `?rtt_from=NODE`
/// estimates the round-trip times from that node instead of the responding one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MembersReply {
    /// The node that responds.
    pub node: NodeName,
    pub members: Vec<MemberReply>,
}

#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct MemberReply {
    pub name: String,
    pub address: SocketAddr,
    pub status: MemberStatus,
    pub tags: BTreeMap<String, String>,
    /// Round-trip time, estimated from responses to pings; null if unknown.
    pub rtt_ms: Option<f64>,
    /// Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<SuspicionReport>,
}

/// The response to `GET /v1/info`: a member's own statistics.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(description = "A member's own statistics.")]
pub struct InfoReply {
    pub node: NodeName,
    pub version: String,
    /// Names as in Serf: `members`, `failed`, `left`, `health_score`, `event_queue`, `encrypted`.
    pub gossip: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    /// The event handlers.
    pub handlers: Vec<HandlerReply>,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HandlerReply {
    /// The event as named in the cluster file: `user:deploy`, `member-join`.
    pub on: String,
    /// The command line.
    pub run: String,
}

/// The body of `POST /v1/tags`, which changes tags that are not set in the cluster file. The response contains all tags.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagsRequest {
    pub set: BTreeMap<String, String>,
    pub delete: Vec<String>,
}

/// The body of `POST /v1/keys`, which manages the keys of all members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", content = "key", rename_all = "lowercase")]
pub enum KeysRequest {
    List,
    /// Installs a key for decryption on all members.
    Install(Redacted<String>),
    /// Makes all members encrypt with an installed key.
    Use(Redacted<String>),
    Remove(Redacted<String>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysReply {
    pub members: usize,
    pub responses: usize,
    /// Members that failed, with the reason.
    pub failures: BTreeMap<String, String>,
    pub keys: Vec<KeyReply>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyReply {
    pub key: Redacted<String>,
    /// The number of members that have it, and the number that encrypt with it.
    pub members: usize,
    pub primary: usize,
}

/// The body of `POST /v1/events`: an operator's order for programs on the nodes, sent through the gossip. `POST /v1/queries` is
/// the same with responses, as a stream of `QueryEvent`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderRequest {
    pub name: String,
    /// The bytes signed as `muster_pki::SignedCommand`, in base64.
    pub signed: String,
    /// The time limit of a query; by default it depends on the number of members.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

/// `POST /v1/reachability` also returns a stream of these: an `Ack` from each member that receives the gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum QueryEvent {
    /// `asked`: the members that are alive.
    Begun {
        timeout_ms: u64,
        asked: Vec<String>,
    },
    Ack {
        node: String,
    },
    Answer {
        node: String,
        answer: Answer,
    },
    /// `silent`: members that are alive but did not respond in time.
    Done {
        silent: Vec<String>,
    },
}

/// A node's response to a query.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum Answer {
    Output {
        text: String,
    },
    /// The program failed; includes the end of its output.
    Failed {
        reason: String,
        text: String,
    },
    /// The query is for other nodes.
    Other,
    /// The node has no handler for this query.
    Nobody,
    /// The node rejects the order.
    Refused {
        reason: String,
    },
}

impl Answer {
    /// Replaces an output that exceeds the size limit of a response.
    pub fn too_long() -> Self {
        Self::Failed { reason: "the output exceeds the limit for a response".to_owned(), text: String::new() }
    }
}

/// An event from `GET /v1/monitor`, the stream of what a member observes.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(description = "An event observed by a member of the gossip.")]
pub struct MonitorEvent {
    pub at: Timestamp,
    /// The event as named for handlers: `member-join`, `user:deploy`, `query:load`; or `warning`, `handler`.
    pub event: String,
    pub text: String,
}

/// Counts of what the other members of the gossip report about one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "Testimony")] // the name in the published schema
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PeerReport {
    /// Other nodes whose agents responded and take part in the gossip.
    pub asked: usize,
    /// How many of them see it as alive.
    pub alive: usize,
    /// How many see it as alive but suspect that it has failed.
    pub suspect: usize,
    pub failed: usize,
    /// How many were notified that it left.
    pub left: usize,
    /// How many do not know it.
    pub unknown: usize,
    /// How many get responses from it over TCP but not over UDP.
    pub stream_only: usize,
    /// Who suspects it and why, as text.
    pub reasons: Vec<String>,
}

impl PeerReport {
    /// Whether there are at least two witnesses, and most of them report that it is gone.
    pub fn is_gone(&self) -> bool {
        self.asked >= 2 && 2 * (self.failed + self.left + self.unknown) > self.asked
    }

    /// Whether any member sees it as alive and does not suspect it.
    pub fn is_seen(&self) -> bool {
        self.alive > 0
    }

    /// A summary such as `peers say: 2 failed, 1 alive`; `None` without witnesses.
    pub fn words(&self) -> Option<String> {
        let counts = [
            (self.failed, "failed"),
            (self.left, "left"),
            (self.unknown, "unknown"),
            (self.suspect, "suspect"),
            (self.alive, "alive"),
        ];
        let said = counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
        let said: Vec<String> = said.collect();
        (!said.is_empty()).then(|| format!("peers say: {}", said.join(", ")))
    }

    /// The summary, unless it only says that the node is alive. News takes a moment to reach all members, so it does not count
    /// that some do not know a node yet, as long as others do.
    pub fn news(&self) -> Option<String> {
        if self.suspect + self.failed + self.left > 0 || !self.is_seen() {
            return self.words();
        }
        (!self.reasons.is_empty()).then(|| self.reasons.join("; "))
    }
}
