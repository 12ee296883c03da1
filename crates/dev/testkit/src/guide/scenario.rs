//! Runs the sections of a file `NAME.scenarios.md` as tests, with the interpreter of guides.

use std::path::Path;

use crate::guide::{self, Block};
use crate::{Sandbox, require_nodes};

/// Defines a test for each section of a file that lies beside the calling one. `tidy` checks that none is left out.
#[macro_export]
macro_rules! scenarios {
    ($file:literal: $($name:ident),+ $(,)?) => {
        $(#[test]
        fn $name() {
            let path = std::path::Path::new(file!()).with_file_name($file);
            $crate::guide::scenario::run($crate::program!(), &path, stringify!($name));
        })+
    };
}

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");

/// Runs one section in a new sandbox. `path` is relative to the project. The file is read now, so that an edit needs no build.
pub fn run(program: &str, path: &Path, name: &str) {
    let page = fs_err::read_to_string(Path::new(PROJECT).join(path)).expect("the file of the scenarios exists");
    run_section(Sandbox::new(program), &path.to_string_lossy(), &page, name);
}

fn run_section(mut sandbox: Sandbox, file: &str, page: &str, name: &str) {
    let mut blocks = guide::blocks(page);
    blocks.retain(|block| block.section.is_empty() || test_name(block.section) == name);

    let has_commands = |block: &Block<'_>| matches!(block.info[..], ["transcript" | "sh"] | ["sh", "until"]);
    let is_runnable = blocks.iter().any(|block| !block.section.is_empty() && has_commands(block));
    assert!(is_runnable, "{file}: there is no section `{name}` with commands");

    for block in &blocks {
        let place = format!("{file}:{}", block.line);
        match block.info[..] {
            ["needs"] => sandbox = provide(sandbox, &place, &block.text),
            ["transcript" | "sh" | "expect"] | ["sh", "functions" | "until"] | ["expect", "unordered"] => {}
            [_, target] if target.starts_with("file=") || target.starts_with("append=") => {}
            // A guide may only show a block. Here it would look like a check, and be none.
            _ => panic!("{place}: a scenario cannot have a block `{}`", block.info.join(" ")),
        }
    }

    guide::run_blocks(&sandbox.with_variable("PROJECT", PROJECT.to_owned()), file, &blocks);
}

fn provide(mut sandbox: Sandbox, place: &str, needs: &str) -> Sandbox {
    for need in needs.split(',').map(str::trim) {
        match need {
            "nodes" => require_nodes(),
            "images" => sandbox = sandbox.with_images(),
            _ => panic!("{place}: a scenario can need `nodes` and `images`, but not `{need}`"),
        }
    }
    sandbox
}

/// The words of a heading in small letters, joined by `_`.
fn test_name(heading: &str) -> String {
    let words = heading.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"# Title
```sh functions
show() { cat "$1"; }
```
```text file=note
shared
```
## The first one's `note`
```transcript
$ show note
stdout is: "shared\n"
```
## Wrong words
```transcript
$ show note
not stdout: shared
```
## Failing script
```sh
show missing
```
## Only shown
```sh
true
```
```console
$ false
```
## Empty
"#;

    fn failure(name: &str) -> Option<String> {
        let panic = std::panic::catch_unwind(|| run_section(Sandbox::new("/bin/sh"), "a.md", PAGE, name)).err()?;
        panic.downcast_ref::<String>().cloned().or(Some(String::new()))
    }

    #[test]
    fn a_section_runs_after_the_shared_blocks_and_without_the_other_sections() {
        assert_eq!(failure("the_first_one_s_note"), None);
    }

    #[test]
    fn a_failure_names_the_file_and_the_line() {
        for (name, start) in [
            ("wrong_words", "a.md:16: `shared` is not absent"),
            ("failing_script", "a.md:19: "),
            ("only_shown", "a.md:26: a scenario cannot have a block `console`"),
            ("empty", "a.md: there is no section `empty`"),
        ] {
            let found = failure(name).unwrap();
            assert!(found.starts_with(start), "{found}");
        }
    }
}
