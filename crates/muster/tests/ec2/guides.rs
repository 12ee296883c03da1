//! Runs the commands of the guides against the test server.

use muster_testkit::guide::assert_lines;
use muster_testkit::{CloudMachines, PATIENCE, guide, wait_for};

use crate::{User, new_sandbox};

const EC2: &str = include_str!("../../../../docs/guides/ec2.md");
const HYBRID: &str = include_str!("../../../../docs/guides/hybrid.md");
/// With a `puppet` that records its arguments.
const PUPPET: &str = r##"groups:
  web:
    cloud_init:
      packages: [munge]
      puppet: { install: false, start_service: false, exec: true }
      write_files: [{ path: /usr/bin/puppet, permissions: '0755', content: "#!/bin/sh\necho $* >>/srv/calls\necho /srv\n" }]"##;

#[test]
fn the_guide_works_with_hello_in_place_of_slurm() {
    let user = User::with_image();
    let page = EC2.replace("slurm/head", "hello").replace("slurm/compute", "hello");
    guide::run(&user.sandbox, &page.replace("head-1 -- srun -N 2", "'compute-[1-2]' --"));
    user.assert_nothing_left();
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_get_instances_and_leave_none() {
    let (sandbox, machines) = (new_sandbox().with_images(), CloudMachines::new());
    machines.use_debian(&sandbox);
    let user = User::of(sandbox, machines);
    user.file(
        "vars: { homes: local, elastic: [{ group: compute, cpus: 2, memory_mb: 2048 }] }
groups:
  head: { recipe: slurm/head, image: debian-12, size: t3.small }
  compute: { recipe: slurm/compute, image: debian-12, size: t3.small, count: 0..2, scale: { by: slurm, idle: 3s } }",
    );
    user.muster("up --yes").success();
    crate::jobs::twenty_jobs_complete_and_leave_no_node(&user.sandbox);
    user.muster("down --yes").success();
    user.assert_nothing_left();
}

/// The image with Slurm and cloud-init takes minutes to build.
#[test]
#[ignore = "soak ec2"]
fn from_an_empty_account_to_slurm_and_back() {
    let (sandbox, machines) = (new_sandbox().with_images(), CloudMachines::new());
    machines.use_debian(&sandbox);
    let user = User::of(sandbox, machines);
    // These machines have no kernel of their own, and no packages for shared folders.
    guide::run(&user.sandbox, &EC2.replace("\ngroups:\n", "\nvars: { homes: local }\ngroups:\n"));
    user.assert_nothing_left();

    // Also on a built image, cloud-init runs the user data, and the modules that are left to it.
    user.file(PUPPET);
    user.muster("image build -f cluster.yaml").success();
    assert_lines(&user.muster("up").success(), "with the agent");
    assert_lines(&user.muster("exec web-1 -- cat /srv/calls").success(), "agent --test");
}

#[test]
fn workers_join_a_head_on_another_provider_while_tasks_are_queued() {
    let user = User::with_image();
    assert!(HYBRID.contains(include_str!("../../../../examples/hybrid.yaml")));
    let config = user.add_hosts(&[("head.example.org", 9)]);
    let page = HYBRID
        .replace("subnet-0a1b2c3d", "subnet-a\n  jump: head.example.org\n  public_ip: false")
        .replace("\ngroups:", &format!("\nssh: {{ config: {} }}\ngroups:", config.display()));
    let (work, removal) = page.split_once("## Remove it").unwrap();
    let _controller = guide::run(&user.sandbox, &work.replace("idle: 10m", "idle: 1s"));
    wait_for("the idle worker to be removed", PATIENCE, || user.cloud.model().node("burst-1").is_none().then_some(()));
    guide::run(&user.sandbox, removal);
    user.assert_nothing_left();
}
