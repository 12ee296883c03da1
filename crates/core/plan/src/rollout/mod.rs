//! Decides how a change reaches the nodes, and how it is taken back: one state machine turns events into orders.
//!
//! It has the ten terms of `docs/concepts/rollouts.md`. A node waits for its *batch*, which the *first node* of its group
//! precedes. Its access is *revoked* at once. It *applies* its document on *trial*, is *checked*, and is *confirmed* over
//! a new connection. After a failure, the changed nodes *revert*, and the others are *held*. A *repair* is the change of a
//! node that did not work before.

mod batches;
mod first_run;
mod harmless;
mod machine;
mod messages;
mod reverts;
mod rules;

pub use batches::GroupRollout;
pub use harmless::is_harmless_path;
pub use machine::Rollout;
pub use messages::{ChangedNode, Event, Failure, Order, Orders, RevertResult, Stage};
pub use rules::{GroupRules, NodeRules, Role, Rules};
