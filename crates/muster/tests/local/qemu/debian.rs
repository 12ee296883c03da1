//! Debian guests. They take minutes without KVM, so ordinary runs only validate their cluster files.

use muster_testkit::{Sandbox, figure, guide, program};

use super::Setup;

const GUIDE: &str = include_str!("../../../../../docs/guides/qemu.md");

/// Returns a place with this cluster file, after validating it.
pub(super) fn with_file(file: &str) -> Setup {
    let setup = Setup::new(Sandbox::new(program!()).with_images());
    setup.sandbox.write("cluster.yaml", file);
    setup.muster("validate --provider qemu").success();
    setup
}

/// Needs no QEMU.
#[track_caller]
pub(super) fn assert_valid(file: &str) {
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", file);
    sandbox.muster(&["validate", "--provider", "qemu"]).success();
}

#[test]
#[ignore = "soak vms"]
fn the_guide_s_machines_use_lvm_nfs_and_snapshots() {
    let setup = with_file(&guide::blocks(GUIDE)[0].text);
    let begun = std::time::Instant::now();
    guide::run(&setup.sandbox, GUIDE);
    figure("guide_s", begun.elapsed().as_secs());
}

#[test]
#[ignore = "soak vms"]
fn slurm_runs_jobs() {
    let example = include_str!("../../../../../examples/slurm.yaml");
    let setup = with_file(example);
    setup.muster("image build -f cluster.yaml --provider qemu").success();
    figure("slurm_s", setup.muster("up --provider qemu").success().elapsed.as_secs());
    assert_eq!(setup.sh("head-1", "srun -N 2 hostname | sort"), "compute-1\ncompute-2\n");
}

/// The GPUs are devices that Slurm does not need itself: /dev/kmsg and /dev/full.
const GROUP: &str = r#"cluster: vms
provider: qemu
vars: { production: true, mpi: true, shared: [{ path: /home }], users: [{ name: student, uid: 2001 }] }
groups:
  head: { recipe: slurm/head, size: { memory: 1G } }
  compute:
    recipe: slurm/compute
    count: 2
    size: { memory: 768M, cpus: 2 }
    cloud_init: { bootcmd: ["mknod -m 666 /dev/nvidia0 c 1 11; mknod -m 666 /dev/nvidia1 c 1 7; true"] }
"#;

#[test]
#[ignore = "soak slurm"]
fn research_jobs_are_confined_and_use_mpi_in_homes_on_nfs() {
    let setup = with_file(GROUP);
    setup.muster("image build -f cluster.yaml --provider qemu").success();
    figure("research_up_s", setup.muster("up --yes").success().elapsed.as_secs());
    // The nodes had no GPUs when they first reported their facts.
    setup.muster("up --yes").success();
    let as_student = |script: &str| {
        let words = ["exec", "head-1", "--user", "student", "--cwd", "/home/student", "--", "sh", "-ec", script];
        setup.sandbox.start(&words).wait_within(super::LONG).success().stdout
    };
    assert_eq!(setup.sh("compute-1", "findmnt -no FSTYPE /home/student"), "nfs4\n");
    // On a busy machine, emulated nodes miss the time limits of `status`.
    let status = setup.muster("status");
    assert!(!format!("{status}").contains("does not confine"), "{status}");

    let source = include_str!("../../slurm/ranks.c");
    let mpi = format!("cat > ranks.c <<'END'\n{source}END\nmpicc ranks.c; srun -N 2 --mem=300M ./a.out | sort");
    assert_eq!(as_student(&mpi), "compute-1 1\ncompute-2 1\n");
    assert_eq!(as_student("srun -c 1 nproc"), "1\n");

    let large = "sbatch --parsable --wait --mem=50M --wrap 'head -c 300M /dev/zero | tail' || true";
    let job = as_student(large);
    let state = format!("scontrol show job {} | grep -o 'JobState=[A-Z_]*'", job.trim());
    assert_eq!(as_student(&state), "JobState=OUT_OF_MEMORY\n");

    as_student(
        "sbatch --wait -w compute-1 --wrap 'setsid -f sleep 4321; until pgrep -xf \"sleep 4321\"; do sleep 1; done'",
    );
    as_student("while squeue -h | grep -q .; do sleep 1; done");
    setup.sh("compute-1", "! pgrep -xf 'sleep 4321'");

    let open = "sh -c 'for gpu in 0 1; do if (: > /dev/nvidia$gpu) 2>/dev/null; then echo $gpu; fi; done'";
    for (option, count) in [("", 0), ("--gres=gpu:1", 1), ("--gres=gpu:2", 2)] {
        assert_eq!(as_student(&format!("srun {option} {open}")).lines().count(), count, "{option}");
    }
    as_student(
        "sbatch -w compute-1 --gres=gpu:1 --wrap 'touch started; sleep 1000'; until test -e started; do sleep 1; ls; done",
    );
    assert_eq!(as_student(&format!("srun -w compute-1 --gres=gpu:1 {open}")), "1\n");
}

#[test]
#[ignore = "soak vms"]
fn cloud_init_starts_the_agent_of_an_imported_image_at_each_boot_with_uefi() {
    let setup = with_file("cluster: vms\ngroups: { vm: { qemu: { firmware: uefi } } }");
    let built = setup.muster("image build --provider qemu --json").success().json();
    let layer = muster_testkit::images().join("images/qemu/layers").join(built["images"][0]["id"].as_str().unwrap());
    setup.sandbox.muster(&["image", "import", "cloud", layer.join("root/disk.qcow2").to_str().unwrap()]).success();
    setup.groups("vm: { image: cloud, qemu: { firmware: uefi } }");
    figure("imported_s", setup.muster("up").success().elapsed.as_secs());
    assert_eq!(setup.sh("vm-1", "test -d /sys/firmware/efi; cat /run/cloud-init/cloud-id"), "nocloud\n");
    setup.muster("node snapshot create vm-1 with-variables").success();
    let boot_id = "exec vm-1 -- cat /proc/sys/kernel/random/boot_id";
    let before = setup.muster(boot_id).success().stdout;
    setup.sh("vm-1", "systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot");
    muster_testkit::wait_for("the next boot", super::LONG, || {
        Some(setup.muster(boot_id)).filter(|now| now.code == 0 && now.stdout != before)
    });
}

#[test]
fn the_files_of_the_guide_and_of_slurm_are_valid() {
    assert_valid(&guide::blocks(GUIDE)[0].text);
    assert_valid(GROUP);
    assert_valid(include_str!("../../../../../examples/slurm.yaml"));
}
