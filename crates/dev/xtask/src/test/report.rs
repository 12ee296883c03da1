//! Reads the results of nextest, and separates tests that could not run from those that failed.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};

use crate::out::say;

/// The start of the message with which a test fails if this machine lacks something; see `muster_testkit::skipped`.
const CANNOT_RUN: &str = "cannot run here: ";
const SLOWEST_SHOWN: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Report {
    /// With their seconds.
    passed: Vec<(f64, String)>,
    failed: Vec<String>,
    /// The sum of the times of each program's passed tests.
    seconds_by_program: BTreeMap<String, f64>,
    /// With their reasons.
    not_run: Vec<String>,
}

impl Report {
    /// Adds the results of a `JUnit` file; `label` follows each name.
    pub(super) fn add(&mut self, junit: &str, label: &str) -> Result<()> {
        let document = roxmltree::Document::parse(junit).context("cannot read the results of nextest")?;
        for case in document.descendants().filter(|node| node.has_tag_name("testcase")) {
            let attribute = |name| case.attribute(name).unwrap_or_default();
            let child = |name| case.children().find(|node| node.has_tag_name(name));
            let name = format!("{} {}{label}", attribute("classname"), attribute("name"));
            let printed = child("system-err").and_then(|node| node.text()).unwrap_or_default();
            if child("failure").or(child("error")).is_some() {
                match printed.lines().find_map(|line| line.strip_prefix(CANNOT_RUN)) {
                    Some(reason) => self.add_not_run(&name, reason),
                    None => self.failed.push(name),
                }
            } else if child("skipped").is_none() {
                let seconds = attribute("time").parse()?;
                self.passed.push((seconds, name));
                *self.seconds_by_program.entry(attribute("classname").to_owned()).or_default() += seconds;
            }
        }
        Ok(())
    }

    pub(super) fn add_not_run(&mut self, name: &str, reason: &str) {
        self.not_run.push(format!("{name}: {reason}"));
    }

    pub(super) fn problems(&self) -> usize {
        self.failed.len() + self.not_run.len()
    }

    /// The percentage of each program, the largest first.
    fn shares(&self) -> Vec<(f64, &str)> {
        let total: f64 = self.seconds_by_program.values().sum();
        let programs = self.seconds_by_program.iter().filter(|(_, seconds)| **seconds > 0.0);
        let mut shares: Vec<_> =
            programs.map(|(program, seconds)| (100.0 * seconds / total, program.as_str())).collect();
        shares.sort_by(|one, other| other.0.total_cmp(&one.0));
        shares
    }

    /// Prints the summary, and fails unless the run counts as a success.
    pub(super) fn conclude(&mut self, no_skips: bool) -> Result<()> {
        self.passed.sort_by(|one, other| other.0.total_cmp(&one.0));
        for (seconds, name) in self.passed.iter().take(SLOWEST_SHOWN).filter(|(seconds, _)| *seconds >= 1.0) {
            say(&format!("slowest: {seconds:5.1} s {name}"));
        }
        for (percent, program) in self.shares().iter().take(SLOWEST_SHOWN) {
            say(&format!("share of the time: {percent:3.0} % {program}"));
        }
        for line in &self.not_run {
            say(&format!("not run: {line}"));
        }
        for name in &self.failed {
            say(&format!("failed: {name}"));
        }
        let (passed, failed, not_run) = (self.passed.len(), self.failed.len(), self.not_run.len());
        say(&format!("{passed} passed; {failed} failed; {not_run} could not run on this machine"));
        ensure!(failed == 0, "tests have failed");
        ensure!(not_run == 0 || !no_skips, "tests were skipped, which is not allowed here");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(printed: &str) -> Report {
        let failed =
            format!("<testcase classname='a' name='c'><failure/><system-err>{printed}</system-err></testcase>");
        let mut report = Report::default();
        report.add(&format!("<testsuite><testcase name='b' time='0.5'/>{failed}</testsuite>"), "").unwrap();
        report
    }

    #[test]
    fn a_test_that_could_not_run_has_neither_passed_nor_failed() {
        let mut report = report("panicked at a.rs:\ncannot run here: no QEMU\n");
        assert_eq!((report.passed.len(), report.failed.len()), (1, 0));
        assert_eq!(report.not_run, ["a c: no QEMU"]);
        assert!(report.conclude(false).is_ok());
        assert!(report.conclude(true).is_err());
    }

    #[test]
    fn times_are_added_for_each_program() {
        let cases =
            "<testcase classname='a' time='2'/><testcase classname='b' time='3'/><testcase classname='b' time='3'/>";
        let mut report = Report::default();
        report.add(&format!("<testsuite>{cases}</testsuite>"), "").unwrap();
        assert_eq!(report.shares(), [(75.0, "b"), (25.0, "a")]);
    }

    #[test]
    fn any_other_panic_fails_the_run() {
        assert!(report("error: it cannot run here: no room").conclude(false).is_err());
    }
}
