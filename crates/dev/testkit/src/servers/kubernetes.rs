//! Gets the programs that the recipe `kubernetes` needs on nodes without an uplink.

use std::process::Command;
use std::time::Duration;

use crate::{Sandbox, guide, skipped};

pub fn require_micromamba() {
    if Command::new("micromamba").arg("--version").output().is_err() {
        skipped("micromamba is not installed");
    }
}

/// Puts the programs of the guide where the recipe's test expects them.
pub fn with_programs(sandbox: Sandbox) -> Sandbox {
    require_micromamba();
    let programs = "micromamba create --yes --quiet --prefix ./programs --channel conda-forge kubernetes-server=1.34 \
                    kubernetes-client=1.34 kubernetes-helm etcd coredns; mkdir recipes; mv programs/bin recipes/kubernetes-programs";
    guide::shell(&sandbox, programs).wait_within(Duration::from_hours(1)).success();
    sandbox
}
