//! Runs the blocks `transcript` of a page: single commands, each followed by what it must do.
//!
//! `docs/development/testing.md` lists the kinds of lines.

use serde_json::Value;

use crate::Output;

/// A command with what the lines after it require.
struct Step<'a> {
    line: usize,
    command: String,
    /// Any of these is right.
    exit_codes: Vec<i32>,
    /// Each with the number of its line.
    checks: Vec<(usize, Check<'a>)>,
}

enum Check<'a> {
    Has(Stream, &'a str),
    Lacks(Stream, &'a str),
    Repeats(Stream, usize, &'a str),
    StdoutIs(String),
    /// The document follows its schema.
    Json,
    /// It also has this value at a pointer.
    JsonAt(&'a str, Value),
}

#[derive(Clone, Copy)]
enum Stream {
    Stdout,
    Stderr,
    Both,
}

/// Runs the commands among these numbered lines. A failure names the file, and the line that is not satisfied.
pub(super) fn run<'a>(file: &str, lines: impl Iterator<Item = (&'a str, usize)>, shell: impl Fn(&str) -> Output) {
    let mut steps = Vec::new();
    for (text, line) in lines {
        assert!(read_line(&mut steps, text, line).is_some(), "{file}:{line}: a transcript cannot have `{text}` here");
    }

    for Step { line, command, exit_codes, checks } in steps {
        // The command line also selects the schema of its document.
        let output = Output { command: command.clone(), ..shell(&command) };
        assert!(exit_codes.contains(&output.code), "{file}:{line}: expected an exit code of {exit_codes:?}: {output}");
        for (line, check) in checks {
            if let Err(complaint) = check.judge(&output) {
                panic!("{file}:{line}: {complaint}: {output}");
            }
        }
    }
}

/// Returns `None` if the line has no meaning.
fn read_line<'a>(steps: &mut Vec<Step<'a>>, text: &'a str, line: usize) -> Option<()> {
    if let Some(command) = text.strip_prefix("$ ") {
        steps.push(Step { line, command: command.to_owned(), exit_codes: vec![0], checks: Vec::new() });
    } else if let Some(more) = text.strip_prefix("> ") {
        steps.last_mut()?.command.extend(["\n", more]);
    } else if let Some(codes) = text.strip_prefix("exit ") {
        steps.last_mut()?.exit_codes = codes.split(" or ").map(|code| code.parse().ok()).collect::<Option<_>>()?;
    } else if !text.is_empty() && !text.starts_with("# ") {
        steps.last_mut()?.checks.push((line, Check::read(text)?));
    }
    Some(())
}

impl<'a> Check<'a> {
    fn read(line: &'a str) -> Option<Self> {
        if line == "json" {
            return Some(Self::Json);
        }
        // Every output has the empty text.
        let (kind, text) = line.split_once(": ").filter(|(_, text)| !text.is_empty())?;
        let check = match kind.split(' ').collect::<Vec<_>>()[..] {
            ["stdout", "is"] => Self::StdoutIs(serde_json::from_str(text).ok()?),
            ["json", pointer] if pointer.starts_with('/') => Self::JsonAt(pointer, serde_json::from_str(text).ok()?),
            ["not", stream] => Self::Lacks(Stream::read(stream)?, text),
            [stream, "once"] => Self::Repeats(Stream::read(stream)?, 1, text),
            [stream, count, "times"] => Self::Repeats(Stream::read(stream)?, count.parse().ok()?, text),
            [stream] => Self::Has(Stream::read(stream)?, text),
            _ => return None,
        };
        Some(check)
    }

    fn judge(&self, output: &Output) -> Result<(), String> {
        let require = |holds: bool, complaint: String| if holds { Ok(()) } else { Err(complaint) };
        match self {
            Self::Has(stream, text) => require(stream.count(output, text) > 0, format!("`{text}` is missing")),
            Self::Lacks(stream, text) => require(stream.count(output, text) == 0, format!("`{text}` is not absent")),
            Self::Repeats(stream, count, text) => {
                let found = stream.count(output, text);
                require(found == *count, format!("the count of `{text}` is {found}, not {count}"))
            }
            Self::StdoutIs(text) => require(output.stdout == *text, format!("stdout is {:?}", output.stdout)),
            Self::Json => output.checked_document(&output.stdout, false).map(drop),
            Self::JsonAt(pointer, value) => {
                let document = output.checked_document(&output.stdout, false)?;
                let found = select(&document, pointer).ok_or_else(|| format!("the document lacks {pointer}"))?;
                require(found == *value, format!("{pointer} is {found}"))
            }
        }
    }
}

impl Stream {
    fn read(word: &str) -> Option<Self> {
        match word {
            "stdout" => Some(Self::Stdout),
            "stderr" => Some(Self::Stderr),
            "output" => Some(Self::Both),
            _ => None,
        }
    }

    fn count(self, output: &Output, text: &str) -> usize {
        match self {
            Self::Stdout => output.stdout.matches(text).count(),
            Self::Stderr => output.stderr.matches(text).count(),
            Self::Both => Self::Stdout.count(output, text) + Self::Stderr.count(output, text),
        }
    }
}

/// The value at a JSON pointer (RFC 6901). A `*` gives a list with one entry for each item, which is null if the item lacks the rest.
fn select(document: &Value, pointer: &str) -> Option<Value> {
    let Some((list, rest)) = pointer.split_once("/*") else { return document.pointer(pointer).cloned() };
    let items = document.pointer(list)?.as_array()?;
    Some(items.iter().map(|item| select(item, rest).unwrap_or_default()).collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    /// The first line of the failure, if every command prints `stdout` and a warning, and ends with 3.
    fn failure(stdout: &str, transcript: &str) -> Option<String> {
        let shell = |_: &str| Output {
            command: String::new(),
            code: 3,
            stdout: stdout.to_owned(),
            stderr: "warning: a\n".to_owned(),
            elapsed: Duration::ZERO,
        };
        let panic = std::panic::catch_unwind(|| run("a.md", transcript.lines().zip(1..), shell)).err()?;
        Some(panic.downcast_ref::<String>().unwrap().lines().next().unwrap().to_owned())
    }

    #[test]
    fn each_kind_of_line_can_pass_and_fail() {
        for (right, wrong, complaint) in [
            ("stdout: a b", "stdout: warning", "`warning` is missing"),
            ("stderr: warning: a", "stderr: a b", "`a b` is missing"),
            ("output: a b\noutput: warning", "output: a  b", "`a  b` is missing"),
            ("not stdout: warning", "not output: warning", "`warning` is not absent"),
            ("stdout 2 times: b", "stdout once: b", "the count of `b` is 2, not 1"),
            (r#"stdout is: "a b b\n""#, r#"stdout is: "a b b""#, r#"stdout is "a b b\n""#),
            ("# a comment", "json", "not JSON"),
            ("", "stdrr: warning", "a transcript cannot have"),
            ("", "stdout: ", "a transcript cannot have"),
        ] {
            assert_eq!(failure("a b b\n", &format!("$ first\n> more\nexit 1 or 3\n{right}")), None);
            let found = failure("a b b\n", &format!("$ first\nexit 3\n{wrong}")).unwrap();
            assert!(found.starts_with(&format!("a.md:3: {complaint}")), "{found}");
        }
    }

    #[test]
    fn a_command_must_succeed_unless_it_has_an_exit_code_of_its_own() {
        let found = failure("", "$ first\nexit 3\n$ second").unwrap();
        assert!(found.starts_with("a.md:3: expected an exit code of [0]: `second` ended with 3"), "{found}");
        assert!(failure("", "exit 3\n$ first").unwrap().starts_with("a.md:1: a transcript cannot have"));
    }

    #[test]
    fn a_document_must_follow_its_schema_and_have_the_value() {
        let check = |document, line| failure(document, &format!("$ muster ca ls --json\nexit 3\n{line}"));
        let document = r#"{"version": 1, "authorities": []}"#;
        assert_eq!(check(document, "json /version: 1"), None);
        assert!(check(document, "json /version: 2").unwrap().starts_with("a.md:3: /version is 1"));
        assert!(check(document, "json /other: null").unwrap().starts_with("a.md:3: the document lacks /other"));
        assert!(check(r#"{"version": 1}"#, "json /version: 1").is_some());
    }

    #[test]
    fn a_star_selects_from_each_item() {
        let document = json!({ "nodes": [{ "name": "a" }, {}] });
        assert_eq!(select(&document, "/nodes/*/name"), Some(json!(["a", null])));
        assert_eq!(select(&document, "/node/*/name"), None);
    }
}
