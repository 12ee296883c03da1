//! Defines the results of a test and of its scenarios.

use muster_app::document::{Document, Version};
use muster_app::exit::ExitStatus;
use muster_cluster::hosts::examination::ExaminedHost;
use schemars::JsonSchema;
use serde::Serialize;

use super::Scenario;
use super::finding::Finding;

/// The result of the test of a recipe.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RecipeTestResult {
    pub version: Version,
    pub recipe: String,
    pub cluster: String,
    pub passed: bool,
    /// Up to the first one that failed; a failure of `edit` or `remove` does not end the test.
    pub scenarios: Vec<ScenarioResult>,
    /// The entries of `ignore` that these scenarios did not need; others may need them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmatched_ignore: Vec<String>,
    /// What was found on the spare hosts before the test.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<ExaminedHost>,
    #[serde(skip)]
    pub status: ExitStatus,
}

impl Document for RecipeTestResult {}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ScenarioResult {
    pub scenario: Scenario,
    pub duration_ms: u64,
    /// The command that failed, and the end of its output; or all findings as text.
    pub failure: Option<String>,
    /// Empty if the scenario has passed.
    pub findings: Vec<Finding>,
}

impl ScenarioResult {
    pub(super) fn new(scenario: Scenario, duration_ms: u64, findings: Vec<Finding>) -> Self {
        let mut result = Self { scenario, duration_ms, failure: None, findings: Vec::new() };
        result.add(findings);
        result
    }

    pub(super) fn add(&mut self, findings: Vec<Finding>) {
        self.findings.extend(findings);
        let lines: Vec<String> = self.findings.iter().map(ToString::to_string).collect();
        self.failure = (!lines.is_empty()).then(|| lines.join("\n"));
    }
}
