//! Runs the commands of documentation pages. `docs/development/testing.md` describes the kinds of blocks.

pub mod scenario;
mod transcript;

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::scale::say;
use crate::{Output, PATIENCE, Running, Sandbox, wait_for};

const BLOCK_TIMEOUT: Duration = Duration::from_mins(30);
/// Languages of blocks that are only shown.
const SHOWN: [&str; 8] = ["console", "ini", "json", "python", "rust", "sql", "text", "yaml"];
/// The addresses of the controller and of its interface for Occopus in the pages. Tests use free ports.
const CONTROLLER: &str = "127.0.0.1:7377";
const OCCOPUS: &str = "127.0.0.1:5000";

/// A fenced code block, or a comment that starts with `sh`, `expect` or `needs`.
#[derive(Debug, PartialEq, Eq)]
pub struct Block<'a> {
    /// The words after the opening fence, or after the start of the comment.
    pub info: Vec<&'a str>,
    pub text: String,
    pub is_hidden: bool,
    /// The number of the line that opens it.
    pub line: usize,
    /// The last heading of the second level before it; empty if there is none.
    pub section: &'a str,
}

pub fn blocks(page: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut section = "";
    let mut lines = page.lines().zip(1..);
    while let Some((opening, line)) = lines.next() {
        section = opening.strip_prefix("## ").unwrap_or(section);
        if let Some((kind, words)) = single_line_comment(opening) {
            blocks.push(Block { info: vec![kind], text: format!("{words}\n"), is_hidden: true, line, section });
            continue;
        }

        let (info, end) = if let Some(info) = opening.strip_prefix("```") {
            (info, "```")
        } else if ["<!-- sh", "<!-- sh until", "<!-- expect", "<!-- expect unordered"].contains(&opening) {
            (&opening["<!--".len()..], "-->")
        } else {
            continue;
        };
        let mut text = String::new();
        loop {
            match lines.next() {
                Some((inner, _)) if inner == end => break,
                Some((inner, _)) => text.extend([inner, "\n"]),
                None => panic!("the block `{info}` in line {line} of the page is not closed"),
            }
        }
        blocks.push(Block { info: info.split_whitespace().collect(), text, is_hidden: end == "-->", line, section });
    }
    blocks
}

/// The kind and the words of a comment such as `<!-- expect: WORDS -->`.
fn single_line_comment(line: &str) -> Option<(&str, &str)> {
    let (kind, words) = line.strip_prefix("<!-- ")?.strip_suffix("-->")?.split_once(':')?;
    ["expect", "needs"].contains(&kind).then_some((kind, words.trim()))
}

/// The first expected line that a command has not printed. The words of a line must be in order. The lines need not,
/// since the order between stdout and stderr is unknown.
pub fn missing<'a>(expected: &'a str, printed: &Output) -> Option<&'a str> {
    Expected { lines: expected, is_ordered: false }.missing_in(&format!("{}\n{}", printed.stdout, printed.stderr))
}

/// Panics if one of the lines is `missing`.
#[track_caller]
pub fn assert_lines(printed: &Output, expected: &str) {
    assert_eq!(missing(expected, printed), None, "{printed}");
}

/// Lines that a command has to print.
#[derive(Clone, Copy)]
struct Expected<'a> {
    lines: &'a str,
    is_ordered: bool,
}

impl<'a> Expected<'a> {
    /// The first expected line that has no line of its own in the text.
    fn missing_in(self, text: &str) -> Option<&'a str> {
        let mut unused: Vec<&str> = text.lines().collect();
        for wanted in self.lines.lines().filter(|line| !["", "…"].contains(&line.trim())) {
            let Some(found) = unused.iter().position(|line| has_words_in_order(line, wanted)) else {
                return Some(wanted);
            };
            let first_used = if self.is_ordered { 0 } else { found };
            unused.drain(first_used..=found);
        }
        None
    }
}

fn has_words_in_order(line: &str, wanted: &str) -> bool {
    fn words(line: &str) -> impl Iterator<Item = &str> {
        line.split_whitespace().map(|word| word.trim_end_matches([',', ':']))
    }

    let mut rest = words(line);
    words(wanted).all(|word| rest.any(|there| there == word))
}

/// The lines that a command has to print, given the blocks that follow it.
fn expectation<'a>(command: &Block<'_>, following: &'a [Block<'_>]) -> Expected<'a> {
    let shown = following.first().filter(|next| next.info == ["text"] && !command.is_hidden);
    let hidden = following.get(usize::from(shown.is_some())).filter(|next| next.info.first() == Some(&"expect"));
    let expected = Expected {
        lines: hidden.or(shown).map_or("", |block| &block.text),
        is_ordered: hidden.is_none_or(|block| block.info == ["expect"]),
    };

    if let Some(shown) = shown {
        assert_eq!(expected.missing_in(&shown.text), None, "the page does not show what it expects:\n{}", shown.text);
    }
    expected
}

/// Writes the files of a page, runs its commands, and compares their output with the page. Returns the programs that the reader
/// would leave running in other terminals.
pub fn run(sandbox: &Sandbox, page: &str) -> Vec<Running> {
    let blocks = blocks(page);
    assert!(blocks.iter().any(|block| block.info == ["sh"]), "the page has no commands");
    run_blocks(sandbox, "the page", &blocks)
}

/// As `run`. A failure names `file`, and the line in it.
fn run_blocks(sandbox: &Sandbox, file: &str, blocks: &[Block<'_>]) -> Vec<Running> {
    let mut terminals = Vec::new();
    let mut addresses: Vec<(&str, String)> = Vec::new();
    let mut functions = String::new();
    for (at, block) in blocks.iter().enumerate() {
        let place = format!("{file}:{}", block.line);
        let commands = addresses.iter().fold(block.text.clone(), |text, (shown, real)| text.replace(shown, real));
        let expected = || expectation(block, &blocks[at + 1..]);
        // Standard error keeps its place between the other lines.
        let attempt = || shell(sandbox, &format!("exec 2>&1\n{functions}{commands}")).wait_within(BLOCK_TIMEOUT);
        let printed = match block.info.as_slice() {
            ["sh"] => {
                let printed = attempt();
                assert!(printed.code == 0, "{place}: {printed}");
                assert_eq!(expected().missing_in(&printed.stdout), None, "{place}: {printed}");
                printed.stdout
            }
            ["sh", "until"] => wait_for(&format!("{}after {place}\n{commands}", expected().lines), PATIENCE, || {
                let printed = attempt();
                let is_right = printed.code == 0 || !expected().lines.is_empty();
                (is_right && expected().missing_in(&printed.stdout).is_none()).then_some(printed.stdout)
            }),
            ["sh", "terminal"] => {
                let (running, address) = start(sandbox, &commands, expected());
                let printed = running.stderr();
                addresses.extend(address);
                terminals.push(running);
                printed
            }
            ["sh", "functions"] => {
                functions.push_str(&commands);
                continue;
            }
            ["transcript"] => {
                let lines = commands.lines().zip(block.line + 1..);
                transcript::run(file, lines, |command| shell(sandbox, &format!("{functions}{command}")).wait());
                continue;
            }
            ["sh", "example"] | ["needs" | "expect"] | ["expect", "unordered"] => continue,
            [language] if SHOWN.contains(language) => continue,
            ["yaml", file] if let Some(file) = file.strip_prefix("append=") => {
                let text = fs_err::read_to_string(sandbox.work().join(file)).expect("an earlier block has written it");
                sandbox.write(file, &(text + &block.text));
                continue;
            }
            [language, file] if *language == "yaml" || file.starts_with("file=") => {
                sandbox.write(file.trim_start_matches("file="), &block.text);
                continue;
            }
            other => panic!("{place}: a block of an unknown kind: {other:?}"),
        };
        say(&format!("```sh\n{}```\n```text\n{printed}```", block.text));
    }
    terminals
}

/// As `run`, and then asks the programs in other terminals to end, which must succeed.
pub fn run_to_end(sandbox: &Sandbox, page: &str) {
    for running in run(sandbox, page).into_iter().rev() {
        running.signal(Signal::SIGTERM);
        running.wait().success();
    }
}

/// Writes the files of a page, and runs its blocks of Python with this command. Returns what each has printed.
pub fn run_python(sandbox: &Sandbox, page: &str, python: &str) -> Vec<String> {
    let mut printed = Vec::new();
    for block in blocks(page) {
        match block.info.as_slice() {
            ["yaml" | "python", file] if file.starts_with("file=") => {
                sandbox.write(file.trim_start_matches("file="), &block.text);
            }
            ["python"] => {
                sandbox.write("example.py", &block.text);
                let running = shell(sandbox, &format!("{python} -W error example.py"));
                printed.push(running.wait_within(BLOCK_TIMEOUT).success().stdout);
            }
            _ => {}
        }
    }
    printed
}

/// Starts a program in a terminal of its own, and waits for its first lines. For a controller, also returns its address in
/// the page and in the test.
fn start(sandbox: &Sandbox, command: &str, expected: Expected<'_>) -> (Running, Option<(&'static str, String)>) {
    let (command, listens) = if command.contains("--occopus") {
        (command.replace("--occopus", "--occopus=127.0.0.1:0"), Some((OCCOPUS, "Running on http://")))
    } else if command.starts_with("muster serve") && !command.contains("--listen") {
        (command.replace("muster serve", "muster serve --listen 127.0.0.1:0"), Some((CONTROLLER, "https://")))
    } else {
        (command.to_owned(), None)
    };
    let running = shell(sandbox, &format!("exec 1>&2\nexec {command}"));
    let address = wait_for(&format!("{}from {command}", expected.lines), PATIENCE, || {
        assert!(running.is_running(), "`{command}` has ended: {}", running.stderr());
        let mut printed = running.stderr();
        let mut address = None;
        if let Some((shown, before)) = listens {
            let real = printed.split_once(before)?.1.split([';', '/', ' ', '\n']).next()?.to_owned();
            printed = printed.replace(&real, shown);
            address = Some((shown, real));
        }
        (!printed.is_empty() && expected.missing_in(&printed).is_none()).then_some(address)
    });
    (running, address)
}

/// Starts commands as a reader does: in the sandbox's folder, with `muster` on the path.
pub fn shell(sandbox: &Sandbox, commands: &str) -> Running {
    let mut bash = sandbox.command_of(Path::new("bash"), &["-euo", "pipefail", "-c", commands]);
    let folder = sandbox.program().with_file_name("");
    let path = bash.get_envs().find_map(|(name, value)| value.filter(|_| name == "PATH"));
    let path = format!("{}:{}", folder.display(), path.unwrap_or_default().display());
    bash.env("PATH", path);
    Running::start(bash)
}

/// The text of scripts among the tests of the program, which are named without `.sh`.
pub fn scripts(names: &[&str]) -> String {
    let read = |name| fs_err::read_to_string(format!("{}/../../muster/tests/{name}.sh", env!("CARGO_MANIFEST_DIR")));
    names.iter().map(|name| read(name).expect("the script exists")).collect()
}

/// Runs a long script, which must succeed.
#[track_caller]
pub fn run_script(sandbox: &Sandbox, script: &str) {
    let traced = format!("set -E; trap 'echo \"failed: $BASH_COMMAND, in ${{FUNCNAME[*]:-}}\" >&2' ERR\n{script}");
    shell(sandbox, &traced).wait_within(std::time::Duration::from_mins(40)).success();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected_by(page: &str) -> String {
        let blocks = blocks(page);
        expectation(&blocks[0], &blocks[1..]).lines.to_owned()
    }

    #[test]
    fn words_and_lines_match_in_order() {
        let missing = |lines, text| Expected { lines, is_ordered: true }.missing_in(text);
        assert_eq!(missing("3 of 3 ready", "lab: 3 of 3 ready, in 1 s"), None);
        assert_eq!(missing("3 of 3 ready", "lab: 1 of 3 ready, in 3 s"), Some("3 of 3 ready"));
        assert_eq!(missing("stop\n…\nstart", "stop\nwait\nstart"), None);
        assert_eq!(missing("stop\nstart", "start\nstop"), Some("start"));
        assert_eq!(missing("ready\nready", "ready"), Some("ready"));
    }

    #[test]
    fn unordered_lines_still_need_a_line_each_and_their_words_in_order() {
        let blocks = blocks("```sh\nls\n```\n<!-- expect unordered\na up\nb up\n-->\n");
        let expected = expectation(&blocks[0], &blocks[1..]);
        assert_eq!(expected.missing_in("b up\na up"), None);
        assert_eq!(expected.missing_in("a b up"), Some("b up"));
        assert_eq!(expected.missing_in("b up\nup a"), Some("a up"));
    }

    /// This includes the guides that only soaks run.
    #[test]
    fn all_guides_show_what_they_expect() {
        let mut compared = 0;
        let entries =
            |folder| fs_err::read_dir(format!("{}/../../../docs/{folder}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let paths = entries("guides").chain(entries("guides/lab")).map(|entry| entry.unwrap().path());
        for path in paths.filter(|path| path.is_file()) {
            let page = fs_err::read_to_string(path).unwrap();
            let blocks = blocks(&page);
            for (at, command) in blocks.iter().enumerate().filter(|(_, block)| block.info.first() == Some(&"sh")) {
                compared += expectation(command, &blocks[at + 1..]).lines.lines().count();
            }
        }
        assert!(compared > 100, "{compared}");
    }

    #[test]
    fn a_comment_replaces_the_shown_output_as_the_expectation() {
        let shown = "```sh\nuptime\n```\n\n```text\nup 3 days\n```\n";
        assert_eq!(expected_by(shown), "up 3 days\n");
        assert_eq!(expected_by(&format!("{shown}<!-- expect: up -->\n")), "up\n");
        assert_eq!(expected_by(&format!("{shown}<!-- expect\nup days\n-->\n")), "up days\n");
        assert_eq!(expected_by("<!-- sh until\ntrue\n-->\n```text\nother\n```\n"), "");
    }

    #[test]
    #[should_panic = "does not show what it expects"]
    fn the_shown_output_has_the_expected_words() {
        expected_by("```sh\nuptime\n```\n```text\nup 3 days\n```\n<!-- expect: down -->\n");
    }
}
