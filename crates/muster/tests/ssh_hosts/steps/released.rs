//! A host whose units and software version 0.4 has set up with scripts.

use muster_testkit::{SshHosts, install_released, replace_program};

use super::UNIT;
use crate::lab::{Lab, TRACES, assert_says};

const SITE: &str = "/etc/nginx/conf.d/tools.conf";
const GROUP: &str = "recipe: tools, cloud_init: { runcmd: [echo command >> /srv/runs] }";
/// Changes when a unit restarts, a command runs or software is installed.
const HISTORY: &str =
    "systemctl show -P InvocationID app nginx; cat /srv/runs; stat -c %z /opt/app/bin/app /opt/env/pyvenv.cfg";

fn write_recipe(lab: &Lab, version: u8, more_units: &str) {
    let units =
        format!("units: {{ app: {{ before: echo start >> /srv/runs }}, nginx: {{ files: [{SITE}] }}, {more_units} }}");
    let files = [("/etc/systemd/system/app.service", UNIT), (SITE, "server { listen 8081; }")];
    lab.recipe("tools", &format!("{}\n{units}", lab.software(version)), &files);
}

/// Runs the test with today's program, and the released agent.
fn after_released_up(test: impl FnOnce(&Lab)) {
    let folder = tempfile::tempdir().unwrap();
    let program = install_released(folder.path());
    let lab = Lab::with_program(SshHosts::used(1, &crate::program()), &program);
    lab.publish_software();
    write_recipe(&lab, 1, "");
    lab.up_with(GROUP).success();
    replace_program(&crate::program(), &program);
    assert_says(&lab.muster("plan --detailed-exitcode").success(), &["Nothing to do"]);
    test(&lab);
}

#[test]
#[ignore = "soak released-agents"]
fn an_upgrade_restarts_nothing_and_earlier_versions_return() {
    after_released_up(|lab| {
        lab.hosts.run("a1", "touch /etc/apt/apt.conf.d/99needrestart");
        lab.describe_used(&format!("hosts: [a1], {GROUP}, packages: [further]"));
        assert_says(&lab.muster("plan"), &["may restart any service"]);
        lab.describe_used(&format!("hosts: [a1], {GROUP}"));

        write_recipe(lab, 2, "cron: { state: stopped }");
        assert_says(&lab.muster("up --yes"), &["need an agent of version 0.5", "nothing was changed"]);
        write_recipe(lab, 2, "");
        lab.muster("up --yes").success();
        let versions = || lab.ask("/opt/app/bin/app; /opt/env/bin/python -m tool");
        assert_eq!(versions(), "2 2");

        let history = lab.ask(HISTORY);
        lab.muster("upgrade --yes").success();
        assert_says(&lab.muster("up --yes").success(), &["Nothing to do"]);
        lab.muster("drift").success();
        assert_ne!(lab.up_with(&GROUP.replace("runs]", "runs, exit 1]")).code, 0);
        lab.up_with(&format!("{GROUP}, files: {{ /etc/motd: edited }}")).success();
        assert_eq!(lab.ask(HISTORY), history);
        assert_eq!(lab.ask("find /etc/muster -type f"), "");

        lab.hosts.host("a1").reboot();
        assert_eq!(lab.ask("systemctl is-active app nginx"), "active active");

        lab.muster("rollback 1 --yes").success();
        assert_eq!(versions(), "1 1");
        lab.muster("down --yes").success();
        lab.wait_for_sites("");
        assert_eq!(
            lab.ask(&format!("systemctl is-active app nginx; {TRACES}")),
            "inactive active /var/lib/muster-setup"
        );
    });
}

#[test]
#[ignore = "soak released-agents"]
fn the_released_program_can_return_and_repeats_nothing() {
    after_released_up(|lab| {
        lab.muster("upgrade --yes").success();
        lab.up_with(&format!("{GROUP}, files: {{ /etc/motd: edited }}")).success();
        let history = lab.ask(HISTORY);
        lab.up_with(GROUP).success();

        let folder = tempfile::tempdir().unwrap();
        replace_program(&install_released(folder.path()), lab.sandbox.program());
        lab.up_with(&GROUP.replace("runs]", "runs, echo further >> /srv/later]")).success();
        assert_eq!(lab.ask(HISTORY), history);
        assert_eq!(lab.ask("cat /srv/later"), "further");
        lab.muster("plan --detailed-exitcode").success();
        lab.muster("down --yes").success();
    });
}

#[test]
#[ignore = "soak released-agents"]
fn what_the_released_agent_has_configured_can_be_removed() {
    after_released_up(|lab| {
        lab.muster("upgrade --yes").success();
        lab.hosts.host("a1").reboot();
        assert_eq!(lab.ask("systemctl is-active app nginx"), "active active");

        lab.up_with("").success();
        lab.wait_for_sites("");
        assert_eq!(lab.ask("find /etc -name 'vendor.*' -o -name muster-configured.conf -o -path '/etc/muster/*'"), "");
        assert_eq!(
            lab.ask("systemctl restart nginx; systemctl is-active app nginx; /opt/app/bin/app"),
            "inactive active 1"
        );
        assert_says(&lab.muster("node kept ls *"), &["archive:/opt/app", "pip:/opt/env", "an earlier version"]);
    });
}
