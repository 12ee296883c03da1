//! Makes the decisions of an operator's command about services: which voters to appoint, which nodes to fence, what to change in
//! which order, and what to wait for. The command asks the nodes, and publishes the catalogs.

mod edits;
mod evacuation;
mod fencing;
mod last_round;
mod rollout;
mod survey;
#[cfg(test)]
mod tests;
mod voters;
mod waiting;

pub use edits::{Adoption, EditReason, Edited, Edits, stopped_on_request};
pub use evacuation::{Departure, Evacuation};
pub use last_round::{LastRound, NodeChanges};
pub use rollout::{ProgramUpdate, ServicesInRollout, WatchTimes};
pub use survey::{RecordedNode, Survey};
pub use voters::{TooFewVoters, VoterRule};
pub use waiting::{StartProgress, Starts};
