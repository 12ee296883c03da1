//! Packages that set themselves up, and units that are ready only when they do their work, on a host with unusual settings.

use muster_testkit::Package;

use super::UNIT;
use crate::lab::{Lab, assert_says};

/// Like the scripts of Debian's databases, it creates the data only if there are no settings.
const SETUP: &str =
    "[ -e /etc/store/store.conf ] || { mkdir -p /etc/store /var/lib/store; echo default >/etc/store/store.conf; }
deb-systemd-helper enable store.service; systemctl daemon-reload; deb-systemd-invoke start store.service";
const STORE: &str = "[Service]\nExecStartPre=sh -c 'cat /etc/store/store.conf >>/var/lib/store/starts'\n\
                     ExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n";

/// A daemon that notes its settings at each start.
fn add_daemon(lab: &Lab, name: &str) {
    let unit =
        UNIT.replace("ExecStart", &format!("ExecStartPre=sh -c 'cat /etc/{name}.conf >>/srv/{name}'\nExecStart"));
    let paths = [format!("/lib/systemd/system/{name}.service"), format!("/etc/{name}.conf")];
    let files = [(paths[0].as_str(), unit.as_str()), (paths[1].as_str(), "old\n")];
    let script = format!("systemctl daemon-reload; systemctl start {name}");
    lab.hosts.repository().add(name, &Package { files: &files, script: &script, ..Package::default() });
}

#[test]
fn a_package_sets_itself_up_and_its_daemon_never_has_its_settings() {
    let lab = Lab::used(1);
    let repository = lab.hosts.repository();
    let files = [("/lib/systemd/system/store.service", STORE)];
    // The agent dies during the installation, which goes on.
    let script = format!("{SETUP}\nsystemctl kill --kill-who=main --signal=KILL muster-agent");
    repository.add("store", &Package { files: &files, script: &script, ..Package::default() });
    repository.add("library", &Package { files: &[("/etc/library.conf", "own")], ..Package::default() });
    repository.add("billing", &Package { fields: "Depends: library\n", ..Package::default() });
    repository.add("spare", &Package::default());
    for version in ["1", "2"] {
        repository.add("tool", &Package { version, ..Package::default() });
    }
    lab.hosts.run(
        "a1",
        r#"cd /run/repository; dpkg -i library_*.deb billing_*.deb spare_*.deb tool_1_all.deb; apt-mark auto spare
        echo 'APT::Get::Purge "true"; APT::Get::AutomaticRemove "true";' >/etc/apt/apt.conf.d/99own
        printf 'Match LocalPort 2222\n  ForceCommand internal-sftp\n' >>/etc/ssh/sshd_config"#,
    );

    let output = lab.up_with(
        "packages: [store, tool/bookworm, { name: library, absent: true }], files: { /etc/store/store.conf: \"ours\\n\" }, \
         cloud_init: { ssh_pwauth: false, runcmd: [systemctl is-active store] }",
    );
    assert_says(&output, &["package billing", "tool/bookworm"]);
    lab.muster("up --yes").success();
    assert_eq!(lab.ask("cat /var/lib/store/starts; ls /usr/sbin/policy-rc.d /var/lib/muster/apply/daemons"), "ours");
    assert_eq!(lab.ask("cat /etc/library.conf; echo; dpkg-query -W spare tool"), "own spare 1 tool 2");

    // The first package ignores a missing daemon, and the second one fails.
    for (name, daemon, end) in [("worker", "queue", "; true"), ("shop", "ledger", "")] {
        add_daemon(&lab, daemon);
        let (fields, script) =
            (format!("Depends: {daemon}\n"), format!("systemctl is-active {daemon} >/srv/{name}{end}"));
        repository.add(name, &Package { fields: &fields, script: &script, ..Package::default() });
    }
    add_daemon(&lab, "relay");
    lab.up_with(
        "packages: [store, worker, shop, relay, { name: library, absent: true }], \
         cloud_init: { ssh_pwauth: false, runcmd: [systemctl is-active store] }, \
         files: { /etc/ledger.conf: \"ours\\n\", /etc/relay.conf: { lines: [new] }, /etc/store/store.conf: \"ours\\n\" }",
    )
    .success();
    assert_eq!(
        lab.ask("cd /srv; cat worker shop ledger relay; ls /var/lib/muster/apply/daemons"),
        "active active ours old old new"
    );

    // A package that creates its database ignores a missing server, although the file has settings for that server.
    add_daemon(&lab, "tables");
    repository.add("dbconfig-common", &Package::default());
    let (fields, script) = ("Depends: dbconfig-common, tables\n", "systemctl is-active tables >/srv/wiki; true");
    repository.add("wiki", &Package { fields, script, ..Package::default() });
    lab.up_with(
        "packages: [store, wiki, tables], cloud_init: { ssh_pwauth: false, runcmd: [systemctl is-active store] }, \
         files: { /etc/tables.conf: \"ours\\n\", /etc/store/store.conf: \"ours\\n\" }",
    )
    .success();
    assert_eq!(lab.ask("cat /srv/wiki /srv/tables"), "active ours");
    assert_says(&lab.up_with("files: { /etc/cron.d/a.job: \"@daily root date\\n\" }"), &["no dot"]);

    lab.muster("down --yes").success();
    assert_eq!(lab.ask("cat /etc/store/store.conf"), "default");
}

#[test]
#[ignore = "soak long"]
fn units_do_their_work_start_at_boot_and_end_with_their_entries() {
    let lab = Lab::used(1);
    lab.hosts.run(
        "a1",
        &format!(
            "cd /etc/systemd/system; printf '{UNIT}' | tee own.service >/opt/linked.service; ln -s /opt/linked.service
            printf 'a\\n' >/etc/own.conf; printf '[Service]\\nExecStart=sleep infinity\\n' >plain.service
            printf '[Service]\\nType=oneshot\\nExecStart=sh -c \"echo ran >>/srv/runs\"\\n' >once.service
            printf '[Unit]\\nConditionPathExists=/srv/switch\\n{UNIT}' >skipped.service
            systemctl enable --now own"
        ),
    );
    let up = |units: &str, files: &str| {
        let units = format!("postgresql: {{}}, plain: {{}}, once: {{}}, skipped: {{}}, {units}");
        lab.up_with(&format!("files: {{ /etc/own.conf: \"a\\n\", {files} }}, units: {{ {units} }}")).success()
    };
    let process = || lab.ask("systemctl show -P MainPID own");
    let before = process();

    assert_says(&up("linked: {}, own: { files: [/etc/own.conf] }", ""), &["a condition is not met"]);
    assert_eq!(process(), before);
    assert_eq!(
        lab.ask("cd /etc/systemd/system/multi-user.target.wants; ls linked* plain*"),
        "linked.service plain.service"
    );
    lab.muster("drift --detailed-exitcode").success();

    lab.ask("pg_ctlcluster 15 main stop");
    assert_says(&lab.muster("status"), &["postgresql@15-main.service is inactive"]);
    assert_says(&up("", "/srv/switch: x"), &["the host had it before the cluster"]);
    assert_eq!(lab.ask("pg_isready --quiet && cat /srv/runs"), "ran");
    let states = || lab.ask("systemctl is-active skipped linked own; systemctl is-enabled linked own");
    assert_eq!(states(), "active inactive inactive linked disabled");

    // The condition of a unit that has run is unmet at one start.
    lab.ask("mv /srv/switch /srv/away; systemctl restart skipped; mv /srv/away /srv/switch");
    assert_says(&lab.muster("status"), &["unit skipped.service", "a condition was not met"]);
    assert_says(&lab.muster("drift"), &["skipped.service"]);
    lab.muster("up --yes").success();
    assert_eq!(states(), "active inactive inactive linked disabled");

    lab.muster("down --yes").success();
    assert_eq!(states(), "inactive inactive active linked enabled");
    assert_eq!(lab.ask("systemctl is-enabled plain; systemctl is-active postgresql@15-main"), "static active");
}
