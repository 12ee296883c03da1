//! Reads documentation pages whose commands are run by tests.

use std::process::Command;

use crate::{Output, Running, Sandbox};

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

/// Writes the page's blocks `yaml file=NAME`, runs its blocks `sh`, and compares their output with the `text` that follows.
pub fn follow(sandbox: &Sandbox, page: &str) {
    let like = sandbox.command::<&str>(&[]);
    let programs = sandbox.program().parent().expect("a program is in a folder").display();
    let blocks = blocks(page);
    assert!(blocks.iter().any(|block| block.info == ["sh"]), "the page has no commands");
    for (at, block) in blocks.iter().enumerate() {
        match block.info.as_slice() {
            ["yaml", file] => drop(sandbox.write(file.trim_start_matches("file="), &block.text)),
            ["sh"] => {
                let mut bash = Command::new("bash");
                bash.args(["-euo", "pipefail", "-c", &format!("PATH='{programs}':$PATH\n{}", block.text)]);
                bash.current_dir(sandbox.work())
                    .env_clear()
                    .envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))));
                let printed = Running::start(bash).wait_within(std::time::Duration::from_mins(30)).success();
                let promised = blocks.get(at + 1).filter(|next| next.info == ["text"]);
                assert_eq!(promised.and_then(|promised| missing(&promised.text, &printed)), None, "{printed}");
            }
            _ => {}
        }
    }
}
