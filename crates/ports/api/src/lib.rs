//! Types of the agent's API, the bootstrap document and the program's JSON output. Versioned, and without other code.

pub mod access;
mod agent;
mod bootstrap;
pub mod certificates;
pub mod check_text;
mod condition;
mod configuration;
pub mod content;
mod controller;
mod event;
mod frame;
pub mod host_preview;
mod kept;
pub mod lineage;
pub mod machine;
mod membership;
pub mod rotation;
mod route;
pub mod sentences;
mod status;
pub mod upgrade;

pub use agent::{
    ApiError, ApplyEvent, ApplyRequest, Check, CheckEvent, CheckKind, CheckState, ConfigPhase, ConfigState,
    DOCUMENT_BYTES_MAX, EnrolOffer, EnrolRequest, ExecExit, ExecHead, ExecRequest, GENERATION_HEADER, HealthReport,
    LogLine, LogStream, MysqlLogin, NO_QUEUE, NodeFacts, RenewOffer, RenewRequest, StatusReply, StepOutcome, StepState,
    Ticket, WindowSize,
};
pub use bootstrap::{AGENT_PORT, BOOTSTRAP_FILE, BOOTSTRAP_VERSION, Bootstrap};
pub use condition::{Condition, HealthState};
pub use configuration::change_rules::{ChangeRules, RecipeCheck, RecipeRules, RecipeVars};
pub use configuration::package_route;
pub use configuration::port_filter;
pub use configuration::preview::{
    ACCEPT_CHANGES, Difference, EarlierAddition, FAILING_TESTS, FoundFile, Notice, OBSERVE, ObserveRequest, Observed,
    PREVIEW, Preview, PreviewRequest, StepRefusal,
};
pub use configuration::revocation::{OwnerLogin, REVOKE, REVOKED_PART, RevokeRequest, Revoked};
pub use configuration::trial::{
    HAS_LOST_SUDO, TOUCHED_UNITS, TRIAL, TouchedUnit, TouchedUnits, TrialOrder, TrialRequest, TrialStage, TrialTerms,
};
pub use controller::{COMMAND_BYTES_MAX, CONTROLLER_PORT, CommandRequest, Health, Permission, Role, SentFile};
pub use event::{EVENT_VERSION, Event, EventBody, OrderingProcess};
pub use frame::{FRAME_BYTES_MAX, Frame, FrameError, FrameKind, WORDS_BYTES_MAX};
pub use kept::{CHANGE_KEPT, KEPT_PART, Kept, KeptAction, KeptRequest, Origins, Removal, SETTLE_SHARED, SharedRequest};
pub use machine::data;
pub use machine::load::{LOAD, LOAD_FOR_CONTROLLER, LoadReply};
pub use machine::mounts::{MOUNTS_PART, MountState, VolumeMount};
pub use membership::{
    Answer, FORGET_NODES, GOSSIP_PORT, GossipConfig, HandlerReply, InfoReply, JoinRequest, KeyReply, KeysReply,
    KeysRequest, MemberReply, MemberStatus, MembersReply, MonitorEvent, OrderRequest, PeerReport, QueryEvent,
    SuspicionReport, TagsRequest, View,
};
pub use route::AgentRoute;
pub use status::{NodeStatus, STATUS_VERSION, ServiceStatus, ServiceVoter, StatusDocument, VolumeStatus, WorkerState};
