//! An ordinary user on Debian 13 as it is installed: only cgroup v2, swap and logind. Only the soak runs this.

mod security_modules;

use std::process::Command;
use std::time::Duration;

use muster_testkit::{Network, Qemu, Running, Sandbox, figure, require_networks, wait_for};

use crate::lab::assert_says;
use crate::vm::VirtualMachine;

const PACKAGES: &str = "dbus-user-session,uidmap,tmux";
/// Makes a disk with the program, the README's example, and the files of an image. A debug build contains no recipes.
const DISK: &str = r#"mkdir -p opt/recipes; cp "$1" "$2/examples/quickstart.yaml" opt; cp -r "$2/recipes/hello" opt/recipes
    tar -C "$3" -cf opt/debian.tar .; mke2fs -q -t ext4 -d opt opt.disk 1G"#;
const PREPARE: &str = "sudo sh -ec '
    echo /dev/vdc /opt ext4 ro >>/etc/fstab; mount /opt; ln -s /opt/muster /usr/local/bin
    fallocate -l 1G /swap; chmod 600 /swap; mkswap -q /swap; echo /swap none swap sw >>/etc/fstab; swapon -a
    install -d -m 700 /etc/pki/rsyslog'
    stat -f -c %T /sys/fs/cgroup; wc -l </proc/swaps";
/// Waits for the cgroups and the processes of the program to go, and otherwise fails with what is known about them.
const NOTHING_IS_LEFT: &str = r"left() { find /sys/fs/cgroup -name 'muster*' | grep . || pgrep -af '[m]uster-keeps'; }
    for second in $(seq 180); do left >/dev/null || exit 0; sleep 1; done
    set +e; left; ps -eo pid,ppid,stat,cgroup:120,args | grep -v ' 0::/ '
    for manager in --user --system; do systemctl $manager status --all --full 'muster-*'; done
    sudo journalctl -n 100; exit 1";
const USE_300_MB: &str = "dd if=/dev/zero of=/dev/null bs=300M count=1";
const LIMITED: &str = "cluster: limited\ngroups: { n: { size: { memory: 128M, cpus: 0.9 } } }";
const WITH_SYSTEMD: &str = "cluster: units
failover: { lease: 20s }
groups: { n: { image: debian-13, size: { memory: 512M } } }
services: { clock: { command: sleep 9999, nodes: \"@n\" } }";

fn with_machine(test: impl FnOnce(&VirtualMachine)) {
    require_networks();
    let qemu = Qemu::unpacked();
    let sandbox = Sandbox::new(crate::program()).with_images().with_variable("PATH", qemu.path());
    let image = VirtualMachine::build(&sandbox, &["debian-13", "--provider", "qemu", "--with", PACKAGES]);
    let mut disk = Command::new("sh");
    disk.args(["-ec", DISK, "sh"]).arg(crate::program());
    disk.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    disk.arg(VirtualMachine::build(&sandbox, &["debian-13"])).current_dir(sandbox.work());
    Running::start(disk).wait().success();
    let network = Network::new();
    let _inside = network.enter();
    let options = ["-m", "2048", "-smp", "2", "-drive", "file=opt.disk,if=virtio,format=raw"];
    let machine = VirtualMachine::boot(&qemu, &image, &sandbox, &options);
    assert_eq!(machine.run(PREPARE), "cgroup2fs\n2\n");
    test(&machine);
    machine.run(NOTHING_IS_LEFT);
}

#[test]
#[ignore = "soak stock-linux"]
fn limits_hold_and_end_nothing_else() {
    with_machine(|machine| {
        let doctor = machine.run("muster doctor");
        assert!(doctor.contains("version 2; memory and CPU can be limited") && !doctor.contains("log-out"), "{doctor}");
        for user in ["", "sudo"] {
            let readme = machine.log_in(&format!(
                "{user} muster up /opt/quickstart.yaml && {user} muster exec '*' -- cat /etc/hello && \
                 {user} muster down quickstart --yes"
            ));
            assert_says(&readme.success(), &["3 removed, nothing is left"]);
        }

        // The shell of a terminal is in a scope of the user's systemd, which ends if the kernel kills one of its processes.
        machine.run(&format!(
            "echo '{LIMITED}' >limited.yaml
            tmux new-session -d 'until grep -q tmux-spawn /proc/self/cgroup; do sleep 1; done
                muster up limited.yaml >up.log 2>&1; touch done; sleep 9999'"
        ));
        let said = machine.wait_for("test -e done && cat up.log");
        assert!(said.contains("loginctl enable-linger admin") && said.contains("1 of 1 ready"), "{said}");
        assert_eq!(machine.run("find /sys/fs/cgroup -path '*/n-1*/cpu.max' -exec cat {} +"), "90000 100000\n");
        machine.log_in(&format!("muster exec n-1 -- {USE_300_MB}")).exits(137);
        machine.run("sleep 10; tmux has-session; muster exec n-1 -- true; muster down limited --yes; tmux kill-server");

        let tasks = machine.log_in(&format!(
            "muster serve >serve.log 2>&1 & server=$!; until grep -q Serving serve.log; do sleep 1; done
            muster worker >worker.log 2>&1 & worker=$!
            muster task submit --wait --memory 32M -- {USE_300_MB}; echo first $?
            muster task submit --wait -- {USE_300_MB}; echo second $?
            kill $worker; wait $worker; kill $server; wait $server; cat worker.log"
        ));
        assert_says(&tasks, &["Task 1 ran out of memory", "first 1\n", "second 0"]);
        assert!(!tasks.stdout.contains("warning"), "{tasks}");
        figure("parts", "limits");
    });
}

#[test]
#[ignore = "soak stock-linux"]
fn clusters_survive_a_log_out_and_are_shut_down_with_the_machine() {
    with_machine(|machine| {
        machine.run(&format!("echo '{WITH_SYSTEMD}' >units.yaml; muster image import debian-13 /opt/debian.tar"));
        let up = machine.log_in("muster up units.yaml").success();
        assert!(!up.stderr.contains("warning"), "{up}");
        machine.run(&format!("echo '{LIMITED}' >limited.yaml; sudo muster up limited.yaml"));
        // The unit's stop needs time, and a running system.
        machine.run(
            "muster exec n-1 -- systemd-run -p 'ExecStop=/bin/sh -c \"sleep 3; touch /srv/stopped\"' sleep 9999
            sudo muster exec n-1 -- sh -c '(trap \"touch /srv/stopped\" TERM; sleep 9999 & wait) >/dev/null 2>&1 &'",
        );
        // logind stops a user's systemd 10 s after the last log-out.
        let begun = std::time::Instant::now();
        wait_for("the log-out", Duration::from_mins(1), || (begun.elapsed().as_secs() > 30).then_some(()));
        assert_eq!(machine.run("muster exec n-1 -- systemctl is-system-running"), "running\n");
        machine.run("env -u XDG_RUNTIME_DIR muster service status clock");

        machine.reboot();
        machine.run("muster up units.yaml --yes; sudo muster start limited");
        machine.run("muster exec n-1 -- ls /srv/stopped; sudo muster exec n-1 -- ls /srv/stopped");
        machine.wait_for("muster service status clock");
        machine.run("muster down units --yes; sudo muster down limited --yes");
        figure("parts", "reboot");
    });
}
