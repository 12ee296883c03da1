//! `up` and `down` are killed after any of their steps, and repeated.

use muster_testkit::{count, figure};

use crate::lab::{Lab, PATIENCE, TRACES};

/// Counts the calls of `ssh` and the scripts of its shells, and kills its caller at the chosen one, which then still reaches the host.
const SSH: &str = r#"#!/bin/sh
count() {
    echo >>calls
    if [ "$(wc -l <calls)" -ge "$KILL_AT" ]; then (sleep 0.02; kill -KILL $PPID) <&- >&- 2>&- & fi
}
case $* in *' /bin/sh') ;; *) count; exec /usr/bin/ssh "$@" ;; esac
while IFS= read -r line; do
    case $line in '(eval '*) count ;; esac
    printf '%s\n' "$line"
done | /usr/bin/ssh "$@"
"#;
/// `up` of one host has about so many calls of `ssh`, and so many events.
const CALLS: usize = 16;
const EVENTS: usize = 20;

/// Returns whether the command was still running.
fn kill(lab: &Lab, command: &str, step: usize) -> bool {
    let output = if let Some(mut events) = step.checked_sub(CALLS) {
        let mut running = lab.sandbox.start(&[command, "--yes", "--jsonl"]);
        running.wait_line(PATIENCE, |_| events.checked_sub(1).map(|left| events = left).is_none());
        running.kill()
    } else {
        lab.sandbox.write("calls", "");
        let (path, at) =
            (format!("PATH={}:/usr/bin:/bin", lab.sandbox.work().display()), format!("KILL_AT={}", step + 1));
        lab.run(&["env", &path, &at, lab.sandbox.program().to_str().unwrap(), command, "--yes"])
    };
    output.code == 137
}

#[test]
#[ignore = "soak hosts"]
fn killed_commands_are_repeated_with_the_same_result() {
    let lab = Lab::new(1);
    lab.sandbox.write("ssh", SSH);
    lab.run(&["chmod", "755", "ssh"]).success();
    lab.hosts.run("a1", "echo old >/etc/motd; cp /usr/local/lib/muster/muster /srv");
    lab.describe("hosts: [a1], files: { /etc/motd: new, /etc/made: new }");
    let mut kills = 0;
    for step in (0..CALLS + EVENTS).skip(count(6, 0)).step_by(count(5, 1)) {
        // Most rounds save the transfer.
        if !(9..=11).contains(&step) {
            lab.hosts.run("a1", "mkdir -p /usr/local/lib/muster; ln -f /srv/muster /usr/local/lib/muster");
        }
        kills += usize::from(kill(&lab, "up", step));
        lab.muster("up").success();
        lab.muster("plan --detailed-exitcode").success();
        assert_eq!(lab.hosts.run("a1", "pgrep -cf 'machine-[a]gent'; cat /etc/motd"), "1\nnew", "step {step}");
        kills += usize::from(kill(&lab, "down", if step < CALLS { step % 4 } else { CALLS + step % 6 }));
        let again = lab.muster("down --yes");
        assert!(again.code == 0 || again.stderr.contains("there is no cluster"), "step {step}: {again}");
        assert_eq!(lab.hosts.run("a1", &format!("cat /etc/motd /etc/made; {TRACES}")), "old\n", "step {step}");
    }
    assert!(kills > 0);
    figure("kills", kills);
}
