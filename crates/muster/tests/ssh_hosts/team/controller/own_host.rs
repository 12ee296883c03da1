//! Reboots, updates and removes the host of the controller.

use super::site::{CONTROLLER_KEYS, Site};
use crate::lab::assert_says;

const BOOT: &str = "cat /proc/sys/kernel/random/boot_id";
const PROGRAM: &str = "/usr/local/lib/muster-controller/muster";

#[test]
#[ignore = "soak team"]
fn the_controller_survives_all_changes_of_its_host() {
    let site = Site::new(2);
    let ann = site.person("ann");
    ann.describe("hosts: [n1, n2]");
    ann.types("muster up; muster state move ssh://n1").success();
    let boots = || ["a1", "a2"].map(|host| site.hosts.run(host, BOOT));

    let before = boots();
    let rebooted = ann.types("muster node reboot '*' --batch 1").success();
    assert_says(&rebooted, &["node-1 goes last", "node-1 has rebooted, and is ready"]);
    let after = boots();
    assert!(before[0] != after[0] && before[1] != after[1]);
    let status = ann.runs("muster status --json").success().json();
    assert_eq!(status["nodes"][0]["phase"], "ready", "{status}");

    site.hosts.run("a1", "touch /run/reboot-required");
    assert_says(&ann.types("muster node update '*'").success(), &["node-1 has rebooted, and is ready"]);
    let updated = boots();
    assert!(updated[0] != after[0] && updated[1] == after[1]);
    assert_says(&ann.runs("muster node update '*' --dry-run").success(), &["All packages are up to date"]);

    let controller = || site.hosts.run("a1", "systemctl show -P MainPID muster-controller");
    let first = controller();
    ann.types("muster upgrade").success();
    assert_eq!(controller(), first);
    site.hosts
        .run("a1", &format!("cp {PROGRAM} {PROGRAM}.other; echo >>{PROGRAM}.other; mv {PROGRAM}.other {PROGRAM}"));
    assert_says(&ann.types("muster upgrade").success(), &["Updating the controller on n1"]);
    assert_ne!(controller(), first);
    site.hosts.run("a1", &format!("cmp {PROGRAM} /usr/local/lib/muster/muster"));

    ann.describe("hosts: [n2]");
    ann.types("muster up --allow-destroy=1").success();
    assert_eq!(site.hosts.run("a1", &format!("ls -d /var/lib/muster* 2>/dev/null; {CONTROLLER_KEYS}")), "0\n");
    ann.runs("muster status").success();

    ann.describe("hosts: [n2, n1]");
    ann.types("muster up; muster down").success();
    assert_eq!(["a1", "a2"].map(|host| site.hosts.run(host, CONTROLLER_KEYS)), ["0\n", "0\n"]);
    assert_says(&ann.runs("muster operator ls; muster audit -c lab").success(), &["account ann", "down of lab"]);
}
