//! Checks that today's program has the commands and options that the manual of the release shows.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use muster_testkit::Sandbox;
use regex::Regex;

use crate::{new_sandbox, release};

/// The parts of the manual that are written for users.
const MANUAL: [&str; 5] = ["README.md", "docs/getting-started", "docs/guides", "docs/concepts", "docs/reference"];

/// A variable, or the values of an option. Lines may break anywhere in them.
static VALUES: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\[(?:env|possible\s+values):([^\]=]*)").unwrap());

/// The reference has the help of each command below a heading with its name.
#[test]
fn commands_keep_their_options_and_their_values() {
    let sandbox = new_sandbox();
    let reference = release::read("docs/reference/cli.md");
    let sections: Vec<_> = reference.split("\n## muster").skip(1).filter_map(|it| it.split_once('\n')).collect();
    assert!(sections.len() > 150, "only {} commands were found", sections.len());

    let mut lost = Vec::new();
    for (command, released) in sections.into_iter().filter(|(command, _)| !command.ends_with(" help")) {
        let today = spellings(&help(&sandbox, command).unwrap_or_else(|| panic!("`muster{command}` is gone")));
        lost.extend(spellings(released).difference(&today).map(|spelling| format!("muster{command}: {spelling}")));
    }
    assert!(lost.is_empty(), "the help no longer lists:\n{}", lost.join("\n"));
}

/// Pages may show a command under a name that the reference does not list.
#[test]
fn the_commands_on_all_pages_exist() {
    let sandbox = new_sandbox();
    let command = Regex::new(r"(?m)(?:^|`|\$ )muster ([a-z][-a-z]*)").unwrap();
    let mut names = BTreeSet::new();
    for path in MANUAL.iter().flat_map(|place| release::list(place, ".md")) {
        names.extend(command.captures_iter(&release::read(&path)).map(|found| found[1].to_owned()));
    }
    assert!(names.contains("up") && names.contains("flock"), "{names:?}");

    names.retain(|name| help(&sandbox, name).is_none());
    assert!(names.is_empty(), "these commands are gone: {names:?}");
}

/// `None` if the program does not know the command. The commands of other programs have a `--help` of their own.
fn help(sandbox: &Sandbox, command: &str) -> Option<String> {
    let words: Vec<&str> = std::iter::once("help").chain(command.split_whitespace()).collect();
    let output = sandbox.muster(&words);
    (output.code == 0).then_some(output.stdout)
}

/// The short and long options in a help text, their variables, and the values that they list.
fn spellings(help: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in help.lines() {
        let text = line.trim_start();
        let is_option = line.len() - text.len() <= 6 && text.starts_with('-');
        if is_option {
            let names = text.split([' ', ',', '[', '=']).filter(|word| word.starts_with('-') && word.len() > 1);
            found.extend(names.map(|name| name.trim_end_matches('.').to_owned()));
        }
    }
    for list in VALUES.captures_iter(help) {
        found.extend(list[1].split([',', ' ', '\n']).filter(|value| !value.is_empty()).map(str::to_owned));
    }
    found
}

#[test]
fn spellings_are_read_from_a_help_text() {
    let help = "Options:\n  -f, --file <FILE>\n          Like\n          --other\n\n          [env: A_B=]\n      \
                --cqueue[=<ADDRESS>]\n          [possible values: one, two]\n";
    assert_eq!(Vec::from_iter(spellings(help)), ["--cqueue", "--file", "-f", "A_B", "one", "two"]);
}
