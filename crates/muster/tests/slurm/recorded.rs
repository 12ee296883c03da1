//! The recipe's functions that read Slurm's output, with what versions 22.05 and 24.11 have printed.

use std::process::Command;

use muster_testkit::Running;

const VERSIONS: [&str; 2] = ["22.05", "24.11"];
const LIBRARY: &str = include_str!("../../../../recipes/slurm/lib/read.sh");

/// Runs in the folder with the version's output. Lists of nodes stay as they are.
fn run(version: &str, script: &str) -> String {
    let mut command = Command::new("sh");
    command.current_dir(format!("{}/tests/slurm/recorded/{version}", env!("CARGO_MANIFEST_DIR")));
    command.args(["-euc", &format!("{LIBRARY}\nscontrol() {{ echo \"$3\"; }}\n{script}")]);
    Running::start(command).wait().success().stdout.trim().to_owned()
}

#[test]
fn only_a_fault_makes_a_node_fail() {
    for version in VERSIONS {
        for (file, expected) in [
            ("busy", "usable nobody"),
            ("drained-by-hand", "usable hand bad memory [DIMM 2]"),
            ("leaving", "usable muster leaves the cluster"),
            ("unhealthy", "failing health health check: the GPU /dev/nvidia1 is missing"),
        ] {
            let judge =
                r#"read -r flags by reason; is_usable $flags $by && is=usable || is=failing; echo "$is $by $reason""#;
            assert_eq!(run(version, &format!("node_state < {file} | {{ {judge}; }}")), expected, "{version}");
        }
        assert_eq!(run(version, "echo Node a not found | node_state || echo unknown"), "unknown");
    }
}

#[test]
fn partitions_of_an_administrator_are_told_from_those_of_the_file() {
    for version in VERSIONS {
        let made = run(version, "partitions_made_by_hand ../slurm.conf < partitions");
        let options = "AllowAccounts=users GraceTime=0 MaxTime=01:00:00 MinNodes=1 PriorityJobFactor=1 PriorityTier=1 \
                       PreemptMode=OFF State=UP";
        assert!(made.starts_with("course compute-") && made.ends_with(options), "{version}: {made}");
        assert_eq!(run(version, "partitions_closed_by_hand ../slurm.conf < partitions"), "debug DOWN");
        assert_eq!(run(version, "partition_names < partitions"), "debug\ncourse");
        assert_eq!(
            run(version, "partition_options < partitions | grep -E '^debug (MaxTime|State)'"),
            "debug MaxTime=UNLIMITED"
        );
    }
}

#[test]
fn settings_and_releases_are_read() {
    for version in VERSIONS {
        assert!(run(version, "setting SLURM_VERSION < config").starts_with(version));
        assert_eq!(run(version, "setting StateSaveLocation < config"), "/var/lib/slurm/slurmctld");
        assert_eq!(run(version, "release_of_state ."), version);
    }
}

#[test]
fn a_controller_understands_two_or_three_earlier_releases() {
    for (own, understood) in [("22.05.8", "22.05"), ("23.11.4", "22.05 23.02 23.11"), ("24.11.5", "23.02 23.11 24.11")]
    {
        let script = format!(
            "for other in 22.05 23.02 23.11 24.11 25.05; do ! understands {own} $other || echo $other; done | xargs"
        );
        assert_eq!(run("22.05", &script), understood);
    }
}
