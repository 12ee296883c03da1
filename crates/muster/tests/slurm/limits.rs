//! Which files a cleaning selects, and which limits the file cannot have.

use muster_testkit::{Sandbox, program, scenarios};

const SMALL: &str = include_str!("../../../../examples/slurm.yaml");

scenarios! {
    "limits.scenarios.md":
    settings_that_would_do_harm_or_nothing_are_refused,
    a_cleaning_follows_no_link_and_spares_what_is_in_use,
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
