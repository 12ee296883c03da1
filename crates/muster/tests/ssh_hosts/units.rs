//! Recipes with `units` on hosts that have some of these units already.

use muster_testkit::Package;

use crate::lab::{Lab, TRACES, assert_says};

const UNIT: &str = "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n";

#[test]
fn after_a_failed_first_run_only_a_new_unit_waits_for_its_configuration() {
    let lab = Lab::used(1);
    let files = [("/lib/systemd/system/queue.service", UNIT)];
    let script = "systemctl enable --now queue";
    lab.hosts.repository().add("queue", &Package { files: &files, script, ..Package::default() });
    // Like an sshd that a socket starts, it is neither active nor enabled.
    lab.hosts.run("a1", "systemctl disable --now cron");

    lab.sandbox.write(
        "recipes/base/recipe.yaml",
        "name: base\ndescription: A test.\npackages: [queue]\nunits: { ssh: { on_change: reload }, cron: {}, queue: {} }\n",
    );
    lab.describe_used("hosts: [a1], recipe: base, cloud_init: { runcmd: [test -e /srv/corrected] }");
    assert_says(&lab.muster("up --yes").exits(1), &["runcmd[0]"]);

    lab.hosts.host("a1").reboot();
    assert!(lab.try_on("a1", "true"));
    let states = || lab.hosts.run("a1", "systemctl start cron; systemctl is-active cron queue; true");
    assert_eq!(states(), "active\ninactive\n");

    lab.hosts.run("a1", "touch /srv/corrected");
    lab.muster("up --yes").success();
    assert_eq!(states(), "active\nactive\n");

    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a1", &format!("systemctl restart ssh; {TRACES}")), "");
    assert!(lab.try_on("a1", "true"));
}
