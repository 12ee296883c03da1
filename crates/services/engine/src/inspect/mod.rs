//! Observes the current state: machines, agents, health, and changes since a plan was made.

pub(crate) mod affected;
pub(crate) mod connectivity;
mod excused;
pub(crate) mod facts;
pub(crate) mod foreign_data;
pub(crate) mod health;
pub(crate) mod health_checks;
pub(crate) mod held_data;
pub(crate) mod images;
pub(crate) mod made_from;
pub(crate) mod observe;
pub(crate) mod ownership;
pub(crate) mod peer_reports;
pub(crate) mod preconditions;
pub(crate) mod preflight;
pub(crate) mod previews;
pub(crate) mod probes;
pub(crate) mod protection;
pub(crate) mod survey;
pub(crate) mod systems;
