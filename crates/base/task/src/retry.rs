//! Retry rules: which failures are retried, how often, and after what pause.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Classes of failure. In rules and JSON: `any`, `exit`, `exit:75`, `signal`, `signal:9`, `memory`, `timeout`, `start`,
/// `lost`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, JsonSchema)]
#[schemars(from = "String", into = "String")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum Failure {
    /// In a rule: any class.
    Any,
    /// In a rule: any exit code except 0.
    AnyExit,
    Exit(i32),
    AnySignal,
    Signal(i32),
    Memory,
    Timeout,
    /// The program could not be started.
    Start,
    /// The worker was lost.
    Lost,
}

/// The first rule that matches a failure applies. Without a match, a lost worker causes up to three retries, and other
/// failures none.
#[derive(Debug, Clone, PartialEq, Eq, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RetryRule {
    pub on: Failure,
    /// Attempts after the first.
    pub times: u32,
    /// The pause before the first retry; doubles with each further one, with random jitter.
    #[serde(default = "pause_ms")]
    pub pause_ms: u64,
    #[serde(default = "pause_ms_max")]
    pub pause_ms_max: u64,
}

fn pause_ms() -> u64 {
    1000
}

fn pause_ms_max() -> u64 {
    5 * 60 * 1000
}

impl RetryRule {
    pub fn new(on: Failure, times: u32) -> Self {
        Self { on, times, pause_ms: pause_ms(), pause_ms_max: pause_ms_max() }
    }

    /// The pause after this many failures, without jitter. `None` if there is no further attempt.
    pub fn pause_after(&self, failures: u32) -> Option<u64> {
        let doubled = self.pause_ms.saturating_mul(1 << failures.saturating_sub(1).min(40));
        (failures <= self.times).then_some(doubled.min(self.pause_ms_max))
    }
}

impl Failure {
    /// `self` is from a rule; `failure` is what happened.
    pub fn covers(self, failure: Failure) -> bool {
        match self {
            Self::Any => true,
            Self::AnyExit => matches!(failure, Self::Exit(_)),
            Self::AnySignal => matches!(failure, Self::Signal(_)),
            _ => self == failure,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a valid retry rule; write any=3, exit=3, exit:75=5, signal:9=1, memory=1, timeout=2, start=2 or lost=10"
)]
pub struct RetryRuleError {
    text: String,
}

/// `3`, `exit:75=5`, `lost=10`.
impl FromStr for RetryRule {
    type Err = RetryRuleError;

    fn from_str(text: &str) -> Result<Self, RetryRuleError> {
        let error = || RetryRuleError { text: text.to_owned() };
        let (on, times) = text.rsplit_once('=').unwrap_or(("any", text));
        let times = times.trim().parse().map_err(|_| error())?;
        Ok(Self::new(on.trim().parse().map_err(|_| error())?, times))
    }
}

impl FromStr for Failure {
    type Err = RetryRuleError;

    fn from_str(text: &str) -> Result<Self, RetryRuleError> {
        let error = || RetryRuleError { text: text.to_owned() };
        let (class, number) = match text.split_once(':') {
            Some((class, number)) => (class, Some(number.parse::<i32>().map_err(|_| error())?)),
            None => (text, None),
        };
        Ok(match (class, number) {
            ("any", None) => Self::Any,
            ("exit", None) => Self::AnyExit,
            ("exit", Some(code)) => Self::Exit(code),
            ("signal", None) => Self::AnySignal,
            ("signal", Some(signal)) => Self::Signal(signal),
            ("memory", None) => Self::Memory,
            ("timeout", None) => Self::Timeout,
            ("start", None) => Self::Start,
            ("lost", None) => Self::Lost,
            _ => return Err(error()),
        })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("any"),
            Self::AnyExit => f.write_str("exit"),
            Self::Exit(code) => write!(f, "exit:{code}"),
            Self::AnySignal => f.write_str("signal"),
            Self::Signal(signal) => write!(f, "signal:{signal}"),
            Self::Memory => f.write_str("memory"),
            Self::Timeout => f.write_str("timeout"),
            Self::Start => f.write_str("start"),
            Self::Lost => f.write_str("lost"),
        }
    }
}

impl Serialize for Failure {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Failure {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
