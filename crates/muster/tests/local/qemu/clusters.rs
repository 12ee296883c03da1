//! Clusters of small guests with agents, from `up` to `down`.

use std::io::{Read as _, Write as _};

use muster_testkit::{Sandbox, count, figure, free_port, program, require_nodes_as_plain_user, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{LONG, Setup};

const ONE: &str = "vm: { image: small, size: { memory: 256M }, qemu: { KERNEL } }";

#[test]
#[ignore = "soak long"]
fn a_plain_user_s_virtual_machine_shares_the_network_with_sandbox_nodes() {
    require_nodes_as_plain_user();
    let setup = Setup::new(Sandbox::of_plain_user(program!()).with_one_account());
    let port = free_port();
    setup.groups(&format!(
        "vm: {{ image: small, size: {{ memory: 256M }}, publish: ['{port}:80'], qemu: {{ KERNEL }} }}\n  \
         box: {{ provider: local, needs: [vm] }}"
    ));
    setup.muster("up").success();
    setup.sh("vm-1", "ping -c1 box-1; hostname >/tmp/index.html; httpd -h /tmp");
    assert_eq!(setup.sh("box-1", "curl -sS vm-1"), "vm-1\n");
    let (mut stream, mut page) = (std::net::TcpStream::connect(("127.0.0.1", port)).unwrap(), String::new());
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").and_then(|()| stream.read_to_string(&mut page)).unwrap();
    assert!(page.ends_with("vm-1\n"), "{page}");
    setup.muster("plan --detailed-exitcode").success();
    setup.refuses("node snapshot create * all", "box-1 has no machine that supports snapshots");
    setup.refuses("image rm small --provider qemu", "is needed by vms:vm-1");

    let mut console = setup.sandbox.start(&["logs", "vm-1", "--console", "--follow"]);
    console.wait_line(LONG, |line| line.contains("the guest has booted")).unwrap();
    setup.muster("node stop vm-1").success();
    console.wait_line(LONG, |line| line.contains("the guest shuts down")).unwrap();
    setup.muster("down --yes").success();
    console.wait().success();
    setup.assert_nothing_is_left();
}

#[test]
#[ignore = "soak vms"]
fn a_snapshot_restores_all_disks_and_a_new_size_keeps_them() {
    let setup = Setup::new(Sandbox::new(program!()));
    let file = |size: &str, text: &str| {
        setup.groups(&format!(
            "vm: {{ image: small, size: {size}, qemu: {{ disks: [1G, 2G], KERNEL }}, \
         cloud_init: {{ write_files: [{{ path: /etc/version, content: {text} }}] }} }}"
        ));
    };
    file("256M", "one");
    setup.muster("up").success();
    assert_eq!(setup.sh("vm-1", "nproc; cat /sys/block/vd[ab]/size"), "1\n2097152\n4194304\n");
    setup.sh("vm-1", "echo old | tee /data /dev/vdb");
    setup.muster("node snapshot create vm-1 2").success();
    setup.refuses("node snapshot create vm-1 2", "exists already");
    setup.refuses("node snapshot restore vm-1 3 --yes", "there is no snapshot `3` of vm-1");
    setup.refuses("node snapshot restore vm-1 2", "add `--yes`");
    setup.sh("vm-1", "echo new | tee /data /dev/vdb");
    file("256M", "two");
    setup.muster("up").success();

    file("{ memory: 512M, cpus: 2 }", "two");
    setup.refuses("up", "muster node stop vm-1");
    setup.muster("node stop vm-1").success();
    setup.muster("node snapshot create vm-1 1").success();
    setup.muster("node snapshot restore vm-1 2 --yes --json").success().json();
    assert_eq!(setup.sh("vm-1", "nproc; cat /data; head -n1 /dev/vdb; cat /etc/version"), "2\nold\nold\ntwo");
    let memory_kib: u64 = setup.sh("vm-1", "awk '/MemTotal/ { print $2 }' /proc/meminfo").trim().parse().unwrap();
    assert!((256 << 10..512 << 10).contains(&memory_kib), "{memory_kib}");
    let left = setup.muster("node snapshot rm vm-1 2 --yes --json").success().json();
    assert_eq!(left["nodes"][0]["snapshots"][0]["name"], "1", "{left}");
}

#[test]
#[ignore = "soak vms"]
fn after_a_kill_at_any_step_up_goes_on_and_down_leaves_nothing() {
    let setup = Setup::new(Sandbox::new(program!()));
    setup.groups(ONE);
    let machines = setup.sandbox.state().join("clusters/vms/local/machines");
    let has = |file: &str| {
        fs_err::read_dir(&machines).into_iter().flatten().flatten().any(|folder| folder.path().join(file).exists())
    };
    let mut kills = 0;
    for step in ["machine.json", "disk0.qcow2", "seed.iso", "console.log"] {
        for victim in [None, Some("shepherd"), Some("qemu-system")] {
            let up = setup.sandbox.start(&["up"]);
            wait_for(step, LONG, || (has(step) || !up.is_running()).then_some(()));
            up.kill();
            for process in victim.map(|victim| setup.processes(victim)).unwrap_or_default() {
                kill(Pid::from_raw(process), Signal::SIGKILL).ok();
                wait_for("its end", LONG, || (!setup.processes("").contains(&process)).then_some(()));
            }
            if count(step == "seed.iso" && victim == Some("shepherd"), true) {
                setup.muster("up --yes").success();
                assert_eq!(setup.processes("qemu-system").len(), 1, "{step}, {victim:?}");
            }
            setup.muster("down --yes").success();
            setup.assert_nothing_is_left();
            kills += 1;
        }
    }
    figure("kills", kills);
}

#[test]
fn sweep_ends_virtual_machines_whose_state_was_deleted() {
    let setup = Setup::new(Sandbox::new(program!()));
    setup.groups(ONE);
    let up = setup.sandbox.start(&["up"]);
    wait_for("QEMU", LONG, || (!setup.processes("qemu-system").is_empty() || !up.is_running()).then_some(()));
    up.kill();
    fs_err::rename(setup.sandbox.state(), setup.sandbox.work().join("deleted")).unwrap();
    let swept = setup.muster("state sweep --yes").success();
    assert!(swept.stdout.contains("of vm-1"), "{swept}");
    wait_for("the end of the supervisor", LONG, || setup.processes("").is_empty().then_some(()));
    setup.assert_nothing_is_left();
}

#[test]
#[ignore = "soak vms"]
fn a_backup_is_restored_under_another_path() {
    let setup = Setup::new(Sandbox::new(program!()));
    setup.groups(ONE);
    muster_testkit::recovery::survives_the_loss_of_its_state(&setup.sandbox);
    setup.assert_nothing_is_left();
}
