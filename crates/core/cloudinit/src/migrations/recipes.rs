//! Says what recipes from before 0.5 could not say themselves.
//!
//! This cannot run once: stored versions have such recipes as they were released, and users have copies of them.

use super::SETUP_SCRIPTS;
use crate::setup::Setup;
use crate::{FileStep, Step};

/// The reloads of built-in recipes that count as having `on_remove: skip`.
const SKIPPED: [(&str, &[&str]); 14] = [
    ("baseline", &["baseline-nodes", "baseline-units", "baseline-time"]),
    ("cqueue", &["rabbitmq", "redis", "frontend", "worker"]),
    ("galaxy", &["galaxy-admin", "galaxy-logins"]),
    ("galera", &["galera-database"]),
    ("gislab", &["serf-agent", "gislab-sessions"]),
    ("gluster", &["gluster-mount-point", "gluster-follow", "gluster-copy"]),
    (
        "kubernetes",
        &[
            "kubernetes-install",
            "kubernetes-api-proxy",
            "kubernetes-init",
            "kubernetes-backup",
            "kubernetes-charts",
            "kubernetes-join",
        ],
    ),
    ("monitoring", &["prometheus-alerts", "prometheus-unrequested-exporter", "prometheus-webhook"]),
    ("nfs", &["nfs-mount-point"]),
    ("openvpn", &["openvpn-rules"]),
    ("proxy", &["proxy-routes", "proxy-connections", "proxy-backend"]),
    ("registry", &["registry-cleanup"]),
    (
        "slurm",
        &[
            "munge",
            "slurm-ldap",
            "slurm-shares",
            "slurm-upkeep",
            "units",
            "database",
            "slurmdbd",
            "accounts",
            "slurmctld",
            "slurmd-unit",
            "slurmd",
        ],
    ),
    ("swarm", &["swarm-token", "swarm", "swarm-backup"]),
];

/// Whether this reload of a recipe sets software up, and so must not run when the recipe leaves.
pub fn only_starts_software(recipe: &str, id: &str) -> bool {
    let Some(name) = id.strip_prefix("reload[").and_then(|rest| rest.strip_suffix(']')) else { return false };
    // A copy of the recipe may have another name.
    let is_of = |owner: &str| recipe.contains(owner) || name.starts_with(owner);
    name.starts_with("disks-") || SKIPPED.iter().any(|(owner, names)| is_of(owner) && names.contains(&name))
}

/// The script that installed the software of this step before 0.5. The checks of recipes from that time read the version
/// of their software in it.
pub fn setup_file(step: &Step) -> Option<FileStep> {
    let setup = Setup::of(step)?;
    Some(FileStep::plain(format!("{SETUP_SCRIPTS}{}", setup.name), setup.without_listing))
}
