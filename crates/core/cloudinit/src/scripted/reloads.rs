//! Names the reloads of built-in recipes that count as having `on_remove: skip`. Nodes and stored versions have these
//! recipes as released, without that key.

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
    name.starts_with("disks-") || SKIPPED.iter().any(|(owner, names)| *owner == recipe && names.contains(&name))
}
