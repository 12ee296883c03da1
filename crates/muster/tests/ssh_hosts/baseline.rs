//! The recipe `baseline` on hosts that are in use: what the plan lists, and settings that would lock the owner out.

use std::process::Command;
use std::time::{Duration, Instant};

use muster_testkit::{Output, Running, Sandbox, figure, require_nodes, wait_for};

use crate::lab::{PATIENCE, assert_says};
use crate::machines::Machines;

const GROUPS: &str =
    "  n: { image: debian-12, count: 2, cloud_init: { packages: [chrony, nftables, socat, unattended-upgrades] } }";
const IN_USE: &str = "useradd -m bob; echo bob:secret | chpasswd; nft add table inet theirs
    for name in cy dan; do useradd -m $name; echo $name:secret | chpasswd; done; cp -r /root/.ssh /home/dan
    printf 'MACs hmac-sha2-512-etm@openssh.com,hmac-sha1\nMatch User cy\nPasswordAuthentication yes\n' >>/etc/ssh/sshd_config
    printf 'Match User dan\nAuthenticationMethods publickey,password\n' >>/etc/ssh/sshd_config; systemctl restart ssh
    systemd-run --quiet socat TCP-LISTEN:8080,fork,reuseaddr /dev/null; systemd-run --quiet socat TCP-LISTEN:8081,fork,reuseaddr /dev/null";
/// Each plan for a host without an agent would otherwise send it the whole debug build.
const PREINSTALL: &str = "install -D /run/muster/bin/muster /usr/local/lib/muster/muster";
const STATE: &str = "nft list ruleset; sshd -T; cat /etc/muster/baseline/* 2>/dev/null; true";
const BY_SSHD: &str = "sshd: { AllowUsers: nobody }";

struct Site {
    sandbox: Sandbox,
    machines: Machines,
}

impl Site {
    fn new() -> Self {
        require_nodes();
        let machines = Machines::new(GROUPS, None);
        machines.run("n-1", IN_USE);
        for host in ["n-1", "n-2"] {
            machines.run(host, PREINSTALL);
        }
        let site = Self { machines, sandbox: Sandbox::new(crate::program()) };
        site.describe("");
        site
    }

    fn describe(&self, vars: &str) {
        let key = fs_err::read_to_string(self.machines.config.with_file_name("key.pub")).unwrap();
        let admins = format!("admins: [{{ name: eva, ssh_authorized_keys: ['{}'] }}]", key.trim());
        let file = format!(
            "cluster: lab\nssh: {{ config: {} }}\nvars: {{ {admins}, {vars} }}\n\
             groups: {{ n: {{ recipe: baseline, hosts: [n-1, n-2], ports: [8081] }} }}\n",
            self.machines.config.display()
        );
        self.sandbox.write("cluster.yaml", &file);
    }

    fn start(&self, line: &str) -> Running {
        self.sandbox.start(&line.split(' ').collect::<Vec<_>>())
    }

    fn muster(&self, line: &str) -> Output {
        self.start(line).wait_within(PATIENCE)
    }

    fn can_log_in(&self, login: &str) -> bool {
        let mut ssh = Command::new("ssh");
        ssh.arg("-F").arg(&self.machines.config).args([
            "-o",
            "ConnectTimeout=2",
            "-o",
            "BatchMode=yes",
            login,
            "sudo true",
        ]);
        ssh.output().unwrap().status.success()
    }

    fn address(&self) -> String {
        self.machines.run("n-1", "hostname -I | cut -d ' ' -f 1").trim().to_owned()
    }

    /// Applies settings that lock the owner out of the first host.
    fn survive(&self, vars: &str, is_killed: bool) {
        let before = ["n-1", "n-2"].map(|host| self.machines.run(host, STATE));
        self.describe(vars);
        let up = self.start("up --yes");
        // One failure may be a restart of sshd, or a busy machine.
        wait_for("the lockout", PATIENCE, || (0..3).all(|_| !self.can_log_in("n-1")).then_some(()));
        let begun = Instant::now();
        if is_killed {
            up.kill();
        } else {
            let ended = up.wait_within(PATIENCE);
            assert!(ended.code != 0, "{ended}");
            assert_says(&ended, &["no new connection could confirm", "the same change has failed on n-1"]);
        }
        wait_for("the log-in", Duration::from_mins(2).saturating_sub(begun.elapsed()), || {
            self.can_log_in("n-1").then_some(())
        });
        // A running `up` asks for the revert as soon as it has failed to log in.
        assert!(!is_killed || begun.elapsed() > Duration::from_secs(20), "it was no lockout");
        figure("undone_s", begun.elapsed().as_secs());
        wait_for("the former files", PATIENCE, || (self.machines.run("n-1", STATE) == before[0]).then_some(()));
        assert_eq!(self.machines.run("n-2", STATE), before[1]);
        self.describe("");
        self.muster("up --yes").success();
        assert_eq!(self.machines.run("n-1", STATE), before[0]);
    }
}

#[test]
#[ignore = "soak long"]
fn losses_are_listed_a_lockout_is_undone_and_down_restores_the_host() {
    let python = muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), "ssh-audit-1", &["ssh-audit"]);
    let site = Site::new();
    let (before, address) = (site.machines.run("n-1", STATE), site.address());
    let is_open = |port: u16| std::net::TcpStream::connect((address.as_str(), port)).is_ok();
    assert_says(&site.muster("plan").success(), &["socat (8080/tcp), accounts that need a password (bob dan)"]);
    assert!(site.muster("up").code != 0);
    assert_eq!(site.machines.run("n-1", STATE), before);

    assert_says(&site.muster("up --yes").success(), &["shares the clock of its host", "passwords for `Match User cy`"]);
    site.machines.run(
        "n-1",
        "sshd -T | grep -x 'macs hmac-sha2-512-etm@openssh.com' && ! grep PermitRootLogin /etc/ssh/sshd_config.d/*",
    );
    site.muster("plan --detailed-exitcode").success();
    assert!(site.can_log_in("eva@n-1") && is_open(8081) && !is_open(8080));
    site.machines.run("n-2", &format!("socat /dev/null TCP:{address}:8080"));
    let audit =
        Command::new(python).args(["-m", "ssh_audit", "--no-colors", "--skip-rate-test", &address]).output().unwrap();
    let audit = String::from_utf8_lossy(&audit.stdout);
    assert!(audit.contains("ssh-ed25519") && !audit.contains("[fail]"), "{audit}");

    // A declared port 22 is open in spite of `admin_from`.
    site.describe("admin_from: [0.0.0.0/0]");
    let file = fs_err::read_to_string(site.sandbox.work().join("cluster.yaml")).unwrap();
    site.sandbox.write("cluster.yaml", &file.replace("ports: [8081]", "ports: [22, 8081]"));
    let plan = site.muster("plan --json").success().json();
    let mut entries = plan["changes"].as_array().unwrap().iter();
    let entry = entries.find(|entry| entry["reason"].to_string().contains("in spite of `admin_from`"));
    assert_eq!(entry.map(|entry| &entry["risk"]["opens_access"]), Some(&true.into()), "{plan}");
    site.describe("");

    site.machines.run("n-1", "nft insert rule inet muster_baseline input accept");
    assert_says(&site.muster("status --json"), &["the rules of the firewall were changed"]);
    site.muster("up").success();
    assert!(!is_open(8080));
    let other_port = "/etc/ssh/sshd_config.d/port.conf";
    site.machines.run("n-1", &format!("printf 'Port 22\\nPort 2222\\n' >{other_port}; systemctl restart ssh"));
    assert!(is_open(2222));
    site.machines.run("n-1", &format!("rm {other_port}; systemctl restart ssh"));
    site.describe("ports_from: [192.0.2.0/24]");
    assert_says(&site.muster("plan").success(), &["everybody loses access to port 8081"]);
    site.describe("sshd: { NoSuchSetting: 1 }");
    assert_says(&site.muster("up --yes"), &["Bad configuration option: NoSuchSetting"]);
    site.describe("");
    site.muster("up --yes").success();
    site.survive(BY_SSHD, false);

    site.muster("down lab --yes").success();
    wait_for("the old settings", PATIENCE, || (site.machines.run("n-1", STATE) == before).then_some(()));
    assert!(is_open(8080));
}

#[test]
#[ignore = "soak baseline"]
fn each_kind_of_lockout_is_undone_also_if_up_is_killed() {
    let site = Site::new();
    site.muster("up --yes").success();
    site.survive("admin_from: [192.0.2.0/24]", false);
    site.survive("firewall_rules: ['tcp dport { 22, 7374 } drop']", true);
    site.survive(BY_SSHD, true);
}
