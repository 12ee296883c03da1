//! Which files a cleaning selects, and which limits the file cannot have.

use std::process::Command;

use muster_testkit::{Running, Sandbox, program, scenarios};

const LIBRARY: &str = include_str!("../../../../recipes/slurm/limits/limits.sh");
const SMALL: &str = include_str!("../../../../examples/slurm.yaml");

/// Lists what is unused for 30 days, when `days` have passed.
fn unused(days: u32, spared_uids: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let script = format!(
        r#"{LIBRARY}
        mkdir -p outside scratch/lost+found scratch/empty scratch/top/empty
        touch outside/file scratch/lost+found/file
        cd scratch/top
        touch -d 2001-01-01 moved
        touch -a -d '+20 days' read
        touch -m -d '+20 days' written
        ln -s ../../outside link
        cd ..
        date() {{ command date -d '+{days} days' +%s; }}
        find_unused "$(pwd -P)" 2592000 "{spared_uids}" -printf '%P\n' | sort | xargs"#
    );
    let mut command = Command::new("sh");
    command.current_dir(folder.path()).args(["-euc", &script]);
    Running::start(command).wait().success().stdout.trim().to_owned()
}

scenarios! {
    "limits.scenarios.md":
    settings_that_would_do_harm_or_nothing_are_refused,
}

#[test]
fn a_cleaning_follows_no_link_and_spares_what_is_in_use() {
    assert_eq!(unused(29, ""), "");
    assert_eq!(unused(31, "4242"), "top/empty top/link top/moved");
    assert_eq!(unused(51, ""), "top/empty top/link top/moved top/read top/written");
    assert_eq!(unused(51, "4242 $(id -u)"), "");
}

#[test]
fn jobs_that_cannot_start_are_requeued_also_with_other_parameters_of_the_scheduler() {
    let sandbox = Sandbox::new(program!());
    for (production, parameters, expected) in [
        (true, "bf_continue", "nohold_on_prolog_fail,bf_continue"),
        (true, r"bf_continue,\\\ndefer", "nohold_on_prolog_fail,bf_continue,defer"),
        (false, "bf_continue", "bf_continue"),
    ] {
        let vars = format!("vars:\n  production: {production}\n  extra_conf: \"SchedulerParameters={parameters}\"\n");
        sandbox.write("cluster.yaml", &SMALL.replace("vars:\n", &vars));
        let rendered =
            sandbox.muster(&["file", "render", "--node=head-1", "--any-address=10.0.0.1,10.0.0.1"]).success().stdout;
        // Slurm joins a line that ends with a backslash to the next one. The output indents the lines of files.
        let lines: Vec<_> = rendered.rsplit("SchedulerParameters=").next().unwrap().lines().map(str::trim).collect();
        let last = lines.join("\n").replace("\\\n", "");
        assert_eq!(last.lines().next(), Some(expected));
    }
}
