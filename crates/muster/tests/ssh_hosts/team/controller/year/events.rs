//! What happens to the lab. Each event ends with its repair, and uses only the commands of the manual.

use muster_testkit::wait_for;

use super::lab::{Institute, MOVE, publish_report};
use crate::lab::{PATIENCE, assert_says};

pub(super) type Event = (&'static str, fn(&mut Institute));

pub(super) const EVENTS: [Event; 10] = [
    ("a good edit", good_edit),
    ("a bad edit", bad_edit),
    ("a new host", new_host),
    ("a second administrator", second_administrator),
    ("a person leaves", person_leaves),
    ("package updates", package_updates),
    ("a power cut", power_cut),
    ("a full disk", full_disk),
    ("a host is away", host_is_away),
    ("the loss of the head", loss_of_the_head),
];

/// Each edit of the page adds a word to its header.
fn edit_page(lab: &mut Institute, word: &str) {
    lab.edit("add_header Page ", &format!("add_header Page {word}-"));
    lab.types("muster up").success();
}

fn serves(lab: &Institute, host: &str, word: &str) -> bool {
    lab.site.hosts.host(host).console("curl -fsi http://127.0.0.1:8080").stdout.contains(word)
}

fn good_edit(lab: &mut Institute) {
    lab.edit("  users:\n", "  users:\n    - { name: cleo, uid: 2002 }\n");
    edit_page(lab, "edited");
    assert!(serves(lab, "a2", "edited") && serves(lab, "a3", "edited"));
    assert_eq!(lab.site.hosts.run("a1", "cd /home/cleo; runuser -u cleo -- srun --mem=50 id -un"), "cleo\n");
}

fn bad_edit(lab: &mut Institute) {
    lab.edit("return 200", "return 502");
    let failed = lab.types("muster up");
    assert_ne!(failed.code, 0, "{failed}");
    assert_says(&failed, &["is restored", "was not applied"]);
    assert!(serves(lab, "a2", "200 OK") && serves(lab, "a3", "200 OK"));

    lab.edit("return 502", "return 200");
    lab.types("muster up").success();
}

fn new_host(lab: &mut Institute) {
    lab.edit("[n2, n3]", "[n2, n3, n5]");
    lab.types("muster up").success();
    assert_says(&lab.users.ada.ssh("n1", "srun -N 3 --mem=50 hostname").success(), &["a5"]);
}

fn second_administrator(lab: &mut Institute) {
    if lab.administrator().name == "bob" {
        return;
    }
    let bob = lab.site.person("bob");
    lab.site.authorize(&bob, "a3", "vault");
    // It comes from the team's password manager.
    let password = lab.administrator().runs("cat ~/.lab-backup-password").success().stdout;
    bob.laptop.write("../home/.lab-backup-password", &password);
    lab.administrators.push(bob);

    lab.types("muster context add lab --server ssh://n4").success();
    edit_page(lab, "bob");
    assert_says(&lab.types("muster history").success(), &["ann", "bob"]);
}

fn person_leaves(lab: &mut Institute) {
    second_administrator(lab);
    lab.types(&format!("muster access end ann; {MOVE} --key-file ~/backup.key; muster access rotate")).success();
    // The controller's host is no node, so Bob closes her access there himself.
    lab.site.hosts.run("a4", "usermod --expiredate 1 ann; sed -i /ann@laptop/d ~vault/.ssh/authorized_keys");

    let ann = lab.administrators.remove(0);
    assert_ne!(ann.runs("muster status").code, 0);
    for host in ["n1", "n2", "n3", "vault@n3"] {
        assert_eq!(ann.ssh(host, "true").code, 255, "{host}");
    }
}

fn package_updates(lab: &mut Institute) {
    publish_report(&lab.site.hosts, "2");
    lab.types("muster node update '*'").success();
    for host in ["a2", "a3"] {
        assert_eq!(lab.site.hosts.run(host, "report"), "2\n");
    }
}

/// The controller's host has a battery. The compute nodes boot before the head, and nobody types a command.
fn power_cut(lab: &mut Institute) {
    let hosts = ["a2", "a3", "a1"].map(|name| lab.site.hosts.host(name));
    // Files that have been on a host for weeks are on its disk.
    for host in &hosts {
        host.console("sync --file-system /").success();
    }
    lab.notifies(&["head-1"], || {
        for host in &hosts {
            host.cut_power();
        }
    });
    lab.users.excuse_unfinished_jobs();

    for host in &hosts {
        host.power_on();
    }
    lab.users.excuse_requests();
}

fn full_disk(lab: &mut Institute) {
    lab.notifies(&["compute-1", "full"], || lab.site.hosts.host("a2").fill("/var/tmp"));
    lab.users.excuse_unfinished_jobs();
    lab.users.assert_jobs_finish();
    lab.types("muster exec n2 -- rm /var/tmp/filler").success();
}

/// Its jobs are not excused: Slurm runs them again.
fn host_is_away(lab: &mut Institute) {
    lab.site.hosts.run("a3", "sync --file-system /");
    lab.notifies(&["compute-2"], || lab.site.hosts.host("a3").cut_power());
    lab.types("muster node away n3 --reason 'new power supply'").success();
    edit_page(lab, "meanwhile");
    assert!(serves(lab, "a2", "meanwhile"));

    lab.site.hosts.host("a3").power_on();
    wait_for("the missed edit", PATIENCE, || serves(lab, "a3", "meanwhile").then_some(()));
}

fn loss_of_the_head(lab: &mut Institute) {
    lab.types("muster data backups run").success();
    lab.notifies(&["head-1"], || lab.site.hosts.host("a1").cut_power());
    lab.users.excuse_unfinished_jobs();

    let head = lab.site.hosts.host("a1");
    head.reinstall();
    head.accept_host_key();
    for person in &lab.administrators {
        lab.site.admit(person, "a1", "sudo");
    }
    assert_says(&lab.types("muster up"), &["muster up --restore"]);
    lab.types("muster up --restore n1").success();
    // The jobs of the backup are held, since they may have run after it.
    lab.types("muster exec n1 -- sh -c 'squeue -h -t PD -o %i | xargs -r scontrol release'").success();
}
