//! `muster drift --unmanaged` on hosts that were set up by hand, one of them separately.

use muster_testkit::Package;
use serde_json::Value;

use crate::lab::{Lab, assert_says};

const HOSTS: [&str; 3] = ["a1", "a2", "a3"];
const SECRET: &str = "pin-4711";

/// People, a site with its own certificate, and jobs. `$people` has the order in which the accounts are created.
const SET_UP: &str = r#"set -e
for name in $people; do useradd --create-home --shell /bin/bash "$name"; done
echo anna:first | chpasswd
usermod --append --groups adm anna
echo 'anna ALL=(postgres) ALL' >/etc/sudoers.d/anna
openssl req -x509 -newkey ed25519 -nodes -subj "/CN=$(hostname)" -keyout /etc/nginx/wiki.key -out /etc/nginx/wiki.pem 2>/dev/null
echo "server { listen 81; server_name $(hostname); }" >/etc/nginx/sites-available/wiki
ln -s ../sites-available/wiki /etc/nginx/sites-enabled/wiki
echo '0 3 * * * postgres pg_dumpall >/dev/null' >/etc/cron.d/dump
echo '@daily true' | crontab -u ben -
"#;

/// Gives a clone what another installation would have: other ids of system accounts, and other generated certificates.
const INSTALL_SEPARATELY: &str = r"set -e
systemctl stop postgresql@15-main
old_user=$(id -u postgres) old_group=$(id -g postgres) old_readers=$(getent group ssl-cert | cut -d: -f3)
usermod --uid 190 postgres
groupmod --gid 191 postgres
groupmod --gid 192 ssl-cert
chown -Rh --from=$old_user postgres /etc/postgresql /var/lib/postgresql /var/log/postgresql /run/postgresql
chown -Rh --from=:$old_group :postgres /etc/postgresql /var/lib/postgresql /var/log/postgresql /run/postgresql
chown -Rh --from=:$old_readers :ssl-cert /etc/ssl/private
make-ssl-cert generate-default-snakeoil --force-overwrite
pwck --sort; grpck --sort
systemctl start postgresql@15-main
";

/// The host, a change by hand, and the subject that the report must name for that host.
pub(crate) const BY_HAND: [(&str, &str, &str); 19] = [
    ("a1", "apt-get install --yes --quiet tool", "package tool"),
    ("a2", "apt-mark hold cron", "hold cron"),
    ("a3", "echo '# tuned' >>/etc/nginx/nginx.conf", "file /etc/nginx/nginx.conf"),
    ("a1", "sed -i s/81/82/ /etc/nginx/sites-available/wiki", "file /etc/nginx/sites-available/wiki"),
    ("a2", "rm /etc/nginx/sites-enabled/default", "file /etc/nginx/sites-enabled/default"),
    ("a3", "chmod 777 /etc/nginx/conf.d", "file /etc/nginx/conf.d"),
    ("a1", "chown ben /etc/postgresql/15/main/pg_ident.conf", "file /etc/postgresql/15/main/pg_ident.conf"),
    (
        "a2",
        "runuser -u postgres -- psql -c 'alter system set work_mem = 8192'",
        "file /var/lib/postgresql/15/main/postgresql.auto.conf",
    ),
    ("a3", "umask 077; echo pin-4711 >/etc/backup.secret", "file /etc/backup.secret"),
    ("a1", "echo Nice=5 >>/lib/systemd/system/nginx.service", "file /usr/lib/systemd/system/nginx.service"),
    ("a2", "useradd --system --non-unique --uid 0 toor", "account toor"),
    ("a3", "usermod --shell /bin/sh ben", "account ben"),
    ("a1", "usermod --append --groups sudo ben", "membership ben in sudo"),
    ("a2", "install -D -m 600 /etc/ssh/ssh_host_ed25519_key.pub /root/.ssh/authorized_keys", "key root SHA256:"),
    ("a3", "echo 'ben ALL=NOPASSWD: /bin/dump pin-4711' >>/etc/sudoers.d/anna", "sudo /etc/sudoers.d/anna"),
    ("a3", "chmod 666 /home/plain/.ssh/authorized_keys", "file /home/plain/.ssh/authorized_keys"),
    ("a1", "systemctl disable nginx", "unit nginx.service"),
    ("a2", "echo '@hourly dump pin-4711' | crontab -u ben -", "cron /var/spool/cron/crontabs/ben"),
    ("a3", "rm /etc/cron.d/dump", "cron /etc/cron.d/dump"),
];

/// Three used hosts, of which `a3` looks as if it was installed separately. Their repository has the package `tool`.
pub(crate) fn separately_installed_hosts() -> Lab {
    let lab = Lab::used(3);
    lab.hosts.repository().add("tool", &Package { files: &[("/etc/tool/tool.conf", "a\n")], ..Package::default() });
    lab.hosts.run("a1", "apt-get update --quiet");
    lab.hosts.run("a3", INSTALL_SEPARATELY);
    lab
}

/// Writes the cluster file. The other functions need nodes that are named like their hosts.
pub(crate) fn describe(lab: &Lab, group: &str) {
    let top = format!("node_names: hosts\nsecrets: {{ sudo: {{ command: echo {} }} }}", lab.hosts.password());
    lab.describe_with(&top, "sudo_password: sudo", group);
}

/// Returns what the command prints.
#[track_caller]
pub(crate) fn assert_quiet(lab: &Lab) -> String {
    let output = lab.muster("drift --unmanaged").success();
    assert!(output.stdout.lines().count() + output.stderr.lines().count() <= 5, "{output}");
    output.stdout
}

/// Returns the findings that the changes do not explain.
#[track_caller]
pub(crate) fn assert_found(lab: &Lab, changes: &[(&str, &str, &str)]) -> Vec<String> {
    let report = lab.json("drift --unmanaged");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let line = |finding: &Value| {
        let nodes: Vec<String> = finding["nodes"].as_array().unwrap().iter().map(text).collect();
        format!("{} {} {}", nodes.join(","), text(&finding["kind"]), text(&finding["name"]))
    };
    let mut lines: Vec<String> = report["findings"].as_array().unwrap().iter().map(line).collect();
    assert!(!report.to_string().contains(SECRET), "{report}");

    for (host, _, subject) in changes {
        let found = lines.iter().position(|line| line.starts_with(&format!("{host} {subject}")));
        lines.remove(found.unwrap_or_else(|| panic!("`{subject}` is not reported for {host}: {lines:#?}")));
    }
    lines
}

#[test]
#[ignore = "soak long"]
fn changes_by_hand_are_found_and_a_separate_installation_is_not() {
    let lab = separately_installed_hosts();
    for (host, people) in HOSTS.into_iter().zip(["anna ben", "anna ben", "ben anna"]) {
        lab.hosts.run(host, &format!("people='{people}'; {SET_UP}"));
    }
    describe(&lab, "hosts: [a1, a2, a3], files: { /etc/motd: one }");
    lab.muster("up --yes").success();

    // Only the ids of people really differ.
    let expected = "a3  2 accounts differ within the group: anna (id), ben (id)\n\
                    a3  2 groups differ within the group: anna (id), ben (id)\n";
    assert_eq!(assert_quiet(&lab), expected);
    let other_ids = ["a3 account anna", "a3 group anna", "a3 group ben"];

    for (host, script, _) in BY_HAND {
        lab.hosts.run(host, script);
    }
    assert_eq!(assert_found(&lab, &BY_HAND), other_ids);

    // The group cannot show what all hosts have. An unchanged `up` and a reboot must not forget it.
    for host in HOSTS {
        lab.hosts.run(host, "echo vm.swappiness=1 >/etc/sysctl.d/swap.conf");
    }
    lab.muster("up --yes").success();
    lab.hosts.host("a3").reboot();
    lab.until_says("drift --unmanaged", "on 3 nodes");
    let output = lab.muster("drift --unmanaged --detailed-exitcode").exits(2);
    assert_says(&output, &["a[1-3]  file /etc/sysctl.d/swap.conf: present", "(at the last `up`: absent)"]);

    // With the printed entry, the cluster takes the file as it is. The other changes still differ from the group.
    let entry = lab.muster("drift --unmanaged --entry /etc/sysctl.d/swap.conf").success().stdout;
    let file = fs_err::read_to_string(lab.sandbox.work().join("cluster.yaml")).unwrap();
    lab.sandbox.write("cluster.yaml", &format!("{file}all:\n  {}", entry.replace('\n', "\n  ")));
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a2", "cat /etc/sysctl.d/swap.conf"), "vm.swappiness=1\n");
    assert_eq!(assert_found(&lab, &BY_HAND), other_ids);

    let private = lab.muster("drift --unmanaged --entry /etc/backup.secret").success();
    assert_says(&private, &["absent: true", "mode: \"0600\"", "source: \"files/etc/backup.secret\""]);
    assert!(!private.says(SECRET), "{private}");
    let fetch = lab.json("drift --unmanaged --entry /etc/backup.secret")["entries"][1]["fetch"].clone();
    let fetch = fetch.as_str().unwrap().replace("muster", lab.sandbox.program().to_str().unwrap());
    lab.run(&["sh", "-c", &fetch]).success();
    assert_eq!(fs_err::read_to_string(lab.sandbox.work().join("files/etc/backup.secret")).unwrap().trim(), SECRET);

    lab.hosts.run("a2", "systemctl stop muster-agent");
    assert_says(&lab.muster("drift --unmanaged").exits(3), &["a2      unknown: ", "on 2 nodes"]);
}

mod systems {
    use muster_testkit::{Imitation, SshHosts};

    use super::{Lab, assert_found, assert_quiet, describe};

    #[test]
    #[ignore = "soak systems"]
    fn packages_of_rpm_are_compared() {
        let lab = Lab::on(SshHosts::imitating(Imitation::Rocky9, 2, &[], &crate::program()));
        for host in ["a1", "a2"] {
            lab.hosts.run(host, "systemctl disable --now firewalld");
        }
        describe(&lab, "hosts: [a1, a2]");
        lab.muster("up --yes").success();
        assert_eq!(assert_quiet(&lab), "lab: nothing unmanaged on 2 nodes\n");

        let changes = [
            ("a1", "rpm --install /var/local/rpms/*/bindfs-*.rpm", "package bindfs"),
            ("a2", "usermod --append --groups wheel plain", "membership plain in wheel"),
        ];
        for (host, script, _) in changes {
            lab.hosts.run(host, script);
        }
        assert_eq!(assert_found(&lab, &changes), [""; 0]);
    }
}
