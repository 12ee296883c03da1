//! Tests that released command lines keep their meaning, and that new spellings have the same.

use super::{definition, parse};

/// Each command and option of 9ac127e, in lines that it accepts. `-a|--all` stands for both spellings.
const RELEASED: &str = include_str!("released_commands.txt");

/// What the command gets.
fn meaning(line: &str) -> String {
    let parsed = parse(["muster"].into_iter().chain(line.split(' ')));
    format!("{:?}", parsed.unwrap_or_else(|error| panic!("{line}: {error}")))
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
