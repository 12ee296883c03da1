//! Makes sandbox copies of files with hosts, which must leave the hosts, secrets and CAs alone.

use muster_testkit::{Sandbox, require_nodes, wait_for};

use crate::lab::{Lab, PATIENCE, assert_says};

const FILE: &str = r#"
cluster: lab
ssh: { sudo_password: token }
local: { uplink: true }
secrets: { token: "command:touch was-run; echo real-token", key: "file:key" }
networks: { storage: ib0 }
vpn: { hub: web }
volumes: { work: { mount: /srv/work, disks: [/dev/sdc] } }
schedules: { backup: { cron: "@daily", command: "true" } }
vars: { rack: low }
groups:
  web:
    hosts: [a1, { address: a2, node: front-7, vars: { rack: high } }, a3]
    spares: 1
    worker: true
    filesystems: { /data: { device: LABEL=data, options: defaults } }
    certificates: { www: { ca: site, path: /etc/www } }
    files:
      /etc/place: "{{ vars.rack }} {{ node.networks.storage.interface }}"
      /etc/secrets: "{{ secrets.token }} {{ secrets.key }}"
    health: { outside: { ports: [81], timeout: 1s } }
"#;
const UP: &str = "up --yes --provider local --name copy --image host";

fn sandbox() -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(crate::program());
    sandbox.write("cluster.yaml", FILE);
    sandbox.write("key", "real-key");
    // ssh only notes that somebody has tried to log in.
    let config = sandbox.write("ssh_config", &format!("ProxyCommand touch {}/was-run", sandbox.work().display()));
    sandbox.with_variable("MUSTER_SSH_CONFIG", config.display().to_string())
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_copy_has_the_nodes_of_the_file_and_nothing_real() {
    let sandbox = sandbox();
    let muster = |line: &str| sandbox.muster(&words(line));
    let on = |node: &str, script: &str| {
        sandbox.muster(&["-c", "copy", "exec", node, "--", "sh", "-c", script]).success().stdout
    };
    muster("ca create site").success();
    let real_ca = muster("ca show site --json").success().stdout;

    let plan = muster("plan --provider local --name copy --image host").success();
    assert!(["backup", "worker", "vpn"].iter().all(|word| !plan.stdout.contains(word)), "{plan}");
    assert_says(&muster(UP).success(), &["copy is a sandbox copy"]);
    assert_eq!(on("web-1", "cat /etc/place"), "low eth0");
    assert_eq!(on("front-7", "cat /etc/place"), "high eth0");
    on("web-1", "test -d /data && test -d /srv/work && test -s /etc/www/ca.pem && ! grep real- /etc/secrets");
    assert_eq!(muster("ca show site --json").stdout, real_ca);
    muster("-c copy plan --detailed-exitcode").success();

    // An uplink would be a setting of the machines.
    sandbox.write("cluster.yaml", &FILE.replace("uplink: true", "").replace("rack: low", "rack: new"));
    on("web-1", "touch /data/kept");
    muster("-c copy up --yes").success();
    assert_eq!(on("web-1", "cat /data/kept /etc/place"), "new eth0");
    muster("-c copy status").success();

    sandbox.write("cluster.yaml", &FILE.replace("vpn: { hub: web }", ""));
    assert_says(&muster("up --yes --name copy --provider file").exits(64), &["cannot become a real cluster"]);
    muster("down copy --yes").success();
    assert!(sandbox.documents().cluster(&"copy".parse().unwrap()).is_empty().unwrap());
    assert!(!sandbox.work().join("was-run").exists());
}

#[test]
fn a_real_cluster_never_becomes_a_copy() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1]");
    lab.muster("up --yes --name real").success();
    assert_says(&lab.muster("up --yes --provider local --name real").exits(64), &["is not a sandbox copy"]);
    lab.muster("-c real plan --detailed-exitcode").success();
    lab.muster("down real --yes").success();
}

#[test]
#[ignore = "soak failures"]
fn chaos_works_for_a_file_with_hosts() {
    let sandbox = sandbox();
    sandbox.start(&words("chaos --image host --duration 15s --seed 1")).wait_within(PATIENCE).success();
    assert!(!sandbox.work().join("was-run").exists());
}

#[test]
#[ignore = "soak failures"]
fn the_controller_reports_no_failure_of_a_copy() {
    let sandbox = sandbox();
    let muster = |line: &str| sandbox.muster(&words(line));
    let file = |nodes| {
        format!(
            "{{ cluster: lab, healing: false, groups: {{ web: {{ {nodes}, health: {{ command: test ! -e /ill }} }} }} }}"
        )
    };
    for (name, nodes, up) in [("copy", "hosts: [a1]", UP), ("lab", "count: 1", "up")] {
        sandbox.write("cluster.yaml", &file(nodes));
        muster(up).success();
        muster(&format!("-c {name} exec web-1 -- touch /ill")).success();
        assert_ne!(muster(&format!("-c {name} status")).code, 0);
    }

    let sent = sandbox.write("sent", "");
    let command = format!("echo $MUSTER_CLUSTER >>{}", sent.display());
    let _controller = sandbox.start(&["serve", "--listen", "127.0.0.1:0", "--notify-command", &command]);
    let read = || fs_err::read_to_string(&sent).unwrap();
    wait_for("the message about the real cluster", PATIENCE, || read().contains("lab").then_some(()));
    muster("down lab --yes").success();
    muster("down copy --yes").success();
    assert!(!read().contains("copy"));
}
