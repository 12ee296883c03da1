//! An error or warning about a document: what is wrong, where, and how to fix it.

use schemars::JsonSchema;
use serde::Serialize;

use crate::lookalike::find_invisible;
use crate::{SourceMap, Span};

/// How far a line is searched on each side of an error, since a whole file may be one line.
const SEARCHED_BYTES_MAX: usize = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Warning,
    Error,
}

/// An error or warning. Codes are stable (`M0101`); the hint says what to do and is never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    pub code: &'static str,
    pub severity: Severity,
    pub message: String,
    /// The underlined text, and the label below it.
    pub span: Option<Span>,
    pub label: String,
    /// Other relevant places, such as the first of two equal keys or the steps of a cycle.
    pub related: Vec<(Span, String)>,
    pub hint: String,
    pub situation: Option<Situation>,
}

/// A case within a code, for which the reader of another format has its own hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Situation {
    PythonTag,
    QuotedNumber,
    UnsetVariable,
}

impl Diagnostic {
    pub fn error(code: &'static str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code,
            severity: Severity::Error,
            message: message.into(),
            span: None,
            label: String::new(),
            related: Vec::new(),
            hint: hint.into(),
            situation: None,
        }
    }

    pub fn warning(code: &'static str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(code, message, hint) }
    }

    #[must_use]
    pub fn at(mut self, span: Span, label: impl Into<String>) -> Self {
        self.span = Some(span);
        self.label = label.into();
        self
    }

    #[must_use]
    pub fn related(mut self, span: Span, label: impl Into<String>) -> Self {
        self.related.push((span, label.into()));
        self
    }

    /// The message; for an error, with an invisible character of its line, which is the likely cause.
    pub fn explained(&self, sources: &SourceMap) -> String {
        let found = self.span.filter(|_| self.is_error()).and_then(|span| {
            let text = sources.get(span.source)?;
            let [from, at, to] =
                [span.start.saturating_sub(SEARCHED_BYTES_MAX), span.start, span.start + SEARCHED_BYTES_MAX]
                    .map(|offset| text.floor_char_boundary(offset));
            find_invisible(text[from..at].rsplit('\n').next()?).or_else(|| find_invisible(text[at..to].lines().next()?))
        });
        match found.map(|found| found.described()).filter(|name| !self.message.contains(name)) {
            Some(name) => format!("{}; the line contains {name}", self.message),
            None => self.message.clone(),
        }
    }

    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}
