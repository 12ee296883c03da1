//! Kills the daemons of built-in recipes, and follows the remedies of their checks.

use std::path::Path;

use muster_testkit::{Imitation, wait_for};

use crate::lab::{Lab, PATIENCE, assert_says};
use crate::systems::{DISK_FOR_NFS, SERVERS, SLURM, imitation};

const RECIPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../recipes");

fn describe(lab: &Lab, groups: &str) {
    lab.sandbox.write("cluster.yaml", &format!("cluster: lab\ngroups: {{ {groups} }}"));
}

fn main_process(unit: &str) -> String {
    format!("systemctl is-active --quiet {unit} && systemctl show --value --property=MainPID {unit}")
}

/// Kills the process whose id a script prints, and waits for its successor.
fn assert_returns(lab: &Lab, script: &str) {
    let former = lab.hosts.run("a1", script);
    assert_ne!(former.trim(), "0");
    lab.hosts.run("a1", &format!("kill -KILL {former}"));
    wait_for(script, PATIENCE, || {
        let now = lab.hosts.host("a1").console(script);
        (now.code == 0 && now.stdout != former).then_some(())
    });
}

/// Overrides a built-in recipe by one that lacks its drop-in for crashes.
fn write_without_restarts(lab: &Lab, recipe: &str) {
    let entries = fs_err::read_dir(Path::new(RECIPES).join(recipe)).unwrap().flatten();
    for entry in entries.filter(|entry| !entry.path().ends_with("nfs/restart.conf")) {
        let text = fs_err::read_to_string(entry.path()).unwrap();
        let text: String = text.split_inclusive('\n').filter(|line| !line.contains("muster-restart.conf")).collect();
        lab.sandbox.write(&format!("recipes/{recipe}/{}", entry.file_name().display()), &text);
    }
}

#[test]
#[ignore = "soak failures"]
fn killed_daemons_return_and_the_upgrade_to_that_restarts_none() {
    let lab = imitation(Imitation::Ubuntu2404, 1, &[SERVERS]);
    let units = ["nfs-ganesha", "docker-registry", "caddy", "chrony"];
    let processes = || units.map(|unit| lab.hosts.run("a1", &main_process(unit)));
    lab.hosts.run("a1", DISK_FOR_NFS);
    lab.muster("ca create lab").success();
    for recipe in ["baseline", "nfs", "proxy", "registry"] {
        write_without_restarts(&lab, recipe);
    }
    lab.describe_used(
        "hosts: [a1], recipe: [baseline, nfs/server, registry/server, proxy/server], \
         vars: { ca: lab, routes: [{ host: www.lab.test, group: web, port: 8080, direct: true }] }",
    );
    lab.muster("up --yes").success();
    let before = processes();

    fs_err::remove_dir_all(lab.sandbox.work().join("recipes")).unwrap();
    lab.muster("up --yes").success();
    assert_eq!(processes(), before);
    for unit in units {
        assert_returns(&lab, &main_process(unit));
    }

    lab.muster("down --yes").success();
    let settings = format!("systemctl show --value --property=Restart {} | xargs", units.join(" "));
    assert_eq!(lab.hosts.run("a1", &settings), "no no no no\n");
}

#[test]
fn the_database_of_galaxy_returns_after_a_crash_but_not_after_a_stop() {
    let lab = Lab::used(1);
    lab.describe_used(&format!(
        "hosts: [a1], cloud_init: {{ runcmd: [systemctl daemon-reload] }}, \
         files: {{ /usr/local/lib/systemd/system/postgresql@.service.d/restart.conf: {:?} }}",
        include_str!("../../../../../recipes/galaxy/postgresql.conf")
    ));
    lab.muster("up --yes").success();
    assert_returns(&lab, &main_process("postgresql@15-main"));

    lab.hosts.run("a1", "cd /; runuser -u postgres -- pg_ctlcluster 15 main stop");
    let state = || lab.hosts.run("a1", "systemctl is-active postgresql@15-main; true");
    wait_for("its end", PATIENCE, || matches!(state().trim(), "inactive" | "failed").then_some(()));
}

#[test]
#[ignore = "soak failures"]
fn a_killed_copy_of_gluster_returns() {
    let lab = imitation(Imitation::Ubuntu2404, 1, &[SERVERS]);
    lab.hosts.run("a1", "mkdir /data/gluster /srv/gluster && mount --bind /data/gluster /srv/gluster");
    lab.hosts.run("a1", "echo 10.91.0.11 web-1 >>/etc/hosts");
    lab.describe_used("hosts: [a1], recipe: gluster/server, vars: { mount_point: /shared }");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "echo kept >/shared/file");
    assert_returns(&lab, "grep -qx kept /shared/file && pidof glusterfsd");
}

fn wait_for_remedy(lab: &Lab, node: &str, command: &str) {
    let is_given = || lab.muster(&format!("explain {node} --json")).stdout.contains(&format!("`muster {command}`"));
    wait_for(command, PATIENCE, || is_given().then_some(()));
}

#[test]
#[ignore = "soak failures"]
fn slurm_leads_back_from_a_drained_node_and_follows_the_address_of_its_head() {
    let lab = imitation(Imitation::Ubuntu2404, 2, &[SLURM]);
    describe(&lab, "head: { recipe: slurm/head, hosts: [admin@a1] }, cn: { recipe: slurm/compute, hosts: [admin@a2] }");
    lab.muster("up --yes").success();

    lab.hosts.run("a1", "scontrol update nodename=a2 state=drain reason='Kill task failed'");
    wait_for_remedy(&lab, "cn-1", "node resume cn-1");
    lab.muster("node resume cn-1").success();
    lab.muster("status").success();

    lab.hosts.run("a1", "scontrol create partitionname=own nodes=a2");
    lab.hosts.host("a1").set_address([10, 91, 0, 31].into());
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a1", "cd /; timeout 60 srun --partition=own hostname"), "a2\n");
    lab.hosts.run("a2", "/usr/local/sbin/slurm-shares check");
}

#[test]
#[ignore = "soak failures"]
fn the_last_node_of_galera_goes_on_only_by_its_remedy() {
    const REMEDY: &str = "exec web-1 -- /etc/mysql/galera-quorum --found";
    for crashes in [false, true] {
        let lab = imitation(Imitation::Ubuntu2404, 2, &["galera-4,mariadb-server,rsync,stunnel4"]);
        lab.describe_used("hosts: [a1, a2], recipe: galera");
        lab.sandbox.start(&["up", "--yes"]).wait_within(PATIENCE).success();
        lab.hosts.run("a1", "mariadb app -e 'CREATE TABLE kept (id INT PRIMARY KEY) SELECT 1 AS id'");
        assert_says(&lab.muster(REMEDY).exits(1), &["nothing was changed"]);

        lab.hosts.host("a2").cut_power();
        if crashes {
            lab.hosts.run("a1", "systemctl kill --signal=KILL mariadb");
        }
        wait_for_remedy(&lab, "web-1", REMEDY);
        lab.muster(REMEDY).success();
        let write =
            || lab.hosts.host("a1").console("mariadb app -Nse 'INSERT INTO kept SET id = 2; SELECT * FROM kept'");
        wait_for("the database", PATIENCE, || (write().stdout == "1\n2\n").then_some(()));
        lab.hosts.host("a2").power_on();
    }
}
