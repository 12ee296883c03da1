//! Hosts whose disks, daemons or power fail: what Muster says, and the way back.

mod away;
mod causes;
mod conditions;
mod daemons;
mod data;
mod sandbox_copy;
mod ways_back;

use crate::lab::Lab;

/// Writes a cluster file with these further keys, for the account `admin`.
fn describe(lab: &Lab, keys: &str) {
    let ssh = format!("ssh: {{ config: {}, user: admin }}", lab.hosts.config().display());
    lab.sandbox.write("cluster.yaml", &format!("cluster: lab\n{ssh}\n{keys}\n"));
}
