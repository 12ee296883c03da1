//! Finds assertions in the shell scripts of tests that cannot fail.
//!
//! `set -e` ignores a negated command, and every command before an `&&`. They count only at the end of a script.

use anyhow::{Result, anyhow};
use syn::buffer::{Cursor, TokenBuffer};

use super::file::File;
use super::shell_syntax::{List, Script, is_yaml_key};

/// Commands that tests run for their exit code. After `&&`, any other one may be meant as a conditional action.
const CHECKS: [&str; 6] = ["test", "[", "grep", "cmp", "diff", "mountpoint"];

/// The list before one of these words is a condition, gives a block its exit code, or ends an item of YAML.
const USES_EXIT_CODE: [&str; 11] = ["then", "do", "else", "elif", ";;", "esac", "{", "{{", "}", "}}", "-"];

pub(super) fn complaints(files: &[File]) -> Result<Vec<String>> {
    let advice = "end it with `|| exit 1`, or write one check in each command";
    let mut complaints = Vec::new();
    for file in files {
        for list in test_scripts(file)?.iter().flat_map(|script| ineffective(script)) {
            complaints.push(format!("{}: `set -e` ignores a failure in `{list}`; {advice}", file.path.display()));
        }
    }
    Ok(complaints)
}

fn test_scripts(file: &File) -> Result<Vec<String>> {
    let is_test =
        file.path.iter().any(|part| part == "tests" || part == "tests.rs" || part == "testkit" || part == "xtask-long");
    let scripts = match file.path.extension().and_then(|extension| extension.to_str()) {
        Some("sh") if is_test => vec![file.text.clone()],
        Some("rs") if is_test && (file.text.contains("! ") || file.text.contains("&&")) => {
            let tokens = file.text.parse().map_err(|error| anyhow!("cannot parse {}: {error}", file.path.display()))?;
            string_literals(TokenBuffer::new2(tokens).begin())
        }
        Some("md") => shell_blocks(&file.text),
        Some("yaml") => file.text.split("\ntest:\n").skip(1).map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    Ok(scripts)
}

/// Reads tokens instead of the syntax tree, which lacks the arguments of macros.
fn string_literals(mut cursor: Cursor<'_>) -> Vec<String> {
    let mut strings = Vec::new();
    while let Some((_, next)) = cursor.token_tree() {
        if let Some((inside, ..)) = cursor.any_group() {
            strings.extend(string_literals(inside));
        } else if let Some((literal, _)) = cursor.literal()
            && let syn::Lit::Str(string) = syn::Lit::new(literal)
        {
            strings.push(string.value());
        }
        cursor = next;
    }
    strings
}

/// The visible and hidden commands of a guide.
fn shell_blocks(page: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    for (start, end) in
        [("\n```sh\n", "\n```"), ("\n```sh until\n", "\n```"), ("\n<!-- sh\n", "\n-->"), ("\n<!-- sh until\n", "\n-->")]
    {
        blocks.extend(page.split(start).skip(1).filter_map(|rest| Some(rest.split_once(end)?.0.to_owned())));
    }
    blocks
}

fn ineffective(text: &str) -> Vec<String> {
    let script = Script::parse(text);
    let mut found = Vec::new();
    for (at, list) in script.lists.iter().enumerate() {
        if is_exempt_from_errexit(list) && discards_exit_code(&script.lists[at + 1..]) {
            found.push(list.join(" "));
        }
    }
    found.extend(script.nested.into_iter().flat_map(ineffective));
    found
}

fn is_exempt_from_errexit(list: &[&str]) -> bool {
    // What follows `||` handles the failures before it.
    let unhandled = list.rsplit(|word| *word == "||").next().unwrap_or_default();
    let pipelines: Vec<&[&str]> = unhandled.split(|word| *word == "&&").collect();
    let last_command = unhandled.rsplit(|word| ["&&", "|"].contains(word)).next().unwrap_or_default();

    let is_negated = pipelines.iter().any(|pipeline| matches!(pipeline, ["!", _, ..]));
    let ends_with_check = last_command.first().is_some_and(|program| CHECKS.contains(program));
    is_negated || (pipelines.len() > 1 && ends_with_check)
}

fn discards_exit_code(following: &[List<'_>]) -> bool {
    let Some(next) = following.iter().find(|list| **list != ["fi"]) else { return false };
    !(USES_EXIT_CODE.contains(&next[0]) || is_yaml_key(next[0]) || next.iter().any(|word| word.contains("$?")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assertions_whose_failure_is_ignored_are_reported() {
        for script in [
            "! a; b",
            "! a | grep 'x || y' # it's gone\nb",
            "a && ! b\nc",
            "! a &&\n  b\nc",
            "test -e a && b | grep c; d",
            "for a in b c; do ! d; done",
            "if a; then ! b; fi; c",
            "f() { ! a; b; }",
            "on n-1 'a; ! b; c'",
            "a=\"$(! b \"ä\"; c)\"",
        ] {
            assert_eq!(ineffective(script).len(), 1, "{script}");
        }
    }

    #[test]
    fn conditions_and_assertions_that_count_are_accepted() {
        for script in [
            "a; ! b\n# the end\n",
            "! a && ! b",
            "! a \\\n || exit 1; b",
            "! a; echo $?",
            "if ! a && test b; then c; fi; d",
            "while a; ! b; do c; done; d",
            "f() { ! a; }; f; b",
            "(! a); b",
            "test ! -e a; find . ! -type d; b",
            "test -e a && break; b",
            "on n-1 '! a'; b",
            "an open ' quote ( \\",
        ] {
            assert!(ineffective(script).is_empty(), "{script}");
        }
    }

    #[test]
    fn scripts_are_found_in_each_kind_of_file() {
        for (path, template) in [
            ("tests/a.sh", "SCRIPT\n"),
            ("tests/a.rs", "fn a() { assert!(sh(\"SCRIPT\")); b(); }"),
            ("a.md", "# A\n```sh\nSCRIPT\n```\nText.\n"),
            ("a.md", "# A\n<!-- sh until\nSCRIPT\n-->\nText.\n"),
            ("recipe.yaml", "name: a\ntest:\n  verify: { on: n-1, command: \"SCRIPT\" }\n  ignore: []\n"),
            ("recipe.yaml", "name: a\ntest:\n  verify:\n    command: |\n      SCRIPT\n    on: n-1\n"),
        ] {
            let count = |script| {
                complaints(&[File { path: path.into(), text: template.replace("SCRIPT", script) }]).unwrap().len()
            };
            assert_eq!(["! a; b", "b; ! a"].map(count), [1, 0], "{template}");
        }
    }
}
