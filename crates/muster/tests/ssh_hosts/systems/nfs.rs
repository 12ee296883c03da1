//! Restarts the units of the recipe `nfs` after an upgrade, with a stale mount, and with `SELinux`.

use muster_testkit::{Imitation, wait_for};

use super::{BOOLEANS, DISK_FOR_NFS, SERVERS, imitate_selinux, imitation};
use crate::lab::{Lab, PATIENCE, assert_says};

const SESSIONS: &str = "pgrep -f 'sshd: root@(internal-sft[p]|nott[y])'; true";
const MOUNT_PROCESS: &str = "pidof bindfs; true";

fn server_and_client() -> Lab {
    let lab = imitation(Imitation::Ubuntu2404, 2, &[SERVERS]);
    lab.hosts.run("a1", DISK_FOR_NFS);
    let groups = "{ files: { recipe: nfs/server, hosts: [admin@a1] }, web: { recipe: nfs/client, hosts: [admin@a2] } }";
    let vars = "{ protocol: sftp, mount_point: /home/shared }";
    lab.sandbox.write("cluster.yaml", &format!("{{ cluster: lab, vars: {vars}, groups: {groups} }}"));
    lab.muster("up --yes").success();
    lab
}

#[test]
#[ignore = "soak systems"]
fn restarts_keep_sessions_renew_stale_mounts_and_set_booleans() {
    let lab = server_and_client();
    let (server, client) = (|script| lab.hosts.run("a1", script), |script| lab.hosts.run("a2", script));

    // Version 0.4 has not recorded the key of its server.
    let sessions = server(SESSIONS);
    assert_ne!(sessions, "");
    server("rm /run/nfs-share-sftp.sha256 && systemctl restart nfs-share-sftp");
    client("echo kept >/home/shared/file");
    assert_eq!(server(SESSIONS), sessions);

    let mount = client(MOUNT_PROCESS);
    client("systemctl restart nfs-share");
    assert_eq!(client(MOUNT_PROCESS), mount);
    // Only the kernel's NFS gives this answer.
    let stale = format!(
        "[ ! -e /proc/{} ] || [ \"$2\" != /home/shared ] || {{ echo Stale file handle >&2; exit 1; }}\nexec /usr/bin/stat \"$@\"",
        mount.trim()
    );
    lab.replace_program("a2", "stat", &stale);
    wait_for("a new mount", PATIENCE, || (![mount.as_str(), ""].contains(&&*client(MOUNT_PROCESS))).then_some(()));
    lab.muster("status").success();
    assert_eq!(client("cat /home/shared/file"), "kept\n");

    for (host, unit, boolean) in
        [("a2", "nfs-share", "use_fusefs_home_dirs\n"), ("a1", "nfs-share-sftp", "ssh_chroot_rw_homedirs\n")]
    {
        let after = |verb: &str| lab.hosts.run(host, &format!("systemctl {verb} {unit} && {BOOLEANS}"));
        imitate_selinux(&lab, host, "/etc/nfs-share/host.sh");
        assert_eq!(["stop", "start", "restart", "stop"].map(after), ["", boolean, boolean, ""]);
    }
}

#[test]
#[ignore = "soak systems"]
fn a_client_whose_server_hangs_names_it_and_recovers() {
    let lab = server_and_client();
    lab.hosts.run("a1", "systemctl kill --signal=STOP nfs-share-sftp");
    assert_says(&lab.muster("explain web-1"), &["`muster explain files-1`"]);
    lab.hosts.run("a1", "systemctl kill --signal=CONT nfs-share-sftp");
    wait_for("the mount", PATIENCE, || (lab.muster("status").code == 0).then_some(()));
}

#[test]
#[ignore = "soak systems"]
fn the_program_of_a_former_mount_does_not_unmount_the_next_one() {
    let lab = server_and_client();
    let client = |script: &str| lab.hosts.run("a2", script);
    let former = client(MOUNT_PROCESS);
    let former = former.trim();

    // A job keeps the mount in use, and its program ends late, as when it waits for a server that has moved.
    client("systemd-run --unit job --property Type=exec --working-directory /home/shared sleep infinity");
    client(&format!("kill -STOP {former}; rm /run/nfs-share/settings.sha256; systemctl restart nfs-share"));
    let mounts = "grep ' /home/shared ' /proc/self/mountinfo";
    let next = client(mounts);
    client(&format!("kill -CONT {former}; while [ -e /proc/{former} ]; do sleep 0.1; done"));
    assert_eq!(client(mounts), next);
}

#[test]
#[ignore = "soak systems"]
fn a_client_leaves_without_a_loss_of_data() {
    let lab = server_and_client();
    let file = fs_err::read_to_string(lab.sandbox.work().join("cluster.yaml")).unwrap();
    lab.sandbox.write("cluster.yaml", &file.replace(", web: { recipe: nfs/client, hosts: [admin@a2] }", ""));
    let plan = lab.muster("plan").success();
    assert_says(&plan, &["web-1", "runs when the host leaves"]);
    assert!(!plan.to_string().contains("loses data"), "{plan}");
}
