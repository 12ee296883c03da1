//! Reads documentation pages whose commands are run by tests.

use std::process::Command;
use std::time::Duration;

use crate::{Output, Running, Sandbox, wait_for};

const BLOCK_TIMEOUT: Duration = Duration::from_mins(30);

/// A fenced code block: the words after the opening fence, and the block's lines.
pub struct Block<'a> {
    pub info: Vec<&'a str>,
    pub text: String,
}

pub fn blocks(page: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut open: Option<Block<'_>> = None;
    for line in page.lines() {
        match (line.strip_prefix("```"), &mut open) {
            (Some(info), None) => {
                open = Some(Block { info: info.split_whitespace().collect(), text: String::new() });
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (None, Some(block)) => block.text.extend([line, "\n"]),
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "a code block of the page is not closed");
    blocks
}

/// The first expected line that is missing: all of its words must occur in one line of the output.
pub fn missing<'a>(promised: &'a str, printed: &Output) -> Option<&'a str> {
    let has = |line: &str, words: &str| {
        let plain =
            |line: &str| line.split_whitespace().map(|word| word.trim_end_matches([',', ':']).to_owned()).collect();
        let (there, words): (Vec<String>, Vec<String>) = (plain(line), plain(words));
        words.iter().all(|word| there.contains(word))
    };
    let mut lines = promised.lines().filter(|line| !line.trim().is_empty());
    lines.find(|words| !printed.stdout.lines().chain(printed.stderr.lines()).any(|line| has(line, words)))
}

/// Writes the files of a page, runs its commands, and compares their output with the page. Returns the programs that the reader
/// would leave running in other terminals.
pub fn run(sandbox: &Sandbox, page: &str) -> Vec<Running> {
    let (blocks, mut terminals) = (blocks(page), Vec::new());
    assert!(blocks.iter().any(|block| block.info == ["sh"]), "the page has no commands");
    for (at, block) in blocks.iter().enumerate() {
        match block.info.as_slice() {
            ["yaml", file] => drop(sandbox.write(file.trim_start_matches("file="), &block.text)),
            ["sh", "terminal"] => {
                let running = shell(sandbox, &format!("exec {}", block.text));
                wait_for("its first message", BLOCK_TIMEOUT, || (!running.stderr().is_empty()).then_some(()));
                terminals.push(running);
            }
            ["sh"] => {
                let printed = shell(sandbox, &block.text).wait_within(BLOCK_TIMEOUT).success();
                let promised = blocks.get(at + 1).filter(|next| next.info == ["text"]);
                assert_eq!(promised.and_then(|next| missing(&next.text, &printed)), None, "{printed}");
            }
            _ => {}
        }
    }
    terminals
}

/// Starts commands as a reader does: in the sandbox's folder, with `muster` on the path.
pub fn shell(sandbox: &Sandbox, commands: &str) -> Running {
    let (like, mut bash) = (sandbox.command::<&str>(&[]), Command::new("bash"));
    bash.env_clear().envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let folder = sandbox.program().with_file_name("");
    let path = like.get_envs().find_map(|(name, value)| value.filter(|_| name == "PATH"));
    bash.env("PATH", format!("{}:{}", folder.display(), path.unwrap_or_default().display()));
    bash.args(["-euo", "pipefail", "-c", commands]).current_dir(sandbox.work());
    Running::start(bash)
}
