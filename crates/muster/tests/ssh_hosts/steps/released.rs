//! Hosts whose units and software the agents of earlier releases have set up with scripts.

use muster_testkit::{SshHosts, install_release, replace_program};

use super::{Software, UNIT};
use crate::lab::{Lab, TRACES, assert_says};

const V0_3: &str = "ad2c402";
const V0_4: &str = "4548ccf4";
const V0_5: &str = "0feac4ab";

const SITE: &str = "/etc/nginx/conf.d/tools.conf";
const GROUP: &str = "recipe: tools, cloud_init: { runcmd: [echo command >> /srv/runs], \
                     write_files: [{ path: /etc/issue.net, content: ours }], \
                     users: [{ name: guest, ssh_authorized_keys: [ssh-ed25519 AAAAguest] }] }";
/// Changes when a unit restarts, a command runs or software is installed.
const HISTORY: &str = "systemctl show -P InvocationID app nginx; cat /srv/runs; \
                       stat -c %z /opt/app/bin/app /opt/env/pyvenv.cfg /opt/env/requirements.txt /etc/apt/keyrings/vendor.asc";
const SCRIPTS: &str = "find /etc/muster -type f";

fn write_recipe(lab: &Lab, version: u8) {
    let units = format!("units: {{ app: {{ before: echo start >> /srv/runs }}, nginx: {{ files: [{SITE}] }} }}");
    let files = [("/etc/systemd/system/app.service", UNIT), (SITE, "server { listen 8081; }")];
    lab.recipe("tools", &format!("{}\n{units}", lab.software(version)), &files);
}

/// Writes a file that all releases can read.
fn describe(lab: &Lab, keys: &str) {
    let secrets = format!("secrets: {{ sudo: {{ command: echo {} }} }}", lab.hosts.password());
    lab.describe_with(&secrets, "sudo_password: sudo", &format!("hosts: [a1], {keys}"));
}

fn up(lab: &Lab, keys: &str) {
    describe(lab, keys);
    lab.muster("up --yes").success();
}

/// The first release configures the host, and each further one upgrades its agent. Then one `up` of today's program
/// upgrades it, which must disturb nothing, and the test runs.
fn after_upgrade(releases: &[&str], test: impl FnOnce(&Lab)) {
    let folder = tempfile::tempdir().unwrap();
    let program = install_release(releases[0], folder.path());
    let lab = Lab::with_program(SshHosts::used(1, &crate::program()), &program);
    lab.publish_software();
    lab.hosts.run("a1", "echo theirs > /etc/issue.net");
    write_recipe(&lab, 1);
    up(&lab, GROUP);
    for release in &releases[1..] {
        let folder = tempfile::tempdir().unwrap();
        replace_program(&install_release(release, folder.path()), &program);
        lab.muster("upgrade --yes").success();
        up(&lab, GROUP);
    }
    assert_eq!(lab.ask("grep -c /etc/muster/units/app /var/lib/muster/apply/journal | grep -vcx 0"), "1");
    let history = lab.ask(HISTORY);

    replace_program(&crate::program(), &program);
    let plan = lab.muster("plan --diff").success();
    for step in ["units[", "archives[", "pip[", "repositories[", "runcmd[", "reload["] {
        assert!(!plan.stdout.contains(step), "{plan}");
    }
    lab.muster("up --yes").success();
    assert_eq!(lab.ask(HISTORY), history);
    assert_eq!(lab.ask(&format!("{SCRIPTS}; ls -d /var/lib/muster/*migrat*")), "/var/lib/muster/migrated");
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("drift").success();
    test(&lab);
}

fn edit_roll_back_and_leave(lab: &Lab) {
    let history = lab.ask(HISTORY);
    describe(lab, &GROUP.replace("runs]", "runs, exit 1]"));
    assert_ne!(lab.muster("up --yes").code, 0);
    up(lab, &format!("{GROUP}, files: {{ /etc/motd: edited }}"));
    assert_eq!(lab.ask(HISTORY), history);

    let versions = || lab.ask("/opt/app/bin/app; /opt/env/bin/python -m tool");
    write_recipe(lab, 2);
    up(lab, GROUP);
    assert_eq!(versions(), "2 2");
    lab.muster("rollback 1 --yes").success();
    assert_eq!(versions(), "1 1");

    lab.muster("down --yes").success();
    lab.wait_for_sites("");
    assert_eq!(
        lab.ask(&format!("systemctl is-active app nginx; cat /etc/issue.net; {TRACES}")),
        "inactive active theirs /var/lib/muster-setup"
    );
}

fn reboot_and_remove_everything(lab: &Lab) {
    lab.hosts.host("a1").reboot();
    assert_eq!(lab.ask("systemctl is-active app nginx"), "active active");

    up(lab, "");
    lab.wait_for_sites("");
    assert_eq!(lab.ask("find /etc -name 'vendor.*' -o -name muster-configured.conf -o -path '/etc/muster/*'"), "");
    assert_eq!(lab.ask("cat /etc/issue.net; grep -rl AAAAguest /home"), "theirs");
    assert_eq!(
        lab.ask("systemctl restart nginx; systemctl is-active app nginx; /opt/app/bin/app"),
        "inactive active 1"
    );
    assert_says(
        &lab.muster("node kept ls *"),
        &["archive:/opt/app", "pip:/opt/env", "without recording", "user:guest"],
    );
}

#[test]
#[ignore = "soak released-agents"]
fn a_host_of_0_3_is_upgraded_and_undoes_its_configuration() {
    after_upgrade(&[V0_3], reboot_and_remove_everything);
}

#[test]
#[ignore = "soak released-agents"]
fn a_host_of_0_4_is_upgraded_and_undoes_its_configuration() {
    after_upgrade(&[V0_4], reboot_and_remove_everything);
}

#[test]
#[ignore = "soak released-agents"]
fn a_host_of_0_4_is_upgraded_and_returns_to_its_first_version() {
    after_upgrade(&[V0_4], edit_roll_back_and_leave);
}

#[test]
#[ignore = "soak released-agents"]
fn a_host_of_0_5_that_still_has_scripts_is_upgraded_and_undoes_its_configuration() {
    after_upgrade(&[V0_4, V0_5], reboot_and_remove_everything);
}

/// Version 0.5 has made one step of each file of a tree, and kept large files in the document.
#[test]
#[ignore = "soak released-agents"]
fn trees_and_large_files_of_0_5_are_taken_over_unnoticed_and_can_be_rolled_back() {
    const TREE: &str = "files: { /srv/site: { source: site }, /srv/large: { source: large } }, \
                        units: { nginx: { files: [/srv/site, /srv/large] } }, \
                        cloud_init: { runcmd: [echo command >> /srv/runs], muster: { reload: \
                        [{ name: note, files: [/srv/site/lib], command: echo reload >> /srv/runs }] } }";
    const CHANGES: &str = "systemctl show -P InvocationID nginx; cat /srv/runs; find /srv/site /srv/large -type f -printf '%p %i %C@\\n' | sort";
    let folder = tempfile::tempdir().unwrap();
    let program = install_release(V0_5, folder.path());
    let lab = Lab::with_program(SshHosts::used(1, &crate::program()), &program);
    lab.hosts.run("a1", "mkdir /srv/site; echo theirs > /srv/site/index");
    lab.sandbox.write("site/lib/run", "#!/bin/sh\n");
    for (target, link) in [("lib", "site/current"), ("run", "site/lib/start")] {
        std::os::unix::fs::symlink(target, lab.sandbox.work().join(link)).unwrap();
    }
    for version in ["one", "two"] {
        lab.sandbox.write("site/index", version);
        lab.sandbox.write("large", &version.repeat(100_000));
        up(&lab, TREE);
    }
    let changes = lab.ask(CHANGES);

    replace_program(&crate::program(), &program);
    let plan = lab.muster("plan").success();
    for word in ["nginx", "reload", "remove", "delete"] {
        assert!(!plan.stdout.contains(word), "{plan}");
    }
    lab.muster("up --yes").success();
    assert_eq!(lab.ask(CHANGES), changes);
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("drift").success();

    lab.muster("rollback 1 --yes").success();
    assert_eq!(lab.ask("cat /srv/site/index; head -c 3 /srv/large; grep -c reload /srv/runs"), "oneone1");
    lab.muster("down --yes").success();
    assert_eq!(
        lab.ask("cat /srv/site/index; find /srv/site /srv/large 2>/dev/null"),
        "theirs /srv/site /srv/site/index"
    );
    assert_eq!(lab.ask(TRACES), "");
}
