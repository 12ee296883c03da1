//! Tests the spellings of commands, and the help.

use std::ffi::OsString;
use std::sync::LazyLock;

use regex::Regex;

use super::{definition, parse, parse_with_all_commands, single};

/// Options such as `--since 1h` read the clock.
static TIME: LazyLock<Regex> = LazyLock::new(|| Regex::new("[0-9-]{10}T[0-9:.]+Z").unwrap());

fn arguments(line: &str) -> Vec<OsString> {
    ["muster"].into_iter().chain(line.split(' ')).map(OsString::from).collect()
}

/// What the command gets, which must not depend on how many commands the parser knows.
fn meaning(line: &str) -> String {
    let results = [parse(arguments(line)), parse_with_all_commands(&arguments(line))];
    let [usual, whole] =
        results.map(|parsed| format!("{:?}", parsed.unwrap_or_else(|error| panic!("{line}: {error}"))));
    assert_eq!(TIME.replace_all(&usual, ""), TIME.replace_all(&whole, ""), "{line}");
    usual
}

#[test]
fn usual_lines_need_the_definition_of_only_one_command() {
    for line in ["status --json", "compat setup-links /a", "gossip keys ls", "node ls -c lab", "node-init /a"] {
        assert_eq!(format!("{:?}", single::parse(&arguments(line)).expect(line)), meaning(line));
    }
    for line in ["Status", "sta-tus", "status --help", "status --wrong", "node --json ls", "data --json transfer ls"] {
        assert!(single::parse(&arguments(line)).is_none(), "{line}");
    }
}

#[test]
fn two_spellings_mean_the_same() {
    for (one, other) in [
        ("gossip keys ls", "gossip keys list"),
        ("-c lab gossip --json event deploy --nodes @web -y", "gossip event deploy --nodes @web -c lab --json -y"),
        ("file import occopus .", "import occopus ."),
        ("compat serf members -format json --help", "serf members -format json --help"),
        ("compat occopus -h", "occopus -h"),
        ("node ls lab", "status lab"),
        ("image remove a", "image rm a"),
        ("serve --cqueue --cqueue-anyone", "serve --compat --compat-anyone"),
    ] {
        assert_eq!(meaning(one), meaning(other));
    }
}

#[test]
fn a_grouped_command_needs_its_group() {
    for line in ["members", "backup saved", "--json sweep", "setup-links /a"] {
        let error = parse(arguments(line)).unwrap_err();
        assert_eq!(error.kind(), clap::error::ErrorKind::InvalidSubcommand, "{line}");
    }
}

#[test]
fn the_cluster_file_is_named_only_once() {
    for command in ["up", "plan", "validate", "chaos", "file render"] {
        assert!(meaning(&format!("{command} -f lab.yaml")).contains("lab.yaml"));
        assert!(parse(arguments(&format!("{command} -f a.yaml b.yaml"))).is_err());
        assert!(parse(arguments(&format!("{command} -f a.yaml --saved"))).is_err());
    }
}

#[test]
fn the_help_lists_at_most_48_commands() {
    definition().debug_assert();
    assert!(definition().get_subcommands().filter(|command| !command.is_hide_set()).count() <= 48);
}

#[test]
fn the_help_begins_with_the_ten_commands_of_daily_work() {
    let help = definition().render_help().to_string();
    let first = help.split("\n\n").find(|section| section.contains(":\n")).unwrap();
    let words: Vec<&str> = first.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(words.join(" "), "Daily status plan up rollback explain logs exec shell node open");
}

#[test]
fn commands_of_other_tools_lead_to_the_right_one() {
    let error = |line| parse(arguments(line)).unwrap_err().to_string();
    for (line, right) in [
        ("apply -f lab.yaml", "muster up"),
        ("-c lab destroy", "muster down"),
        ("diff", "muster plan --diff"),
        ("ssh n1", "muster shell NODE"),
    ] {
        assert!(
            error(line).contains(&format!("tip: `{right}`")) && !error(line).contains("similar"),
            "{}",
            error(line)
        );
    }
    assert!(!error("volume destroy").contains("muster down"));
}
