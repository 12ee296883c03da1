//! Applies one rule to the lines of a file, and takes that back. Pure. Nodes store these types, so later versions must be
//! able to read them.

use std::ops::Range;

use muster_types::Redacted;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};

use super::line_file::{Line, LineFile, Scope, are_equal, bare, header};
use super::line_groups::expand;
use super::line_start::first_word;
use super::removed_lines::RemovedLines;
use crate::fingerprint::Fingerprint;

/// How many of its earlier texts a rule recognises.
const WRITTEN_MAX: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineRule {
    pub(super) wanted: Wanted,
    pub(super) is_absent: bool,
    pub(super) pattern: Option<String>,
    pub(super) key: Option<String>,
    /// Only lines below `[section]` count.
    pub(super) section: Option<String>,
    /// Only lines before the first match of this expression count.
    pub(super) before: Option<String>,
    /// Of the key.
    pub(super) ignores_case: bool,
    /// A new line follows the last match of this expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) after: Option<String>,
    /// Whether its line refers to the groups of `pattern`. It is then never added.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) uses_groups: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Wanted {
    /// One line, or several that belong together.
    Line(Redacted<String>),
    /// A line that has the key keeps its own separator.
    Value {
        separator: String,
        value: Redacted<String>,
    },
    Any,
}

/// What a rule has done to its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineHistory {
    rule: LineRule,
    /// The lines that it has found at first, in their order.
    originals: Vec<Original>,
    /// Its texts, the newest first.
    written: Vec<Vec<Line>>,
    /// Those lines of a text of several that the file did not have anywhere.
    distinct: Vec<Line>,
    has_added_section: bool,
    has_added_line_break: bool,
    /// Whether the file had one of its texts already.
    #[serde(default)]
    had_text: bool,
    /// The line whose groups its newest text has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source: Option<Line>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Original {
    line: Line,
    index: usize,
    previous: Option<Line>,
}

pub struct LineChange {
    pub removed: Vec<Line>,
    pub added: Vec<Line>,
    pub history: LineHistory,
    /// Whether it overwrites a line that somebody has written since the rule was first applied.
    pub overwrites_edit: bool,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ambiguous {
    #[error("the lines {first} and {second} both match `{selector}`")]
    TwoLines { selector: String, first: usize, second: usize },
    #[error("the text at line {0} was changed by hand, and its end is unclear; delete it there")]
    Remainder(usize),
    #[error("item {0} of `lines` also matches the line of a later item")]
    LaterLine(usize),
}

/// What taking a rule back would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineUndo {
    ChangesFile,
    ChangesNothing,
    /// Somebody has edited the line, so it stays.
    Edited,
}

impl LineRule {
    /// Stays the same if a rule with `match` or `key` gets another value.
    pub fn id(&self) -> String {
        let line = if let Wanted::Line(line) = &self.wanted { Some(line.expose()) } else { None };
        let selector = self.key.as_ref().or(self.pattern.as_ref()).or(line);
        Fingerprint::new("line")
            .optional("selector", selector.map(String::as_str))
            .optional("section", self.section.as_deref())
            .optional("before", self.before.as_deref())
            .flag("absent", self.is_absent)
            .finish()
            .to_string()
    }

    /// What it writes to a file that has no such line.
    pub(super) fn text(&self) -> Option<String> {
        match &self.wanted {
            Wanted::Line(line) => Some(line.expose().clone()),
            Wanted::Value { separator, value } => Some(format!("{}{separator}{}", self.key.as_ref()?, value.expose())),
            Wanted::Any => None,
        }
    }

    /// `next` finds the line before which a new one belongs.
    pub(super) fn apply(
        &self,
        file: &mut LineFile,
        known: Option<&LineHistory>,
        next: impl FnOnce(&LineFile, &Scope) -> Option<usize>,
    ) -> Result<LineChange, Ambiguous> {
        let scope = self.scope(file);
        // Such a rule has found no line so far.
        let known = known.filter(|known| !self.uses_groups || !known.written.is_empty());
        let mut found = self.matches(file, &scope, known);
        if !self.is_absent {
            found = self.choose(file, found)?;
        }
        if let Some(known) = known.filter(|_| found.is_empty()) {
            found = self.edited_block(file, &scope, known)?;
        }
        let removed: Vec<Line> = found.iter().map(|at| file.lines()[*at].clone()).collect();
        let mut history = known.cloned().unwrap_or_else(|| LineHistory::new(self, file, &found));
        history.rule = self.clone();
        let is_known = removed.iter().all(|line| history.knows(line));

        let mut added = Vec::new();
        if self.is_absent {
            for run in found.chunk_by(|at, following| at + 1 == *following).rev() {
                file.splice(run[0]..run[0] + run.len(), Vec::new());
            }
        } else if !self.uses_groups || !found.is_empty() {
            added = match removed.first().filter(|_| self.uses_groups) {
                Some(old) => vec![self.with_groups(file, old, &mut history)],
                None => self.new_lines(file, removed.first()),
            };
            match found.first() {
                Some(_) if are_equal(&removed, &added) => added.clone_from(&removed),
                Some(&at) => file.splice(at..at + found.len(), added.clone()),
                None => {
                    let is_condition = self.text().is_none_or(|text| text.to_lowercase().starts_with("match "));
                    match next(file, &scope).filter(|_| !is_condition) {
                        Some(at) => file.splice(at..at, added.clone()),
                        None => self.append(file, &scope, &added, &mut history),
                    }
                }
            }
            history.written.retain(|text| *text != added);
            history.written.insert(0, added.clone());
            history.had_text = history.is_taken_over();
            history.written.truncate(WRITTEN_MAX);
        }
        Ok(LineChange { overwrites_edit: !is_known && removed != added, removed, added, history })
    }

    /// The text is never made from the rule's own result, so it does not grow with each run.
    fn with_groups(&self, file: &LineFile, found: &Line, history: &mut LineHistory) -> Line {
        let is_own = history.written.iter().flatten().any(|own| bare(own) == bare(found));
        let source = history.source.take().filter(|_| is_own).unwrap_or_else(|| found.clone());
        let text = self.pattern.as_deref().zip(self.text()).and_then(|(it, text)| expand(it, &text, bare(&source)));
        history.source = Some(source);
        text.map_or_else(|| found.clone(), |text| [&text, file.line_break()].concat())
    }

    /// The lines that count, with the header of the section.
    fn scope(&self, file: &LineFile) -> Scope {
        let mut scope = file.section(self.section.as_deref());
        let Some(before) = &self.before else { return scope };

        let own = self.text().unwrap_or_default();
        let ends_scope = |line: &Line| {
            (self.section.is_none() || header(line).is_none()) && own.lines().all(|own| own.as_bytes() != bare(line))
        };
        if let Some(at) = file.first_match(before, &scope, ends_scope) {
            scope.end_before(at);
        }
        scope
    }

    /// A line that the rule has written counts even if the pattern does not match it.
    fn matches(&self, file: &LineFile, scope: &Scope, known: Option<&LineHistory>) -> Vec<usize> {
        let own = self.new_lines(file, None);
        if own.len() > 1 {
            return file.find(scope, &own).map_or_else(Vec::new, |at| (at..at + own.len()).collect());
        }
        let pattern = self.pattern.as_deref().and_then(|text| Regex::new(text).ok());
        let texts: Vec<&Line> = own.iter().chain(known.iter().flat_map(|known| &known.written).flatten()).collect();
        let word = self.pattern.as_deref().and_then(first_word);
        let mut found: Vec<usize> = if pattern.is_some() && word.is_none() {
            scope.positions().collect()
        } else {
            let with_key = self.key.iter().flat_map(|key| file.beginning_with(key.as_bytes()));
            let with_word = word.iter().flat_map(|word| file.with_first_word(word.as_bytes()));
            scope.narrowed(texts.iter().flat_map(|text| file.similar(text)).chain(with_key).chain(with_word))
        };
        found.retain(|at| {
            let line = bare(&file.lines()[*at]);
            texts.iter().any(|text| bare(text) == line)
                || self.start_of_value(line).is_some()
                || pattern.as_ref().is_some_and(|pattern| pattern.is_match(line))
        });
        found
    }

    /// The place of a text of several lines that somebody has changed between its first and its last line.
    fn edited_block(&self, file: &LineFile, scope: &Scope, known: &LineHistory) -> Result<Vec<usize>, Ambiguous> {
        let (own, lines) = (self.new_lines(file, None), file.lines());
        let similar = scope.narrowed(known.distinct.iter().flat_map(|line| file.similar(line)));
        let start = similar.into_iter().find(|at| known.distinct.contains(&lines[*at]));
        let Some(start) = start.filter(|_| own.len() > 1) else { return Ok(Vec::new()) };
        let end = start + own.len();
        if lines[start] == own[0] && lines.get(end - 1) == own.last() {
            Ok((start..end).collect())
        } else {
            Err(Ambiguous::Remainder(start + 1))
        }
    }

    /// Reduces the matches to the place of the wanted text. A comment counts only if nothing else matches.
    fn choose(&self, file: &LineFile, mut found: Vec<usize>) -> Result<Vec<usize>, Ambiguous> {
        if self.text().is_some_and(|text| text.contains('\n')) {
            return Ok(found);
        }
        let lines = file.lines();
        let is_active = |at: &usize| !matches!(lines[*at].trim_ascii_start().first(), Some(b'#' | b';'));
        if found.iter().any(is_active) {
            found.retain(is_active);
        }
        let holds = |at: &usize| are_equal(&self.new_lines(file, Some(&lines[*at])), &lines[*at..=*at]);
        if let [first, second, ..] = found[..]
            && !found.iter().all(holds)
        {
            let selector = self.key.clone().or_else(|| self.pattern.clone()).unwrap_or_default();
            return Err(Ambiguous::TwoLines { selector, first: first + 1, second: second + 1 });
        }
        found.truncate(1);
        Ok(found)
    }

    /// `None` if the line does not set the key. Keys in sections may contain spaces, as those of Samba do.
    fn start_of_value(&self, line: &[u8]) -> Option<usize> {
        let key = self.key.as_ref()?.as_bytes();
        let (found, after_key) = line.trim_ascii_start().split_at_checked(key.len())?;
        if found != key && !(self.ignores_case && found.eq_ignore_ascii_case(key)) {
            return None;
        }
        let own = if let Wanted::Value { separator, .. } = &self.wanted { separator.trim().as_bytes() } else { b":" };
        let value = match after_key.trim_ascii_start() {
            [b'=', value @ ..] | [b':', b' ' | b'\t', value @ ..] => value.trim_ascii_start(),
            value if !own.is_empty() && value.starts_with(own) => value[own.len()..].trim_ascii_start(),
            [] => &[],
            value if value.len() < after_key.len() && !(self.section.is_some() && value.contains(&b'=')) => value,
            _ => return None,
        };
        Some(line.len() - value.len())
    }

    pub(super) fn new_lines(&self, file: &LineFile, replaced: Option<&Line>) -> Vec<Line> {
        let end = file.line_break();
        if let (Wanted::Value { value, .. }, Some(old)) = (&self.wanted, replaced)
            && let Some(start) = self.start_of_value(bare(old))
            && self.key.as_ref().is_some_and(|key| old.trim_ascii().len() > key.len())
        {
            return vec![[&old[..start], value.expose().as_bytes(), end].concat()];
        }
        self.text().iter().flat_map(|text| text.lines()).map(|line| [line.as_bytes(), end].concat()).collect()
    }

    /// Adds lines after the last one of the scope.
    fn append(&self, file: &mut LineFile, scope: &Scope, added: &[Line], history: &mut LineHistory) {
        let end = file.line_break();
        let last = scope.positions().rfind(|at| !file.lines()[*at].trim_ascii().is_empty());
        let new_section = self.section.as_ref().filter(|_| last.is_none());
        let at = if new_section.is_some() { file.lines().len() } else { last.map_or(0, |last| last + 1) };
        if file.lines()[..at].last().is_some_and(|line| !line.ends_with(b"\n")) {
            // Its own carriage return must not become a part of the line break, which an undo removes.
            file.edit(at - 1, |line| line.extend(if line.ends_with(b"\r") { b"\r\n" } else { end }));
            history.has_added_line_break = true;
        }
        history.has_added_section |= new_section.is_some();
        let header = new_section.map(|name| [b"[", name.as_bytes(), b"]", end].concat());
        file.splice(at..at, header.into_iter().chain(added.iter().cloned()).collect());
    }
}

impl LineHistory {
    fn new(rule: &LineRule, file: &LineFile, found: &[usize]) -> Self {
        let lines = file.lines();
        let original =
            |&index: &usize| Original { line: lines[index].clone(), index, previous: lines[..index].last().cloned() };
        let is_distinct = |own: &Line| !own.trim_ascii().is_empty() && file.similar(own).all(|at| lines[at] != *own);
        Self {
            rule: rule.clone(),
            originals: found.iter().map(original).collect(),
            written: Vec::new(),
            distinct: rule.new_lines(file, None).into_iter().filter(is_distinct).collect(),
            has_added_section: false,
            has_added_line_break: false,
            had_text: false,
            source: None,
        }
    }

    fn knows(&self, line: &Line) -> bool {
        let originals = self.originals.iter().map(|original| &original.line);
        originals.chain(self.written.iter().flatten()).any(|known| bare(known) == bare(line))
    }

    /// Whether the file had the rule's text before the rule.
    pub fn is_taken_over(&self) -> bool {
        let originals = self.original_lines();
        self.had_text || !originals.is_empty() && self.written.iter().any(|text| are_equal(text, &originals))
    }

    /// Whether the rule gives a value to whatever line has its key or matches, instead of naming one text.
    pub fn is_setting(&self) -> bool {
        self.rule.key.is_some() || self.rule.pattern.is_some()
    }

    pub fn is_in(&self, file: &LineFile) -> bool {
        self.place(file, &self.rule.scope(file)).is_some()
    }

    /// Whether this other rule wants the same text.
    pub fn is_continued_by(&self, rule: &LineRule, file: &LineFile) -> bool {
        let is_same = |text: &Vec<Line>| are_equal(text, &rule.new_lines(file, text.first()));
        !rule.is_absent && rule.section == self.rule.section && self.written.first().is_some_and(is_same)
    }

    /// Removes the rule's text, and returns the lines that the file had in its place before the rule.
    pub fn take_out(&self, file: &mut LineFile) -> Option<RemovedLines> {
        let mut removed = None;
        while let Some(place) = self.place(file, &self.rule.scope(file)) {
            removed.get_or_insert_with(|| RemovedLines::at(file, place.start, self.original_lines()));
            file.splice(place, Vec::new());
        }
        removed
    }

    fn original_lines(&self) -> Vec<Line> {
        self.originals.iter().map(|original| original.line.clone()).collect()
    }

    /// What `undo` would do.
    pub fn assess(&self, file: &LineFile) -> LineUndo {
        let scope = self.rule.scope(file);
        let found = self.rule.matches(file, &scope, Some(self));
        let changes = if self.rule.is_absent {
            found.is_empty() && !self.originals.is_empty()
        } else if let Some(place) = self.place(file, &scope) {
            self.has_added_line_break && place.end == file.lines().len() || !self.has_originals(file, place)
        } else if found.iter().all(|at| self.knows(&file.lines()[*at])) {
            false
        } else {
            return LineUndo::Edited;
        };
        if changes { LineUndo::ChangesFile } else { LineUndo::ChangesNothing }
    }

    /// Gives the file the lines that the rule has found at first.
    pub fn undo(&self, file: &mut LineFile) -> LineUndo {
        let result = self.assess(file);
        if result != LineUndo::ChangesFile {
            return result;
        }

        if self.rule.is_absent {
            for Original { line, index, previous } in &self.originals {
                let at = file.former_position(previous.as_ref(), *index);
                file.splice(at..at, vec![line.clone()]);
            }
        } else if let Some(place) = self.place(file, &self.rule.scope(file)) {
            let was_last = place.end == file.lines().len();
            file.splice(place, self.original_lines());
            let scope = self.rule.scope(file);
            if let Some(header) = scope.positions().next().filter(|_| self.has_added_section && scope.len() == 1) {
                file.remove(header);
            }
            if was_last && self.has_added_line_break {
                file.remove_last_break();
            }
        }
        file.add_missing_breaks();
        result
    }

    /// Where the file has a text of the rule.
    fn place(&self, file: &LineFile, scope: &Scope) -> Option<Range<usize>> {
        self.written.iter().find_map(|text| file.find(scope, text).map(|at| at..at + text.len()))
    }

    fn has_originals(&self, file: &LineFile, place: Range<usize>) -> bool {
        let is_original = |(at, original): (usize, &Original)| {
            let is_completed = at + 1 < file.lines().len() && !original.line.ends_with(b"\n");
            let end: &[u8] = if is_completed { file.line_break() } else { b"" };
            file.lines()[at].strip_prefix(original.line.as_slice()) == Some(end)
        };
        place.len() == self.originals.len() && place.zip(&self.originals).all(is_original)
    }
}
