//! Automatic updates, notices of restarts, and Grafana on hosts with dnf.

use muster_testkit::Imitation;

use super::{BOOLEANS, imitate_selinux, imitation};
use crate::lab::{Lab, assert_says};

const OWN_SETTINGS: &str = "[commands]
apply_updates = yes
random_sleep = 0
[emitters]
emit_via = motd
[base]
exclude = pinned
";

/// Starts a host, and runs a script there that has the functions of `rpm.sh`.
fn rocky(script: &str) -> Lab {
    let lab = imitation(Imitation::Rocky9, 1, &["curl,prometheus"]);
    lab.hosts.run("a1", &format!("set -e\n{}\n{script}", include_str!("rpm.sh")));
    lab
}

#[test]
#[ignore = "soak systems"]
fn the_administrator_s_settings_of_dnf_automatic_keep_their_effect() {
    let lab = rocky(&format!(
        "for name in docker fixed pinned plain; do rpm_add $name 1; rpm_add $name 2; done
         rpm_publish docker fixed pinned
         printf '{OWN_SETTINGS}' >/etc/dnf/automatic.conf
         systemctl enable --now dnf-automatic.timer"
    ));
    let up = |keys: &str| {
        lab.describe_used(&format!("hosts: [admin@a1], {keys}"));
        lab.muster("up --yes").success()
    };
    let updated = || {
        assert_eq!(lab.hosts.run("a1", "cat /etc/dnf/automatic.conf"), OWN_SETTINGS);
        lab.hosts.run(
            "a1",
            "set -e; cd /var/local/rpms/noarch; : >/etc/motd
             rpm --quiet --upgrade --force docker-1* fixed-1* pinned-1* plain-1*
             systemctl is-active --quiet dnf-automatic.timer
             systemctl start dnf-automatic || { journalctl --unit=dnf-automatic; exit 1; }
             test -s /etc/motd
             rpm --query docker fixed pinned plain | sed -n 's/-2-1.*//p' | xargs",
        )
    };

    assert_says(&up("recipe: baseline, vars: { security_updates: false }"), &["let dnf-automatic install updates"]);
    assert_eq!(updated(), "docker fixed plain\n");
    assert_says(&up("recipe: baseline"), &["installs only security updates"]);
    assert_eq!(updated(), "fixed\n");
    up("recipe: baseline, vars: { security_updates: false }");
    assert_eq!(updated(), "docker fixed plain\n");
    up("recipe: baseline, vars: { manual_updates: [] }");
    assert_eq!(updated(), "docker fixed\n");
    lab.muster("down --yes").success();
    assert_eq!(updated(), "docker fixed plain\n");
}

#[test]
#[ignore = "soak systems"]
fn the_plan_names_a_service_that_dnf_updates_with_a_new_package() {
    let lab = rocky(
        "for name in idle store; do rpm_service $name $name 'sleep infinity'; rpm_add $name 1; rpm_add $name 2; done
         rpm_add tool 1 'Requires: idle >= 2, store >= 2'
         rpm_publish
         dnf --assumeyes install idle-1 store-1
         systemctl start store",
    );
    // First without an agent, and then with it.
    for _ in 0..2 {
        lab.describe_used("hosts: [admin@a1], packages: [tool]");
        let plan = lab.muster("plan").success();
        assert_says(&plan, &["may restart store.service"]);
        assert!(!plan.to_string().contains("idle.service"), "{plan}");
        lab.describe_used("hosts: [admin@a1]");
        lab.muster("up --yes").success();
    }
}

#[test]
#[ignore = "soak systems"]
fn the_host_s_settings_of_dnf_decide_nothing_and_an_older_file_needs_consent() {
    let lab = rocky(
        "for version in 1 2; do rpm_add tool $version; done
         rpm_add library 1; rpm_add billing 1 'Requires: library'; rpm_add broken 1 'Requires: nothing'; rpm_add plain 1
         rpm_publish
         dnf --assumeyes install tool-2 billing
         printf '%s\n' [main] assumeno=True strict=False skip_broken=True clean_requirements_on_remove=True >/tmp/own
         sed -E '/^(.main.|clean_requirements)/d' /etc/dnf/dnf.conf >>/tmp/own; mv /tmp/own /etc/dnf/dnf.conf",
    );
    let up = |packages: &str| {
        lab.describe_used(&format!("hosts: [admin@a1], packages: [{packages}]"));
        lab.muster("up --yes")
    };
    let installed =
        || lab.hosts.run("a1", "rpm -qa --qf '%{NAME}-%{VERSION}\n' tool library billing plain | sort | xargs");

    up("plain, { name: billing, absent: true }").success();
    assert_eq!(installed(), "library-1 plain-1 tool-2\n");
    assert_says(&up("plain, broken").exits(1), &["dnf install failed"]);

    let file = "/var/local/rpms/noarch/tool-1-1.noarch.rpm";
    let sum = lab.hosts.run("a1", &format!("sha256sum <{file} | head -c 64"));
    let older = format!("plain, {{ url: 'file://{file}', sha256: '{sum}' }}");
    assert_says(&up(&older).exits(1), &["has a newer version of tool"]);
    assert_says(&up(&older).success(), &["downgraded from 2-1 to 1-1"]);
    assert_eq!(installed(), "billing-1 library-1 plain-1 tool-1\n", "the entry that has removed billing has left");
}

#[test]
#[ignore = "soak systems"]
fn a_daemon_that_rpm_starts_waits_for_its_settings() {
    let lab = rocky(
        r#"daemon() {
             install -D /dev/stdin /srv/rpm/$1/etc/vendor-$1/settings
             rpm_service $1 unit$2 "/bin/sh -c 'cat /etc/vendor-$1/settings >>/var/tmp/$1; exec sleep infinity'"
             rpm_add $1 1 'Provides: /bin/sh' "echo \$HOME >>/var/tmp/homes; $3 enable --now unit$2; until ! $3 is-active unit$2 || test -s /var/tmp/$1; do :; done"
         }
         echo shipped | daemon held 1 systemctl
         echo shipped | daemon escaped 2 /bin/systemctl
         rpm_publish"#,
    );
    let files = "files: { /etc/vendor-held/settings: own, /etc/vendor-escaped/settings: own }";
    lab.describe_used(&format!("hosts: [admin@a1], packages: [held, escaped], {files}"));
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "systemctl is-active unit1 && systemctl is-active unit2");
    assert_eq!(
        lab.hosts.run("a1", "cd /var/tmp; xargs <held; xargs <escaped; sort -u homes"),
        "own\nshipped own\n/root\n"
    );
}

#[test]
#[ignore = "soak systems"]
fn dnf_reaches_its_server_through_the_owner() {
    let lab = rocky("rpm_add tool 1; rpm_publish");
    let packed =
        lab.hosts.run("a1", "cd /var/local && python3 -m tarfile -c /tmp/rpms.tar rpms && base64 /tmp/rpms.tar");
    let unpack = format!(
        "base64 -d {} | tar -xC {}",
        lab.sandbox.write("rpms", &packed).display(),
        lab.hosts.repository().folder().display()
    );
    lab.run(&["sh", "-c", &unpack]).success();
    let _mirror = crate::offline::serve_mirror(&lab);
    lab.hosts.run(
        "a1",
        "rm -r /var/local/rpms; dnf clean all; sed -i 's|file:.*/rpms|http://10.92.0.1:8000/rpms|' /etc/yum.repos.d/*",
    );

    lab.describe_used("hosts: [admin@a1], packages: [tool]");
    assert_says(&lab.muster("up --yes").success(), &["route 10.92.0.1:8000"]);
    lab.hosts.run("a1", "rpm --query tool");
}

/// Debian has no Grafana, so the package has a web server in its place.
#[test]
#[ignore = "soak systems"]
fn grafana_comes_from_dnf_and_may_connect_to_prometheus() {
    let lab = rocky(
        "install -D /dev/null /srv/rpm/grafana/usr/share/grafana/api/health
         rpm_service grafana grafana-server 'python3 -m http.server --directory /usr/share/grafana 3000'
         for name in grafana prometheus; do rpm_add $name 1; done
         rpm_publish",
    );
    lab.describe_used("hosts: [admin@a1], recipe: [monitoring/server, monitoring/grafana]");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "rpm --query grafana && test ! -e /etc/apt");

    imitate_selinux(&lab, "a1", "/etc/grafana/muster-host.sh");
    let after = |verb: &str| lab.hosts.run("a1", &format!("systemctl {verb} grafana-server && {BOOLEANS}"));
    assert_eq!(after("restart"), "grafana_can_tcp_connect_prometheus_port\n");
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a1", BOOLEANS), "");
}
