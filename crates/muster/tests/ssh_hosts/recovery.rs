//! Clusters whose state is lost, restored or taken over, and hosts that are given up.

use muster_testkit::{PATIENCE, Postgres, Sandbox, wait_for};

use crate::lab::{Lab, TRACES, assert_says};

const RECIPE: &str = "
name: ledger
secrets: { password: { bytes: 24 }, hidden: { bytes: 24 } }
files: { /etc/ledger.conf: { template: conf } }
once: { tables: { command: 'echo created >>/srv/tables' } }
";

fn lab_with_recipe(hosts: u8, template: &str) -> Lab {
    let lab = Lab::new(hosts);
    lab.sandbox.write("recipes/ledger/recipe.yaml", RECIPE);
    lab.sandbox.write("recipes/ledger/conf", template);
    lab
}

#[test]
fn a_backup_is_restored_under_another_path() {
    let lab = Lab::new(2);
    lab.describe("hosts: [a1, a2], spares: 1");
    muster_testkit::recovery::survives_the_loss_of_its_state(&lab.sandbox);
    assert_eq!(["a1", "a2"].map(|host| lab.hosts.run(host, TRACES)), [""; 2]);
}

#[test]
fn up_without_the_state_names_the_owner_of_data_and_does_not_hinder_a_restore() {
    let lab = lab_with_recipe(1, "text\n");
    lab.sandbox.write("recipes/ledger/recipe.yaml", &format!("{RECIPE}data: {{ tables: {{ paths: /srv/tables }} }}\n"));
    lab.describe("hosts: [a1], recipe: ledger");
    lab.muster("up").success();
    lab.muster("state backup saved").success();
    lab.sandbox.use_state_home("other");
    assert_says(&lab.muster("up --yes").exits(1), &["muster state adopt"]);
    lab.muster("state restore saved").success();
    lab.muster("down --yes").success();
}

#[test]
fn hosts_that_a_backup_lacks_are_found_and_the_old_copy_cannot_remove_them() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    // Backups of commit 9ac127e have no records of hosts.
    let records = lab.sandbox.documents().at("clusters/lab/ssh");
    records.clear().unwrap();
    lab.muster("state backup saved").success();
    assert_says(&lab.muster("down --yes").exits(1), &["hosts of web-1 are not known", "--give-up"]);
    lab.muster("state adopt lab").success();
    lab.sandbox.use_state_home("other");
    lab.muster("state restore saved").success();
    lab.muster("plan --detailed-exitcode").success();
    lab.sandbox.use_state_home("state");
    lab.hosts.run("a1", "kill $(cat /run/muster-agent.pid)");
    for _ in 0..4 {
        assert_says(&lab.muster("down --yes").exits(5), &["taken the cluster over"]);
    }
    lab.muster("down --yes --give-up").success();
    assert_ne!(lab.hosts.run("a1", TRACES), "");
    lab.sandbox.use_state_home("other");
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a1", TRACES), "");
}

#[test]
#[ignore = "soak long"]
fn without_a_backup_hosts_keep_their_nodes_secrets_and_services() {
    let lab = lab_with_recipe(3, "password={{ secrets.password }} machine={{ node.machine }}\n");
    lab.describe("hosts: [a3, a1, a2], recipe: ledger");
    lab.muster("up").success();
    lab.muster("service add clock -- sleep 987654").success();
    let on_all = |script| ["a1", "a2", "a3"].map(|host| lab.hosts.run(host, script));
    let data = || on_all("cat /etc/ledger.conf /srv/tables 2>&1; true");
    let before = data();
    lab.sandbox.use_state_home("other");
    lab.describe("hosts: [a1, a2, a3], recipe: ledger");
    assert_says(&lab.muster("up"), &["muster state adopt"]);
    assert_says(
        &lab.muster("state adopt -f cluster.yaml").exits(64),
        &["take over a3 as web-1", "restart service clock"],
    );
    // The takeover of one host stops between two of its files.
    lab.replace_program("a2", "mv", r#"case "$*" in *claim*) exit 1 ;; esac; exec /bin/mv "$@""#);
    lab.muster("state adopt -f cluster.yaml --yes").exits(1);
    assert_says(&lab.muster("up --yes").exits(1), &["is not finished"]);
    lab.hosts.run("a2", "rm /usr/local/bin/mv");
    lab.muster("state adopt -f cluster.yaml --yes").success();
    wait_for("the service", PATIENCE, || {
        (on_all("pgrep -fx 'sleep 987654'; true").concat().lines().count() == 1).then_some(())
    });
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("up").success();
    lab.sandbox.use_state_home("state");
    for command in ["exec web-1 -- true", "node reboot web-1 --yes --no-drain", "up --yes", "upgrade", "down --yes"] {
        assert_ne!(lab.muster(command).code, 0, "{command}");
    }
    assert_eq!(data(), before);
    lab.sandbox.use_state_home("other");
    lab.muster("service move clock web-2").success();
    lab.muster("down --yes").success();
    assert_eq!(on_all(TRACES), [""; 3]);
}

#[test]
fn a_secret_that_cannot_be_recovered_is_replaced_only_on_request() {
    let lab = lab_with_recipe(2, "{{ secrets.password }}\n{{ secrets.hidden | b64encode }}\n");
    lab.describe("hosts: [a1, a2], spares: 1, recipe: ledger");
    lab.muster("up").success();
    let lines = || lab.hosts.run("a1", "cat /etc/ledger.conf").lines().map(str::to_owned).collect::<Vec<_>>();
    let before = lines();
    lab.sandbox.documents().clear().unwrap();
    assert_says(&lab.muster("state adopt -f cluster.yaml --yes").exits(3), &["ledger/hidden"]);
    assert_says(&lab.muster("up --yes").exits(1), &["ledger/hidden", "--new-secrets"]);
    lab.muster("state adopt -f cluster.yaml --new-secrets").success();
    lab.muster("up").success();
    assert!(lines()[0] == before[0] && lines()[1] != before[1]);
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a2", TRACES), "");
}

#[test]
fn hosts_that_are_offline_are_forgotten_only_on_request() {
    let lab = Lab::new(3);
    lab.describe("hosts: [a1, a2, a3]");
    lab.muster("up").success();
    lab.take_offline("a3");
    lab.muster("state sweep --give-up a3").exits(64);
    lab.describe("hosts: [a1, a2]");
    assert_says(&lab.muster("up --yes").success(), &["sweep --give-up a3"]);
    lab.muster("state sweep --give-up a3").success();
    lab.take_offline("a2");
    assert_says(&lab.muster("down --yes"), &["down lab --give-up"]);
    assert_says(&lab.muster("down --yes --give-up").success(), &["web-2 on a2"]);
    assert_eq!(lab.hosts.run("a1", TRACES), "");
    assert!(lab.sandbox.documents().at("clusters").is_empty().unwrap());
}

#[test]
fn a_host_that_was_added_after_the_backup_is_not_left_behind() {
    let lab = Lab::new(2);
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    lab.muster("state backup saved").success();
    lab.describe("hosts: [a1, a2]");
    lab.muster("up").success();
    lab.sandbox.use_state_home("other");
    lab.muster("state restore saved").success();
    assert_says(&lab.muster("status"), &["does not know the hosts of web-2"]);
    let refused = lab.muster("up --jsonl").exits(1);
    assert_says(&refused, &["already web-2", "state adopt"]);
    assert!(!refused.stdout.contains("run_started"), "{refused}");
    assert_says(&lab.muster("down --yes").exits(1), &["hosts of web-2 are not known"]);
    lab.muster("state adopt -f cluster.yaml").success();
    lab.muster("down --yes").success();
    assert_eq!(["a1", "a2"].map(|host| lab.hosts.run(host, TRACES)), [""; 2]);
}

#[test]
#[ignore = "soak long"]
fn an_old_backup_undoes_no_later_configuration_secret_or_key() {
    let lab = lab_with_recipe(2, "{{ secrets.password }}\n");
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    lab.muster("state backup saved").success();
    lab.describe("hosts: [a1], recipe: ledger");
    lab.muster("up").success();
    lab.muster("gossip keys rotate").success();
    let password = lab.hosts.run("a1", "cat /etc/ledger.conf");
    lab.sandbox.use_state_home("other");
    for (command, code) in [("state restore saved", 0), ("start", 1), ("metal rollback web-1", 1)] {
        assert_says(&lab.muster(command).exits(code), &["may have been changed"]);
    }
    assert_says(&lab.muster("status"), &["may have been changed"]);
    assert_says(&lab.muster("up --yes").exits(1), &["ledger/password"]);
    lab.muster("state adopt -f cluster.yaml").success();
    lab.describe("hosts: [a1, a2], recipe: ledger");
    lab.muster("up").success();
    assert_eq!(["a1", "a2"].map(|host| lab.hosts.run(host, "cat /etc/ledger.conf")), [password.as_str(); 2]);
    lab.muster("start").success();
}

#[test]
#[ignore = "soak long"]
fn a_shared_state_does_not_forget_a_host_whose_name_leads_to_another_one() {
    let lab = Lab::new(2);
    let postgres = Postgres::start();
    postgres.admit(&lab.sandbox);
    let config = fs_err::read_to_string(lab.hosts.config()).unwrap();
    let point_at = |host: &str| {
        fs_err::write(lab.hosts.config(), config.replace(&format!("Host {host}"), &format!("Host store {host}")))
            .unwrap();
    };
    let untouched = lab.hosts.run("a2", TRACES);
    point_at("a1");
    lab.describe("hosts: [store]");
    lab.muster("up --yes").success();
    lab.muster(&format!("state move {} --key-file store.key", postgres.url())).success();
    point_at("a2");
    assert_says(&lab.muster("down --yes").exits(1), &["store leads to a host that is not web-1"]);
    assert_eq!(lab.hosts.run("a2", TRACES), untouched);
    point_at("a1");
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a1", TRACES), "");

    // A host that has the node's address was reinstalled.
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "sh /var/lib/muster-host/remove");
    lab.muster("up --yes").success();
    // One with another address becomes the node only when the user has given up the former host.
    lab.hosts.run("a1", "sh /var/lib/muster-host/remove");
    point_at("a2");
    assert_says(&lab.muster("up --yes").exits(1), &["muster node replace web-1"]);
    assert_says(&lab.muster("node replace web-1 --yes").exits(1), &["sweep --give-up store"]);
    assert_eq!(lab.hosts.run("a2", TRACES), untouched);
    for command in ["state sweep --give-up store", "up --yes", "down --yes"] {
        lab.muster(command).success();
    }
}

#[test]
#[ignore = "soak long"]
fn another_machine_of_a_shared_state_manages_hosts_unless_one_has_a_local_address() {
    let lab = Lab::new(1);
    let postgres = Postgres::start();
    postgres.admit(&lab.sandbox);
    let other = postgres.configure(Sandbox::new(crate::program()));
    let config = fs_err::read_to_string(lab.hosts.config()).unwrap();
    fs_err::write(lab.hosts.config(), config.replace("Host a1", "Host vm.localhost a1")).unwrap();
    lab.describe("hosts: [vm.localhost]");
    lab.muster("up --yes").success();
    lab.muster(&format!("state move {} --key-file store.key", postgres.url())).success();
    assert_says(&other.muster(&["down", "lab", "--yes"]).exits(1), &["can only be managed from"]);
    lab.muster("down --yes").success();

    lab.describe("hosts: [a1]");
    lab.muster("up --yes").success();
    other.muster(&["exec", "web-1", "--", "true"]).success();
    other.muster(&["down", "lab", "--yes"]).success();
    assert_eq!(lab.hosts.run("a1", TRACES), "");
    // `sweep` leaves a folder alone that has just been changed.
    let folder = lab.sandbox.state().join("clusters/lab");
    assert_eq!(lab.run(&["touch", "--date=yesterday", folder.to_str().unwrap()]).code, 0);
    lab.muster("state sweep --yes").success();
    assert!(!folder.exists());
}

#[test]
fn a_host_that_was_replaced_after_the_backup_still_belongs_to_the_cluster() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1], cloud_init: { runcmd: [echo first >>/srv/ran] }");
    lab.muster("up").success();
    lab.muster("state backup saved").success();
    lab.describe("hosts: [a1], cloud_init: { runcmd: [echo second >>/srv/ran] }");
    lab.muster("up --yes --allow-destroy=web-1").success();

    lab.sandbox.use_state_home("other");
    lab.muster("state restore saved").success();
    lab.muster("up --yes").success();
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a1", &format!("cat /srv/ran; {TRACES}")), "first\nsecond\n");
}
