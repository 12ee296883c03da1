//! Updates libc with automatic restarts, as Ubuntu does, under a job whose home is on the kernel's NFS.

use super::debian::with_file;

const FILE: &str = r#"cluster: vms
provider: qemu
vars: { users: [{ name: student, uid: 2001 }] }
all:
  packages: [needrestart]
  files: { /etc/needrestart/conf.d/automatic.conf: '$nrconf{restart} = "a";' }
groups:
  head: { recipe: slurm/head, size: { memory: 1G } }
  compute: { recipe: slurm/compute, size: { memory: 768M } }
"#;

const JOB: &str = "cd /home/student
    runuser -u student -- sbatch --no-requeue --mem=50 --wrap 'set -e; until ls | grep -qx end; do date; date >>~/dates; sleep 1; done'
    until test -s dates; do sleep 1; done";

/// The machines reach no mirror, so this packs the installed files again.
const UPDATE: &str = "cd /tmp; mkdir -p libc6/DEBIAN
    find $(dpkg --listfiles libc6 | grep -v ^/usr/share) -maxdepth 0 ! -xtype d | tar -c -T - | tar -x -C libc6
    dpkg --status libc6 | grep -E '^(Package|Version|Architecture|Multi-Arch|Depends|Maintainer|Description):' >libc6/DEBIAN/control
    dpkg-deb -Znone --build libc6
    DEBIAN_FRONTEND=noninteractive apt-get -y --allow-downgrades install --reinstall ./libc6.deb 2>&1";

#[test]
#[ignore = "soak systems"]
fn a_job_goes_on_writing_to_its_home() {
    let setup = with_file(FILE);
    setup.muster("image build -f cluster.yaml --provider qemu").success();
    setup.muster("up --yes").success();
    assert_eq!(setup.sh("compute-1", "findmnt -no FSTYPE /home/student"), "nfs4\n");
    setup.sh("head-1", JOB);

    for node in ["compute-1", "head-1"] {
        let output = setup.sh(node, UPDATE);
        let restarted = output.split_once("Restarting services").unwrap().1.split("deferred").next().unwrap();
        assert!(restarted.contains("systemd-journald") && !restarted.contains("slurm"), "{output}");
        // Other tools do not know the exemption.
        setup.sh(node, "systemctl restart slurm-shares");
        setup.sh(
            "head-1",
            "cd /home/student; cp dates earlier; timeout 300 sh -c 'while cmp -s dates earlier; do sleep 1; done'",
        );
    }
    let end = "touch /home/student/end; while squeue -h | grep -q .; do sleep 1; done; squeue -h -t all -o %T";
    assert_eq!(setup.sh("head-1", end), "COMPLETED\n");
}
