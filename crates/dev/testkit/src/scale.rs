//! The extent of a test run, and what tests report besides "ok".

use std::fmt::Display;
use std::io::Write as _;

/// `quick` (the default for normal runs) or `full` (`cargo xtask soak`).
const SCALE: &str = "MUSTER_TEST_SCALE";

/// Selects by `$MUSTER_TEST_SCALE`: `quick` for normal runs, `full` for a soak test.
pub fn count<T>(quick: T, full: T) -> T {
    match std::env::var(SCALE).as_deref() {
        Err(_) | Ok("quick") => quick,
        Ok("full") => full,
        Ok(other) => panic!("{SCALE} is `{other}`: it must be quick or full"),
    }
}

/// Reports a result to `cargo xtask soak`, which records it with date and commit.
pub fn figure(key: &str, value: impl Display) {
    assert!(!key.is_empty() && !key.contains(char::is_whitespace), "`{key}` is not one word");
    say(&format!("figure: {key} {value}"));
}

/// Ends a test that cannot run on this machine. It fails, so that no test runner counts it as passed; `cargo xtask test`
/// recognises the message, and reports the test as not run.
#[track_caller]
pub fn skipped(reason: &str) -> ! {
    panic!("cannot run here: {reason}")
}

/// Fails a test that needs nodes, root or an installation, if `cargo xtask check` has selected it.
pub(crate) fn require_more_than_basic() {
    assert!(
        std::env::var_os("MUSTER_TEST_BASIC").is_none(),
        "this test needs more than the area `basic` has: add it to crates/dev/xtask/src/test/areas.rs"
    );
}

/// Bypasses the test harness, which hides the output of passing tests.
pub(crate) fn say(line: &str) {
    std::io::stdout().write_all(format!("{line}\n").as_bytes()).expect("stdout takes a line");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_of_this_run_is_one_of_two() {
        let full = std::env::var(SCALE).is_ok_and(|scale| scale == "full");
        assert_eq!(count(3, 50), if full { 50 } else { 3 });
    }
}
