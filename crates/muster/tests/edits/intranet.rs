//! Applies, repairs and removes the example `intranet` on used hosts.

use muster_testkit::Package;

use crate::lab::Subject;
use crate::laws::{self, items};
use crate::sequence::Sequence;

/// Each with the step that must report and repair it.
const BY_HAND: [(&str, &str); 16] = [
    ("rmdir /srv/sites/help/uploads", "folders[/srv/sites/help/uploads]"),
    ("chmod 666 /etc/crontab", "attributes[/etc/crontab]"),
    ("ln -sfn /dev/null /etc/nginx/sites-enabled/physics", "links[/etc/nginx/sites-enabled/physics]"),
    ("echo closed >/srv/sites/physics/index.html", "/srv/sites/physics/index.html"),
    ("rm /etc/systemd/system/booking-dump.service", "/etc/systemd/system/booking-dump.service"),
    ("sed -i 's/^X11Forwarding no/X11Forwarding yes/' /etc/ssh/sshd_config", "lines[/etc/ssh/sshd_config]"),
    ("rm /srv/theme/site.css", "downloads[/srv/theme]"),
    ("rm /opt/booking/source/booking.py", "git[/opt/booking/source]"),
    ("rm /opt/booking/python/lib/*/*/rooms.py", "pip[/opt/booking/python]"),
    ("rm /etc/apt/sources.list.d/vendor.list", "repositories[vendor]"),
    ("apt-mark unhold vendor-monitor", "holds[vendor-monitor]"),
    ("dpkg --remove vendor-licence", "package_files[vendor-licence"),
    ("dpkg --install /run/repository/telnetd_1_all.deb", "absent_packages[telnetd]"),
    ("umount /srv/cache; usermod --shell /bin/sh booking", "mounts[/srv/cache]"),
    ("runuser -u postgres dropdb booking", "ensure[database]"),
    ("systemctl disable --now booking-dump.timer", "units[booking-dump.timer]"),
];

/// Commands, each with a part of its output.
const EFFECTS: [(&str, &str); 10] = [
    ("curl -sH Host:physics.institute.example 127.0.0.1", "Write to it@institute.example"),
    ("curl -sH Host:physics.institute.example 127.0.0.1/theme/site.css", "sans-serif"),
    ("curl -sH Host:booking.institute.example 127.0.0.1/api/", "rooms 1, database booking"),
    ("runuser -u postgres -- psql -Atc 'show work_mem'", "16MB"),
    ("sshd -T", "x11forwarding no"),
    ("cat /etc/motd", "a1, debian 12"),
    ("vendor-monitor && vendor-licence && apt-mark showhold", "1\n1\nvendor-monitor"),
    ("dpkg --status telnetd || echo absent", "absent"),
    ("systemctl list-timers", "booking-dump.timer"),
    ("systemctl start booking-dump && rm -v /srv/dumps/booking", "removed"),
];

#[test]
#[ignore = "soak software"]
fn the_example_works_is_repaired_and_leaves_only_what_is_listed() {
    let lab = Subject::new(&Sequence::parse("used: up"));
    let hosts = lab.hosts.as_ref().unwrap();
    hosts.repository().add("telnetd", &Package::default());
    hosts.prepare_intranet(2, &lab.sandbox);
    let assert_effects = || {
        for (command, expected) in EFFECTS {
            let found = hosts.run("a1", command);
            assert!(found.contains(expected), "{command}: {found}");
        }
    };
    let first = lab.snapshot();

    let events = lab.up("").success().stdout;
    let events = events.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let steps: std::collections::BTreeSet<String> = events.map(|event| event["step"].to_string()).collect();
    assert!(steps.len() > 100, "{}: {steps:?}", steps.len());
    assert_effects();
    let configured = lab.snapshot();
    assert!(laws::is_empty(&lab.plan("").success().any_json()));
    lab.up("").success();
    assert_eq!(lab.snapshot().changes_since(&configured), []);

    hosts.run("a1", &BY_HAND.map(|(script, _)| script).join("\n"));
    for report in [lab.muster("drift --json"), lab.plan("")] {
        for (_, step) in BY_HAND {
            assert!(report.stdout.contains(step), "{step}: {report}");
        }
    }
    lab.up("").success();
    assert_effects();
    assert_eq!(lab.snapshot().differences_from(&configured), []);

    let report = lab.muster("down intranet --yes --json").success().any_json();
    let leftovers: String = items(&report["leftovers"]).map(ToString::to_string).collect();
    assert_eq!(laws::unlisted(&leftovers, &first, &lab.snapshot()), [], "{leftovers}");
    for kept in ["database-user", "vendor-monitor", "vendor-licence"] {
        assert!(leftovers.contains(kept), "{kept}: {leftovers}");
    }
    assert_eq!(hosts.run("a1", "apt-mark showhold; ls /opt"), "");
}
