//! Machines that the owner cannot reach, and people with wireguard-go.

use muster_testkit::{assert_says, wait_for};

use crate::{Lab, PATIENCE, STATE};

const FILE: &str = "vpn: { hub: gate }
groups:
  gate: { hosts: [hub1] }
  field: { provider: invited, count: 1, files: { /etc/motd: invited } }";
const LAPTOP: &str = "a3";

#[test]
fn an_invited_machine_and_a_person_get_in_once_and_are_removed() {
    let lab = Lab::new(&["hub1", "b3", "b4", LAPTOP]);
    let state = format!("cat /etc/motd || :; {STATE}");
    let [before, other_before] = ["b3", "b4"].map(|host| lab.sites.run(host, &state));
    lab.describe(FILE);
    let first = lab.muster("up");
    assert_ne!(first.code, 0);
    assert_says(&first.unwrapped(), "muster vpn invite field-1");

    lab.muster("vpn invite field-1").success();
    lab.muster("vpn invite --cancel field-1 --json").success().json();
    let invited = lab.muster("vpn invite field-1 --json").success().json();
    let (command, token) = (invited["command"].as_str().unwrap(), invited["token"].as_str().unwrap());
    lab.sites.run("b3", &format!("rm -r /usr/local/lib/muster; {command}"));
    wait_for("the hub to see it", PATIENCE, || {
        (lab.tunnel("field-1")["problem"] == "joined; run `muster up`").then_some(())
    });
    let second = lab.sites.start("b4", &format!("sleep 3; echo {token} | /usr/local/lib/muster/muster vpn join"));
    lab.muster("up").success();
    lab.muster("plan --detailed-exitcode").success();
    assert_eq!(lab.muster("exec field-1 -- cat /etc/motd").success().stdout, "invited");
    assert_says(&lab.muster("vpn invite field-1").exits(1).unwrapped(), "has a machine that answers");
    assert!(!lab.muster("logs").success().stdout.contains(&token[..60]));
    lab.describe(&FILE.replace("hub: gate", "hub: gate, port: 443"));
    assert_says(&lab.muster("up --yes").exits(65).unwrapped(), "would cut off field-1");
    lab.describe(&FILE.replace("hub: gate", "hub: gate, endpoint: 'wrong.test'"));
    lab.muster("up --yes").success();
    let settings = lab.sites.run("b3", "cat /var/lib/muster/vpn/config.json");
    assert!(settings.contains(r#"["wrong.test:7380","203.0.113.11:7380"]"#), "{settings}");
    lab.describe(FILE);
    lab.muster("up --yes").success();

    use_profile(&lab);
    assert_says(&second.wait().exits(1).unwrapped(), "no hub has accepted the invitation");
    assert_eq!(lab.sites.run("b4", &state), other_before);

    lab.muster("down --yes").success();
    wait_for("the machine to be restored", PATIENCE, || (lab.sites.run("b3", &state) == before).then_some(()));
}

fn use_profile(lab: &Lab) {
    let profile = lab.muster("vpn peer add Alice").success().stdout;
    assert_says(&lab.muster("vpn peer add alice").exits(1).unwrapped(), "has a profile already");
    let write = format!("umask 077; echo '{profile}' >/run/lab.conf");
    lab.sites.run(LAPTOP, &format!("{write}; wg-quick up /run/lab.conf >/run/log 2>&1 || {{ cat /run/log; exit 1; }}"));
    let [hub, node] = ["gate-1", "field-1"].map(|node| lab.address(node));
    lab.wait_until_reached(LAPTOP, &node);
    assert!(lab.reaches(LAPTOP, &hub));
    assert_says(&lab.muster("vpn peer ls").success(), "203.0.113.1:");
    let private_key = profile.lines().find_map(|line| line.strip_prefix("PrivateKey = ")).unwrap();
    let stored = lab.sandbox.documents().list().unwrap();
    assert!(stored.iter().all(|document| !String::from_utf8_lossy(&document.content).contains(private_key)));

    // The hub's other addresses are not in the VPN, whatever a profile says.
    let widen = "wg set lab peer $(wg show lab peers) allowed-ips 0.0.0.0/0; ip route add 198.51.100.1 dev lab";
    lab.sites.run("hub1", "ip address add 198.51.100.1/32 dev lo");
    lab.sites.run(LAPTOP, widen);
    assert!(!lab.reaches(LAPTOP, "198.51.100.1") && lab.reaches(LAPTOP, &hub));

    lab.muster("vpn peer ls --json").success().json();
    lab.muster("vpn peer add tablet --json").success().json();
    lab.muster("vpn peer rm alice").success();
    assert!(!lab.reaches(LAPTOP, &node) && !lab.reaches(LAPTOP, &hub));
    assert!(lab.muster("vpn peer add phone --qr").success().stdout.contains("█"));
}
