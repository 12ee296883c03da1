//! Reloads that leave the file together with their files.

use super::{Software, UNIT};
use crate::lab::{Lab, assert_says};

fn watched(path: &str, content: &str, command: &str) -> String {
    format!(
        "files: {{ {path}: '{content}' }}, \
         cloud_init: {{ muster: {{ reload: [{{ name: own, files: [{path}], command: '{command}' }}] }} }}"
    )
}

#[test]
#[ignore = "soak software"]
fn a_reload_runs_once_more_and_starts_nothing_that_leaves() {
    let lab = Lab::used(1);
    lab.hosts.run("a1", &format!("cd /lib/systemd/system; printf '{UNIT}' | tee app.service side.service"));
    let keys = "starts: [app]\nreload:\n\
        - { name: app, files: [/etc/app], command: 'systemctl enable --now app && echo ran >> /srv/runs' }\n\
        - { name: side, files: [/etc/app], command: 'cat /etc/app && systemctl start side' }\n\
        - { name: plain, files: [/etc/app], command: 'echo once >> /srv/runs; setsid sleep 999 &', on_remove: skip }";
    lab.recipe("app", keys, &[("/etc/app", "settings")]);
    lab.up_with("recipe: app").success();
    lab.up_with("").success();
    assert_eq!(
        lab.ask("cat /srv/runs; systemctl is-active app; systemctl is-enabled app"),
        "ran once ran inactive disabled"
    );
    assert_says(&lab.muster("node kept ls *"), &["reload:side", "unit:side.service", "processes:reload:plain"]);

    let typo = watched("/etc/postgresql/15/main/conf.d/own.conf", "typo = 1", "systemctl restart postgresql@15-main");
    assert_ne!(lab.up_with(&typo).code, 0);
    assert_eq!(lab.ask("runuser -u postgres -- psql -Atc 'select 1' 2>/dev/null"), "1");

    // A site of the host needs the recipe's file. Only `before` keeps nginx running without it.
    let upstream = "/etc/nginx/conf.d/upstream.conf";
    for (before, succeeds) in [("true", false), ("nginx -t", true)] {
        let units = format!("units: {{ nginx: {{ files: [{upstream}], before: '{before}' }} }}");
        lab.recipe("app", &units, &[(upstream, "log_format own x;")]);
        lab.up_with("recipe: app").success();
        lab.ask("echo 'access_log /dev/null own;' > /etc/nginx/sites-enabled/theirs");
        let removal = lab.up_with("");
        assert_eq!(removal.code == 0, succeeds, "{removal}");
        assert_eq!(lab.ask("systemctl is-active nginx; rm /etc/nginx/sites-enabled/theirs"), "active");
    }

    lab.up_with(&watched("/etc/nginx/conf.d/own.conf", "server { listen 8081; }", "systemctl reload nginx")).success();
    lab.wait_for_sites(":8081");
    assert_says(&lab.muster("down --dry-run").success(), &["undo reload own"]);
    lab.muster("down --yes").success();
    lab.wait_for_sites("");
}
