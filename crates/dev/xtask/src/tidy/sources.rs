//! Checks conventions for Rust files.

use super::file::File;
use crate::soaks::marked::SOAK_ONLY;

/// Longest file, in lines.
const LINES_MAX: usize = 800;

/// Forbidden in the whole project. Each is split into two strings, so that this file passes.
const NOWHERE: [(&str, &str); 3] = [
    (concat!("#[", "ignore"), "run the test, or give `soak NAME` as the reason"),
    (concat!("todo", "!("), "remove what is missing, or return an error"),
    (concat!("unimplemented", "!("), "remove what is missing, or return an error"),
];

/// Signs of a second mechanism for a job, which clippy cannot find. Only `crates/base`, `crates/dev` and tests may have them.
const ONLY_IN_BASE: [(&str, &str); 5] = [
    (r#".replace('\'', r"'\"#, "use `muster_types::shell::quote`"),
    (".pause()).await", "use `wait`, `retry` or `poll` of `Backoff`"),
    ("u32::MAX << ", "for the mask of a network, use `ipnet`"),
    ("Pid::from_raw(-", "use `kill_group` or `signal_group` of `muster_sys::session`"),
    ("Command::new(\"curl\")", "use `muster_http_api::HttpClient`"),
];

/// Forbidden in `crates/core` and in the compiler, which get time, randomness and all other external input as arguments.
const NOT_IN_CORE: [&str; 16] = [
    "tokio",
    "async fn",
    "std::fs",
    "fs_err",
    "std::env",
    "std::io::std",
    "std::process",
    "std::thread",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "Instant::now",
    "SystemTime",
    "Timestamp::now",
    "rand::rng",
];

/// Forbidden in `crates/app`, whose operations take plain requests and know no terminal.
const NOT_IN_APP: [&str; 3] = ["clap::", "indicatif::", "IsTerminal"];

pub(super) fn complaints(files: &[File]) -> Vec<String> {
    files.iter().flat_map(complaints_of).collect()
}

fn complaints_of(file: &File) -> Vec<String> {
    let mut complaints = Vec::new();
    let path = file.path.display();
    if !file.text.starts_with("//!") {
        complaints.push(format!("{path}:1: the file does not begin with a `//!` line that describes it"));
    }
    let length = file.text.lines().count();
    if length > LINES_MAX {
        complaints.push(format!("{path}: {length} lines; split it, the limit is {LINES_MAX}"));
    }
    // Searching all crates for examples would take a minute of each test run.
    let comments =
        file.text.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut openings = comments.map(str::trim).filter(|comment| comment.starts_with("```")).step_by(2);
    if openings.any(|opening| opening != "```text") {
        complaints.push(format!("{path}: examples in comments are not run; write a test, or mark the block as `text`"));
    }
    let in_core = ["crates/core", "crates/services/compile"].iter().any(|pure| file.path.starts_with(pure))
        && file.path.components().any(|part| part.as_os_str() == "src");
    let is_test = file.path.iter().any(|part| part == "tests" || part == "tests.rs");
    let is_exempt = is_test || file.path.starts_with("crates/base") || file.path.starts_with("crates/dev");
    for (number, line) in file.text.lines().enumerate() {
        let code = line.trim_start();
        if code.starts_with("//") || code.starts_with(SOAK_ONLY) {
            continue;
        }
        let place = || format!("{path}:{}", number + 1);
        let found = NOWHERE
            .iter()
            .chain(ONLY_IN_BASE.iter().filter(|_| !is_exempt))
            .filter(|(pattern, _)| code.contains(pattern));
        complaints.extend(found.map(|(pattern, instead)| format!("{}: `{pattern}`: {instead}", place())));
        let found = NOT_IN_CORE.iter().filter(|pattern| in_core && code.contains(*pattern));
        complaints.extend(
            found.map(|pattern| format!("{}: `{pattern}` is not allowed in the core, which must be pure", place())),
        );
        let found = NOT_IN_APP.iter().filter(|pattern| file.path.starts_with("crates/app") && code.contains(*pattern));
        complaints
            .extend(found.map(|pattern| format!("{}: `{pattern}` belongs in the binary or the console", place())));
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaints_about(path: &str, text: &str) -> Vec<String> {
        complaints(&[File { path: path.into(), text: text.to_owned() }])
    }

    #[test]
    fn a_good_file_passes() {
        assert!(complaints_about("crates/core/x/src/a.rs", "//! A.\n// tokio is not here\nfn a() {}\n").is_empty());
    }

    #[test]
    fn each_breach_is_reported_with_its_line() {
        let opening = complaints_about("a.rs", "fn a() {}\n");
        assert!(opening[0].starts_with("a.rs:1: the file does not begin"), "{opening:?}");
        let long = complaints_about("a.rs", &format!("//! A.\n{}", "\n".repeat(LINES_MAX)));
        assert!(long[0].starts_with("a.rs: 801 lines"), "{long:?}");
        for (pattern, _) in NOWHERE {
            let found = complaints_about("a.rs", &format!("//! A.\n    {pattern}\n"));
            assert!(found.len() == 1 && found[0].starts_with(&format!("a.rs:2: `{pattern}`")), "{found:?}");
        }
        for pattern in NOT_IN_CORE {
            let text = format!("//! A.\n{pattern}\n");
            assert!(!complaints_about("crates/core/x/src/a.rs", &text).is_empty(), "{pattern}");
            assert!(complaints_about("crates/core/x/tests/a.rs", &text).is_empty(), "{pattern}");
            assert!(complaints_about("crates/services/x/src/a.rs", &text).is_empty(), "{pattern}");
        }
    }

    #[test]
    fn a_second_mechanism_is_reported_outside_of_the_base_and_tests() {
        for (pattern, _) in ONLY_IN_BASE {
            let count = |path| complaints_about(path, &format!("//! A.\n{pattern}\n")).len();
            assert_eq!(["crates/x/src/a.rs", "crates/base/x/src/a.rs", "crates/x/tests/a.rs"].map(count), [1, 0, 0]);
        }
    }

    #[test]
    fn blocks_in_comments_are_text() {
        assert!(complaints_about("a.rs", "//! A.\n//! ```text\n//! a\n//! ```\n").is_empty());
        assert_eq!(complaints_about("a.rs", "//! A.\n/// ```\n/// a();\n/// ```\nfn a() {}\n").len(), 1);
    }
}
