//! Bad edits of real software, with the default settings of rollouts.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::lab::{Lab, assert_says};

/// The worker has no health check, and is not under `units`.
const SITE: &str = r#"
    files: {
      /etc/nginx/conf.d/shop.conf: "server { listen 8081; location / { return 200; } }",
      /etc/postgresql/15/main/conf.d/shop.conf: "work_mem = 8MB",
      /etc/worker: "exec sleep infinity",
      /etc/systemd/system/worker.service: "[Unit]\nStartLimitIntervalSec=120\nStartLimitBurst=4\n[Service]\nExecStart=sh /etc/worker\nRestart=on-failure",
    },
    units: { nginx: { files: [/etc/nginx], on_change: reload }, postgresql@15-main: { files: [/etc/postgresql] } },
    cloud_init: { runcmd: [], muster: { reload: [{ name: worker, files: [/etc/worker], command: systemctl restart worker }] } },
    health: { urls: "http://127.0.0.1:8081/", command: pg_isready -h 127.0.0.1 -p 5432, timeout: 5s }"#;

const ANSWERS: &str = "curl -fs localhost:8081 && /usr/lib/postgresql/15/bin/pg_isready -qh 127.0.0.1 && \
    pgrep -fx 'sleep infinity' && systemctl is-active cron && systemctl is-enabled cron";

/// Each replaces a part of the site, and has a part of its error.
const BAD_EDITS: [[&str; 3]; 10] = [
    ["exec sleep infinity", "exit 1", "worker.service"],
    ["runcmd: []", "runcmd: [systemctl disable --now cron, systemctl stop nginx, mistyped]", "mistyped"],
    ["exec sleep infinity", "sleep 2; exit 1", "worker.service"],
    ["return 200", "proxy_pass http://127.0.0.1:9", "502"],
    ["return 200;", "retrun 200;", "nginx"],
    ["listen 8081", "listen 8082", "8081"],
    ["work_mem = 8MB", "work_men = 8MB", "postgresql"],
    ["work_mem = 8MB", "listen_addresses = ''", "pg_isready"],
    ["exec sleep infinity", "sleep 2; pkill -KILL nginx; exec sleep infinity", "did not pass"],
    ["exec sleep infinity", "sleep 2; systemctl stop postgresql@15-main; exec sleep infinity", "did not pass"],
];

fn try_edits(count: u8, edits: &[[&str; 3]]) {
    let mut lab = Lab::used(count);
    lab.sandbox = lab.sandbox.with_variable("MUSTER_ROLLOUT_WATCH", String::new());
    let up = |site: &str| {
        lab.describe_used(&format!("hosts: ['a[1-{count}]'], {site}"));
        lab.muster("up --yes")
    };
    let hosts = &lab.hosts;
    let answers =
        |number: u8| hosts.run(&format!("a{number}"), &format!("({ANSWERS}) >/dev/null || echo no")).is_empty();
    up(SITE).success();

    for [good, bad, cause] in edits {
        let has_ended = AtomicBool::new(false);
        let output = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !has_ended.load(Ordering::Relaxed) {
                    assert!((2..=count).all(answers), "`{bad}` has reached a second host");
                }
            });
            let output = up(&SITE.replace(good, bad));
            has_ended.store(true, Ordering::Relaxed);
            output
        });
        assert_ne!(output.code, 0, "{bad}: {output}");
        assert_says(&output, &[cause, "is restored, and healthy"]);
        assert!((1..=count).all(answers), "{bad}: {output}");
    }
}

#[test]
#[ignore = "soak long"]
fn a_unit_that_the_edit_breaks_or_stops_runs_again_after_the_revert() {
    try_edits(2, &BAD_EDITS[..2]);
}

#[test]
#[ignore = "soak rollouts"]
fn ten_bad_edits_reach_one_of_five_hosts() {
    try_edits(5, &BAD_EDITS);
}

#[test]
#[ignore = "soak rollouts"]
fn units_are_judged_however_they_start_and_end() {
    let mut lab = Lab::used(2);
    lab.sandbox = lab.sandbox.with_variable("MUSTER_ROLLOUT_WATCH", String::new());
    for host in ["a1", "a2"] {
        lab.hosts.run(
            host,
            r#"cd /etc/systemd/system
            for unit in app java other; do printf '[Service]\nExecStart=sh /%s\n' $unit >$unit.service; done
            printf '[Socket]\nListenStream=9000\n' >app.socket
            echo 'sleep 1; ! ls /poison && exec sleep infinity' | tee /app >/other
            echo 'trap "exit 143" TERM; sleep infinity & wait' >/java
            systemctl start app.socket app java"#,
        );
    }
    let up = |commands: &str| {
        lab.describe_used(&format!(
            "hosts: [a1, a2], health: {{ command: '! ls /down' }}, cloud_init: {{ runcmd: [{commands}] }}"
        ));
        lab.muster("up --yes")
    };
    up("").success();
    up("systemctl stop java").success();

    let brief = up("systemctl start other, systemd-run sh -c 'sleep 2; touch /down; sleep 4; rm /down'");
    assert_says(&brief, &["did not pass again"]);
    assert_eq!(lab.ask("systemctl is-active other"), "inactive");

    let poison = "touch /poison, systemctl restart app";
    assert_says(&up(poison), &["it has its former configuration, but app.service has failed"]);
    assert_eq!(lab.hosts.run("a2", "systemctl is-active app"), "active\n");

    // The first node cannot judge the edit any more, so the second one is watched.
    lab.ask("rm /poison; systemctl restart app");
    up("systemctl stop java").success();
    lab.ask("systemctl kill -s KILL app");
    assert_says(&up(poison), &["after the edit, app.service has failed"]);
}
