//! Access that ends, and addresses that change. The steps are in the folder `scripts`.

use muster_testkit::guide;

use crate::Lab;

fn run(name: &str, hosts: &[&str]) {
    let lab = Lab::new(hosts);
    let script = guide::scripts(&["recipes/site/functions", "vpn/scripts/functions", &format!("vpn/scripts/{name}")]);
    guide::run_script(&lab.sandbox, &format!("sites={}\n{script}", lab.sites.config().parent().unwrap().display()));
}

#[test]
#[ignore = "soak access"]
fn all_access_of_a_person_is_shown_and_stays_ended() {
    run("person", &["hub1", "hub2", "a3"]);
}

#[test]
#[ignore = "soak access"]
fn tokens_and_profiles_expire() {
    run("expiry", &["hub1", "a3"]);
}

#[test]
#[ignore = "soak long"]
fn a_restored_state_learns_what_was_revoked_and_retired() {
    run("restore", &["hub1"]);
}

#[test]
fn sshd_keeps_its_own_ca_and_revoked_keys() {
    run("sshd", &["hub1"]);
}

#[test]
#[ignore = "soak access"]
fn a_takeover_ends_profiles_and_an_invited_machine_joins_again() {
    run("takeover", &["hub1", "a3", "b3"]);
}

#[test]
#[ignore = "soak access"]
fn services_follow_the_addresses_and_tunnels_are_repaired_and_removed_last() {
    run("addresses", &["hub1", "hub2", "hub3"]);
}

#[test]
#[ignore = "soak access"]
fn a_copy_of_a_node_is_named() {
    run("clone", &["hub1", "a1", "b3"]);
}

#[test]
#[ignore = "soak access"]
fn unusual_names_keys_and_restores_neither_lock_out_nor_leave_access() {
    run("unusual", &["hub1"]);
}

#[test]
#[ignore = "soak access"]
fn a_theft_ends_sessions_and_excludes_a_node_that_is_lost_on_the_way() {
    run("theft", &["hub1", "hub2"]);
}

#[test]
#[ignore = "soak controllers"]
fn a_host_that_the_database_has_forgotten_is_adopted() {
    let lab = Lab::new(&["hub1", "hub2"]);
    let mut postgres = muster_testkit::Postgres::start();
    postgres.admit(&lab.sandbox);
    let script = |text: &str| {
        let sites = lab.sites.config().parent().unwrap().display().to_string();
        guide::run_script(
            &lab.sandbox,
            &format!("sites={sites}\n{}{text}", guide::scripts(&["vpn/scripts/functions"])),
        );
    };
    let up = |hosts: &str| {
        script(&format!(
            "describe 'groups: {{ n: {{ hosts: [{hosts}], cloud_init: {{ runcmd: [echo >>/srv/runs] }} }} }}'; muster up --yes"
        ));
    };

    up("hub1");
    script(&format!("muster state move {} --key-file store.key", postgres.url()));
    postgres.undo(|| up("hub2, hub1"));
    up("hub2, hub1");
    script("at hub2 'test $(wc -l </srv/runs) = 1'; muster plan --detailed-exitcode; muster down --yes");
}
