//! Names the sources that several soaks share.

pub(super) const PROGRAM: &[&str] = &[
    "crates/muster/src",
    "crates/app/common",
    "crates/app/cluster",
    "crates/app/operations",
    "crates/services/compile",
    "crates/services/engine",
    "crates/services/agent",
    "crates/core/plan",
    "crates/core/spec",
    "crates/core/cloudinit",
    "crates/core/recipe",
    "crates/adapters/pki",
    "crates/clients/transport",
    "crates/console",
];
pub(super) const SANDBOX: &[&str] =
    &["crates/adapters/providers/local", "crates/adapters/supervisor", "crates/adapters/images"];
pub(super) const VMS: &[&str] =
    &["crates/adapters/providers/qemu", "crates/adapters/supervisor", "crates/adapters/images"];
pub(super) const HOSTS: &[&str] =
    &["crates/adapters/providers/ssh", "crates/clients/ssh", "crates/muster/tests/ssh_hosts"];
pub(super) const METAL: &[&str] = &[
    "crates/adapters/providers/metal",
    "crates/adapters/images",
    "crates/clients/bmc",
    "crates/clients/netboot",
    "crates/muster/tests/metal",
];
pub(super) const EC2: &[&str] = &[
    "crates/adapters/providers/ec2",
    "crates/clients/aws",
    "crates/clients/cloud",
    "crates/dev/cloud-sim",
    "crates/muster/tests/ec2",
];
pub(super) const CONTROLLER: &[&str] = &[
    "crates/app/controller",
    "crates/app/remote",
    "crates/services/server",
    "crates/adapters/store",
    "crates/clients/sql",
    "crates/clients/http-api",
];
pub(super) const EDITS: &[&str] = &[
    "crates/muster/tests/edits",
    "crates/core/failover",
    "crates/core/gossip",
    "crates/core/inventory",
    "crates/adapters/wireguard",
];
pub(super) const RECIPES: &[&str] =
    &["recipes", "crates/app/authoring", "crates/muster/tests/recipes", "crates/muster/tests/recipes.rs"];
pub(super) const TASKS: &[&str] =
    &["crates/core/queue", "crates/adapters/queue", "crates/adapters/executor", "crates/services/worker"];
pub(super) const DATA: &[&str] =
    &["crates/app/copy", "crates/clients/storage", "crates/adapters/distribution", "crates/muster/tests/data"];
