//! Says what files and recipes from before 0.5 could not say themselves. Nodes and stored versions have them as released.

/// `registry/mirror-client` promises that Docker, and so its containers, are not restarted for it.
pub(crate) const UNWATCHED_DROP_IN: &str = "/etc/systemd/system/docker.service.d/registry-mirror.conf";

/// The beginnings of commands that only make software read its files.
const RELOADING: [&str; 8] = [
    "nft -f ",
    "nginx -s reload",
    "nginx -t",
    "sysctl ",
    "systemctl daemon-reload",
    "systemctl reload",
    "systemctl restart ",
    "systemctl try-",
];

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

/// Whether a reload is certain to be safe to repeat, and to have no lasting effect of its own.
pub fn only_reloads(text: &str) -> bool {
    let mut commands = text.split(['&', '|', ';', '\n']).map(str::trim).filter(|command| !command.is_empty());
    commands.all(|command| RELOADING.iter().any(|start| command.starts_with(start)))
}
