//! Quotas and the limits of log-ins, which need a kernel with cgroup v2, quotas and NFS.

use muster_testkit::{Output, Qemu, Sandbox, require_networks, wait_for};

use super::LIMIT;
use crate::lab::assert_says;

/// The GPU is a device that nothing else needs: /dev/kmsg.
const FILE: &str = r#"cluster: vms
provider: qemu
vars:
  users: [{ name: student, uid: 2001 }, { name: ada, uid: 2002, QUOTA }, { name: tutor, uid: 2003, admin: true }]
  SETTINGS
groups:
  head: { recipe: slurm/head, size: { memory: 1G } }
  compute:
    recipe: slurm/compute
    size: { memory: 768M }
    cloud_init: { bootcmd: ["mknod -m 666 /dev/nvidia0 c 1 11; true"] }
"#;
const CHECKS: &str = include_str!("limits.sh");

struct Cluster(Sandbox);

impl Cluster {
    #[track_caller]
    fn muster(&self, words: &[&str]) -> Output {
        self.0.start(words).wait_within(LIMIT).success()
    }

    fn describe(&self, quota: &str, settings: &[&str]) {
        self.0.write("cluster.yaml", &FILE.replace("QUOTA", quota).replace("SETTINGS", &settings.join("\n  ")));
    }

    /// Calls a function of limits.sh, until it succeeds.
    #[track_caller]
    fn check(&self, node: &str, function: &str) {
        let script = format!("{CHECKS}\n{function}");
        wait_for(function, LIMIT, || {
            let output = self.0.start(&["exec", node, "--", "sh", "-exc", &script]).wait_within(LIMIT);
            assert!(output.code == 0 || function.starts_with("soon_"), "{output}");
            (output.code == 0).then_some(())
        });
    }
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_run_while_a_user_exceeds_the_quota_and_the_memory_of_log_ins() {
    require_networks();
    let qemu = Qemu::unpacked();
    let cluster = Cluster(Sandbox::new(crate::program()).with_images().with_variable("PATH", qemu.path()));
    let up = || cluster.muster(&["up", "--yes"]);
    cluster
        .describe("quota: 40M", &["login_limits: { cpus: 0.5, memory: 150M }", "hide_gpus: true", "home_quota: 20M"]);
    cluster.muster(&["image", "build", "-f", "cluster.yaml", "--provider", "qemu"]);
    up();
    // The node had no GPU when it first reported its facts.
    up();
    cluster.check("head-1", "soon_has_quota student 20480");
    cluster.check("head-1", "limits_are_enforced");
    cluster.check("compute-1", "gpus_are_hidden");

    cluster.describe("quota: none", &["login_limits: { memory: 400M }", "hide_gpus: true", "home_quota: 10M"]);
    assert_says(&up(), &["the home of student is above its quota"]);
    cluster.check("head-1", "soon_limits_have_changed");

    cluster.describe("", &[]);
    up();
    cluster.check("head-1", "soon_limits_have_ended");
    cluster.check("compute-1", "soon_gpus_are_visible");
    cluster.check("head-1", "job_has_survived");
}
