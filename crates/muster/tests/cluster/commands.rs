//! The help, the exit codes and the output of everyday commands.

use muster_testkit::{Sandbox, scenarios};

scenarios! {
    "commands.scenarios.md":
    exec_accounts_for_every_node,
    mistakes_have_their_exit_codes_and_hints,
    render_prints_what_a_node_is_given,
}

#[test]
fn every_help_has_an_example() {
    let sandbox = Sandbox::new(muster_testkit::program!());
    let help = sandbox.muster(&["--help"]).success().stdout;
    let listed = |help: &str| -> Vec<String> {
        let lines =
            help.lines().take_while(|line| !line.starts_with("Options:")).filter(|line| !line.starts_with("   "));
        lines.filter_map(|line| Some(line.strip_prefix("  ")?.split_whitespace().next()?.to_owned())).collect()
    };
    let mut commands = listed(&help);
    for group in ["gossip", "state", "file"] {
        let below = listed(&sandbox.muster(&[group, "-h"]).success().stdout);
        commands.extend(below.iter().filter(|name| *name != "help").map(|name| format!("{group} {name}")));
    }
    commands.extend(["node addresses", "node set", "data transfer", "compat setup-links"].map(str::to_owned));
    assert!(commands.len() > 55, "{commands:?}");
    for name in commands {
        let help = sandbox.muster(&name.split(' ').chain(["--help"]).collect::<Vec<_>>()).success().stdout;
        assert!(help.contains("Examples:\n") && help.contains(&format!("  muster {name}")), "{name}: {help}");
    }
}
