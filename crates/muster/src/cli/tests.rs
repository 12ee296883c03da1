//! Tests that released command lines keep their meaning, and that new spellings have the same.

use std::ffi::OsString;
use std::sync::LazyLock;

use regex::Regex;

use super::{definition, parse, parse_with_all_commands, single};

/// Each command and option of 9ac127e, in lines that it accepts. `-a|--all` stands for both spellings.
const RELEASED: &str = include_str!("released_commands.txt");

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
    for line in ["status --json", "setup-links /a", "gossip keys ls", "node ls -c lab", "node-init /a"] {
        assert_eq!(format!("{:?}", single::parse(&arguments(line)).expect(line)), meaning(line));
    }
    for line in ["Status", "sta-tus", "status --help", "status --wrong", "node --json ls", "data --json transfer ls"] {
        assert!(single::parse(&arguments(line)).is_none(), "{line}");
    }
}

#[test]
fn every_released_command_and_option_is_accepted() {
    for line in RELEASED.lines() {
        let spelled = |short: bool| {
            let choose = |word| str::split_once(word, '|').map_or(word, |both| if short { both.0 } else { both.1 });
            line.split(' ').map(choose).collect::<Vec<_>>().join(" ")
        };
        let long = meaning(&spelled(false));
        if line.contains('|') {
            assert_eq!(meaning(&spelled(true)), long, "{line}");
        }
    }
    assert!(RELEASED.lines().count() > 400);
}

#[test]
fn new_spellings_mean_the_same_as_released_ones() {
    for (new, released) in [
        ("gossip keys ls", "keys list"),
        ("-c lab gossip --json event deploy --nodes @web -y", "event deploy -n @web -c lab --json -y"),
        ("state restore a.muster-backup lab", "restore a.muster-backup lab"),
        ("state sweep --dry-run", "sweep --dry-run"),
        ("file import occopus . --node-definitions a.yaml", "import occopus . --nodes a.yaml"),
        ("file fmt --check", "fmt --check"),
        ("compat serf members -format json --help", "serf members -format json --help"),
        ("compat occopus -h", "occopus -h"),
        ("node ls lab", "status lab"),
        ("node addresses --write", "hosts --write"),
        ("node set fold a1 a2", "nodes fold a1 a2"),
        ("node inventory --format ssh", "inventory --format ssh"),
        ("data transfer list", "transfer ls"),
        ("image remove a", "image rm a"),
        ("exec --parallel 3 --no-stdin a -- b", "exec --fanout 3 -n a -- b"),
        ("copy --parallel 3 --dry-run a b", "copy --fanout 3 -n a b"),
        ("task submit --cwd /a b", "task submit --dir /a b"),
        ("chaos --timeout 1m", "chaos --patience 1m"),
        ("serve --cqueue --cqueue-anyone --cqueue-found", "serve --compat --compat-anyone --compat-found"),
    ] {
        assert_eq!(meaning(new), meaning(released));
    }
}

#[test]
fn the_cluster_file_is_named_only_once() {
    for command in ["up", "plan", "validate", "chaos", "render"] {
        assert!(meaning(&format!("{command} -f lab.yaml")).contains("lab.yaml"));
        assert!(parse(["muster", command, "-f", "a.yaml", "b.yaml"]).is_err());
        assert!(parse(["muster", command, "-f", "a.yaml", "--saved"]).is_err());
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
