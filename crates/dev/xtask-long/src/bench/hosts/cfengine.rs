//! Runs Debian's `cfengine3` on the hosts of a benchmark.

use anyhow::{Result, ensure};
use muster_testkit::TOOLS;
use serde_json::Value;

use super::Lab;

/// Its exit code counts the hosts, also if all succeed, so only their files show the result.
pub(super) const RUN_AGENTS: &str = "LD_LIBRARY_PATH=$PWD/cfengine/usr/lib CFENGINE_TEST_OVERRIDE_WORKDIR=$PWD/cfengine/work \
    cfengine/usr/bin/cf-runagent --background=$N -H $(seq -s , -f 10.91.0.%g 11 $((10 + N))) || true";

/// The daemons end with the hosts.
pub(super) fn start_servers(lab: &Lab, hosts: u8) -> Result<()> {
    lab.sandbox.write("cfengine.cf", include_str!("cfengine.cf"));
    lab.sandbox.write("cfengine.sh", include_str!("cfengine.sh"));
    let output = lab.shell(&format!("sh cfengine.sh '{}'", fs_err::canonicalize(TOOLS)?.display()), hosts);
    ensure!(output.code == 0, "cannot start CFEngine: {output}");
    Ok(())
}

/// Gives the hub the job that the hosts fetch at their next run.
pub(super) fn publish(lab: &Lab, job: &Value) {
    lab.hosts.run("gate", &format!("mkdir -p /srv; cat >/srv/job.json <<'END'\n{job}\nEND"));
}
