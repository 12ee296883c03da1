//! The page "Containers as nodes", and the Slurm example in containers.

use std::process::Command;
use std::time::Duration;

use muster_testkit::{Running, figure, guide};

use crate::support::{Kind, bench};

const LONG: Duration = Duration::from_mins(20);

/// Like the official image: no systemd, and packages may not start services. Since the engine has no outbound network, the
/// packages are in a repository inside the image.
const DEBIAN: &str = r#"mmdebstrap --quiet --variant=minbase --dpkgopt=force-unsafe-io --skip=cleanup/mmdebstrap \
    --hook-dir=/usr/share/mmdebstrap/hooks/merged-usr --customize-hook='
    set -e; mkdir -p "$1/srv/packages/partial"; cd "$1/srv/packages"
    APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -qq --download-only -o Dir::Cache::archives="$PWD" install \
        systemd systemd-sysv libpam-systemd dbus sudo ca-certificates curl iproute2 iputils-ping netbase procps \
        munge slurm-client slurmctld slurmdbd slurmd mariadb-server
    dpkg-scanpackages . >Packages' bookworm root
rm -f root/etc/apt/apt.conf.d/*mmdebstrap
echo 'deb [trusted=yes] file:/srv/packages ./' >root/etc/apt/sources.list
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d
chmod +x root/usr/sbin/policy-rc.d"#;

#[test]
fn every_command_of_the_guide_does_what_the_page_says() {
    let bench = bench(Kind::Docker);
    for image in ["debian:12", "postgres:16", "registry.example.org/shop/web:1.4"] {
        bench.server.import(image);
    }
    // Ports of containers are opened on the engine's loopback.
    let _inside = bench.server.network().enter();
    let sandbox = bench.sandbox();
    sandbox.write("examples/quickstart.yaml", include_str!("../../../../examples/quickstart.yaml"));
    guide::run(&sandbox, include_str!("../../../../docs/guides/docker.md"));
}

#[test]
fn an_image_without_a_mirror_is_refused_for_slurm() {
    let bench = bench(Kind::Docker);
    let sandbox = bench.sandbox();
    sandbox.write("slurm.yaml", include_str!("../../../../examples/slurm.yaml"));
    let up = || sandbox.start(&["up", "slurm.yaml", "--provider", "docker", "--yes"]).wait_within(LONG);
    bench.server.import("debian:12");
    let without_apt = up().exits(1);
    assert!(without_apt.stderr.contains("containers must reach a Debian mirror"), "{without_apt}");
}

#[test]
#[ignore = "soak containers"]
fn slurm_gets_an_image_with_systemd_and_runs_jobs() {
    let bench = bench(Kind::Docker);
    let sandbox = bench.sandbox();
    sandbox.write("slurm.yaml", include_str!("../../../../examples/slurm.yaml"));
    let up = || sandbox.start(&["up", "slurm.yaml", "--provider", "docker", "--yes"]).wait_within(LONG);
    let mut build = Command::new("sh");
    build.args(["-ec", DEBIAN]).current_dir(sandbox.work());
    Running::start(build).wait_within(LONG).success();
    bench.server.import_root("debian:12", &sandbox.work().join("root"));
    figure("slurm_in_containers_s", up().success().elapsed.as_secs());
    let job = sandbox.muster(&["exec", "head-1", "--", "srun", "-N", "2", "hostname"]).success();
    assert!(job.stdout.contains("compute-1") && job.stdout.contains("compute-2"), "{job}");
}
