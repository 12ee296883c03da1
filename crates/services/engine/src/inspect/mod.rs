//! Observes the current state: machines, agents, health and data.

pub(crate) mod affected;
pub(crate) mod connectivity;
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
pub(crate) mod preflight;
pub(crate) mod probes;
pub(crate) mod protection;
pub(crate) mod way_in;
