//! Ubuntu's socket for sshd, its automatic restarts, and its servers for the time.

use muster_testkit::{Imitation, Package, wait_for};

use super::{SLURM, imitation};
use crate::lab::{PATIENCE, assert_says};

/// A service whose program has been replaced on the disk.
const OUTDATED: &str =
    "cp /bin/sleep /usr/sbin/waiter; systemd-run --service-type=exec --unit=waiter /usr/sbin/waiter infinity
    cp --remove-destination /bin/sleep /usr/sbin/waiter";
const PROCESS: &str = "systemctl show --value --property=MainPID waiter";

#[test]
#[ignore = "soak long"]
fn installations_restart_nothing_and_the_socket_follows_the_ports() {
    let lab = imitation(Imitation::Ubuntu2404, 1, &[]);
    let repository = lab.hosts.repository();
    repository.add("tool", &Package::default());
    lab.hosts.run("a1", OUTDATED);
    let before = lab.hosts.run("a1", PROCESS);

    lab.describe_used("hosts: [a1], packages: [tool], recipe: baseline, vars: { sshd: { Port: [22, 2222] } }");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "ss -Hlnt 'sport = 2222' | grep .");
    repository.add("tool", &Package { version: "2", ..Package::default() });
    lab.muster("node update web-1 --yes").success();
    assert_eq!(lab.hosts.run("a1", PROCESS), before);
    lab.hosts.run("a1", "apt-get -y purge tool");
    assert_ne!(lab.hosts.run("a1", PROCESS), before, "the host's own apt restarts it");

    lab.muster("down --yes").success();
    wait_for("the end of the port", PATIENCE, || {
        lab.hosts.run("a1", "ss -Hlnt 'sport = 2222'").is_empty().then_some(())
    });
    lab.wait_login("a1");
}

#[test]
fn the_plan_names_a_service_that_is_updated_with_a_new_package() {
    let lab = crate::lab::Lab::used(1);
    let files = [("/lib/systemd/system/store.service", "[Service]\nExecStart=sleep infinity\n")];
    let repository = lab.hosts.repository();
    repository.add("store", &Package { files: &files, ..Package::default() });
    lab.hosts.run("a1", "apt-get update && apt-get -y install store && systemctl start store");
    repository.add("store", &Package { version: "2", files: &files, ..Package::default() });
    repository.add("tool", &Package { fields: "Depends: store (>= 2)\n", ..Package::default() });
    lab.hosts.run("a1", "apt-get update");
    lab.describe_used("hosts: [admin@a1], packages: [tool]");
    assert_says(&lab.muster("plan").success(), &["may restart store.service"]);
}

#[test]
#[ignore = "soak systems"]
fn a_port_that_locks_the_owner_out_is_undone() {
    let lab = imitation(Imitation::Ubuntu2404, 1, &[]);
    lab.describe_used("hosts: [a1], recipe: baseline, vars: { sshd: { Port: 2222 } }");
    assert_ne!(lab.muster("up --yes").code, 0);
    lab.hosts.host("a1").reboot();
    lab.wait_login("a1");
}

#[test]
#[ignore = "soak systems"]
fn the_site_s_time_counts_while_nts_is_silent() {
    let lab = imitation(Imitation::Ubuntu2604, 2, &[SLURM]);
    lab.replace_program("a1", "systemd-detect-virt", "exit 1");
    lab.describe_used("hosts: [a1], recipe: baseline, vars: { time_servers: [10.91.0.12] }");
    assert_says(&lab.muster("up --yes").success(), &["which are not authenticated"]);
    let warns = || lab.muster("status").to_string().contains("not synchronised");
    wait_for("the warning", PATIENCE, || warns().then_some(()));

    lab.hosts.run("a2", "printf 'allow\\nlocal\\n' >/etc/chrony/chrony.conf; systemctl restart chrony");
    lab.hosts.run("a1", "chronyc burst 4/4; chronyc waitsync 120 0 0 1");
    wait_for("the end of the warning", PATIENCE, || (!warns()).then_some(()));
}

#[test]
fn slurm_is_refused_where_batch_jobs_could_not_run() {
    let lab = crate::lab::Lab::used(1);
    lab.hosts.run("a1", "mkdir /var/lib/slurm && mount -t tmpfs -o noexec none /var/lib/slurm");
    lab.describe_used("hosts: [a1], recipe: [slurm/head, slurm/compute]");
    assert_says(&lab.muster("up --yes"), &["batch jobs cannot run"]);
    assert_eq!(lab.hosts.run("a1", "ls /var/lib | grep muster; true"), "");
}
