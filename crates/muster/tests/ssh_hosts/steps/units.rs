//! Recipes with `units` on hosts that have some of these units already.

use muster_testkit::Package;

use super::{Software, UNIT};
use crate::lab::{Lab, TRACES, assert_says};

#[test]
#[ignore = "soak long"]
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

#[test]
#[ignore = "soak software"]
fn every_type_of_unit_follows_its_files_and_returns_to_its_former_state() {
    let lab = Lab::used(1);
    let web = |limit: u32| {
        let limits = format!("[Service]\nLimitNOFILE={limit}\n");
        let worker = format!("{UNIT}{limits}");
        let files = [
            ("/etc/systemd/system/nginx.service.d/limits.conf", limits.as_str()),
            ("/etc/systemd/system/ssh.service.d/limits.conf", &limits),
            ("/etc/systemd/system/worker@.service", &worker),
            ("/etc/systemd/system/echo.service", &worker),
            ("/etc/systemd/system/echo.socket", "[Socket]\nListenStream=7000\n[Install]\nWantedBy=sockets.target\n"),
            ("/etc/systemd/system/report.service", "[Service]\nType=oneshot\nExecStart=true\n"),
            ("/etc/systemd/system/report.timer", "[Timer]\nOnCalendar=daily\n[Install]\nWantedBy=timers.target\n"),
        ];
        let units = "units: { nginx: {}, sshd: {}, worker@a: {}, echo.socket: {}, report.timer: {}, \
                     cron: { state: masked }, postgresql@15-main: { state: stopped } }";
        lab.recipe("web", units, &files);
    };
    let site = "/etc/nginx/conf.d/wiki.conf";
    lab.recipe(
        "wiki",
        &format!("units: {{ nginx: {{ files: [{site}], on_change: reload }} }}"),
        &[(site, "server { listen 8081; }")],
    );
    let states =
        || lab.ask("systemctl is-active report.timer worker@a cron postgresql@15-main; systemctl is-enabled cron");
    let limits = |units: &str| {
        lab.ask(&format!(
            "for unit in {units}; do prlimit -n -o HARD --noheadings -p $(systemctl show -P MainPID $unit); done"
        ))
    };
    let limits_before = limits("nginx ssh");

    web(2000);
    lab.up_with("recipe: [web, wiki]").success();
    assert_eq!(states(), "active active inactive inactive masked");
    lab.wait_for_sites(":8081");

    lab.ask("systemctl disable report.timer; systemctl unmask cron; systemctl start cron echo worker@b");
    assert_says(&lab.muster("drift"), &["units[report.timer]", "units[cron.service]"]);
    web(3000);
    lab.muster("up --yes").success();
    assert_eq!(limits("nginx ssh worker@a echo"), "3000 3000 3000 3000");
    assert_eq!(lab.ask("systemctl is-enabled report.timer cron"), "enabled masked");

    lab.up_with("recipe: wiki").success();
    assert_eq!(states(), "inactive inactive active active enabled");
    assert_eq!(lab.ask("systemctl is-active worker@b echo"), "inactive inactive");
    assert_eq!(limits("nginx ssh"), limits_before);

    lab.recipe("web", "units: { ssh: { state: masked } }", &[]);
    let refused = lab.up_with("recipe: [web, wiki]");
    assert_says(&refused, &["`units` stops the SSH server", "nothing was changed"]);

    assert_says(&lab.up_with("").success(), &["reload nginx.service"]);
    lab.wait_for_sites("");
    assert_eq!(lab.ask("systemctl is-active nginx; find /etc/systemd -name muster-configured.conf"), "active");
}
