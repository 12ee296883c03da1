//! Applies one rule to the lines of a file, and takes that back. Pure. Nodes store these types, so later versions must be
//! able to read them.

use muster_types::Redacted;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};

use crate::fingerprint::Fingerprint;

/// How many of its earlier texts a rule recognises.
const WRITTEN_MAX: usize = 4;

/// With its line break. Files have any encoding that contains ASCII.
type Line = Vec<u8>;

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
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Original {
    line: Line,
    index: usize,
    previous: Option<Line>,
}

pub struct LineChange {
    pub content: Vec<u8>,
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

    /// A new line is put before the lines of the `later` rules, so that an edit keeps their order.
    pub fn apply(&self, content: &[u8], known: Option<&LineHistory>, later: &[Self]) -> Result<LineChange, Ambiguous> {
        let mut lines = split(content);
        let mut found = self.matches(&lines, known);
        if !self.is_absent {
            found = self.choose(&lines, found)?;
        }
        if let Some(known) = known.filter(|_| found.is_empty()) {
            found = self.edited_block(&lines, known)?;
        }
        let removed: Vec<Line> = found.iter().map(|at| lines[*at].clone()).collect();
        let mut history = known.cloned().unwrap_or_else(|| LineHistory::new(self, &lines, &found));
        history.rule = self.clone();
        let is_known = removed.iter().all(|line| history.knows(line));

        let mut added = Vec::new();
        if self.is_absent {
            let stays = |(at, line): (usize, Line)| found.binary_search(&at).is_err().then_some(line);
            lines = lines.into_iter().enumerate().filter_map(stays).collect();
        } else {
            added = self.new_lines(&lines, removed.first());
            match found.first() {
                Some(_) if are_equal(&removed, &added) => added.clone_from(&removed),
                Some(&at) => drop(lines.splice(at..at + found.len(), added.clone())),
                None => self.insert(&mut lines, &added, later, &mut history),
            }
            history.written.retain(|text| *text != added);
            history.written.insert(0, added.clone());
            history.written.truncate(WRITTEN_MAX);
        }
        Ok(LineChange {
            content: lines.concat(),
            overwrites_edit: !is_known && removed != added,
            removed,
            added,
            history,
        })
    }

    /// The positions of the lines that count, with the header of the section.
    fn scope(&self, lines: &[Line]) -> Vec<usize> {
        let before = self.before.as_deref().and_then(|text| Regex::new(text).ok());
        let own = self.text();
        let mut is_inside = self.section.is_none();
        let mut scope = Vec::new();
        for (at, line) in lines.iter().enumerate() {
            if let Some((wanted, name)) = self.section.as_ref().zip(header(line)) {
                is_inside = name == wanted.as_bytes();
            } else if is_inside
                && before.as_ref().is_some_and(|before| before.is_match(bare(line)))
                && !own.iter().flat_map(|text| text.lines()).any(|own| own.as_bytes() == bare(line))
            {
                break;
            }
            scope.extend(is_inside.then_some(at));
        }
        scope
    }

    /// A line that the rule has written counts even if the pattern does not match it.
    fn matches(&self, lines: &[Line], known: Option<&LineHistory>) -> Vec<usize> {
        let own = self.new_lines(lines, None);
        let mut scope = self.scope(lines);
        if own.len() > 1 {
            return find(lines, &scope, &own).map_or_else(Vec::new, |at| (at..at + own.len()).collect());
        }
        let pattern = self.pattern.as_deref().and_then(|text| Regex::new(text).ok());
        let texts: Vec<&Line> = own.iter().chain(known.iter().flat_map(|known| &known.written).flatten()).collect();
        scope.retain(|at| {
            let line = bare(&lines[*at]);
            texts.iter().any(|text| bare(text) == line)
                || self.start_of_value(line).is_some()
                || pattern.as_ref().is_some_and(|pattern| pattern.is_match(line))
        });
        scope
    }

    /// The place of a text of several lines that somebody has changed between its first and its last line.
    fn edited_block(&self, lines: &[Line], known: &LineHistory) -> Result<Vec<usize>, Ambiguous> {
        let own = self.new_lines(lines, None);
        let start = self.scope(lines).into_iter().find(|at| known.distinct.contains(&lines[*at]));
        let Some(start) = start.filter(|_| own.len() > 1) else { return Ok(Vec::new()) };
        let end = start + own.len();
        if lines[start] == own[0] && lines.get(end - 1) == own.last() {
            Ok((start..end).collect())
        } else {
            Err(Ambiguous::Remainder(start + 1))
        }
    }

    /// Reduces the matches to the place of the wanted text. A comment counts only if nothing else matches.
    fn choose(&self, lines: &[Line], mut found: Vec<usize>) -> Result<Vec<usize>, Ambiguous> {
        if self.text().is_some_and(|text| text.contains('\n')) {
            return Ok(found);
        }
        let is_active = |at: &usize| !matches!(lines[*at].trim_ascii_start().first(), Some(b'#' | b';'));
        if found.iter().any(is_active) {
            found.retain(is_active);
        }
        let holds = |at: &usize| are_equal(&self.new_lines(lines, Some(&lines[*at])), &lines[*at..=*at]);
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

    fn new_lines(&self, lines: &[Line], replaced: Option<&Line>) -> Vec<Line> {
        let end = line_break(lines);
        if let (Wanted::Value { value, .. }, Some(old)) = (&self.wanted, replaced)
            && let Some(start) = self.start_of_value(bare(old))
            && self.key.as_ref().is_some_and(|key| old.trim_ascii().len() > key.len())
        {
            return vec![[&old[..start], value.expose().as_bytes(), end].concat()];
        }
        self.text().iter().flat_map(|text| text.lines()).map(|line| [line.as_bytes(), end].concat()).collect()
    }

    fn insert(&self, lines: &mut Vec<Line>, added: &[Line], later: &[Self], history: &mut LineHistory) {
        let end = line_break(lines);
        let scope = self.scope(lines);
        let plain = later.iter().filter(|rule| {
            !rule.is_absent && rule.key.is_none() && rule.pattern.is_none() && rule.section == self.section
        });
        if let Some(at) = plain.filter_map(|rule| find(lines, &scope, &rule.new_lines(lines, None))).min()
            && self.text().is_some_and(|text| !text.to_lowercase().starts_with("match "))
        {
            lines.splice(at..at, added.iter().cloned());
            return;
        }
        let last = scope.into_iter().rfind(|at| !lines[*at].trim_ascii().is_empty());
        let new_section = self.section.as_ref().filter(|_| last.is_none());
        let at = if new_section.is_some() { lines.len() } else { last.map_or(0, |last| last + 1) };
        if let Some(previous) = lines[..at].last_mut().filter(|line| !line.ends_with(b"\n")) {
            // Its own carriage return must not become a part of the line break, which an undo removes.
            previous.extend(if previous.ends_with(b"\r") { b"\r\n" } else { end });
            history.has_added_line_break = true;
        }
        history.has_added_section |= new_section.is_some();
        let header = new_section.map(|name| [b"[", name.as_bytes(), b"]", end].concat());
        lines.splice(at..at, header.into_iter().chain(added.iter().cloned()));
    }
}

impl LineHistory {
    fn new(rule: &LineRule, lines: &[Line], found: &[usize]) -> Self {
        let original =
            |&index: &usize| Original { line: lines[index].clone(), index, previous: lines[..index].last().cloned() };
        Self {
            rule: rule.clone(),
            originals: found.iter().map(original).collect(),
            written: Vec::new(),
            distinct: rule
                .new_lines(lines, None)
                .into_iter()
                .filter(|own| !own.trim_ascii().is_empty() && !lines.contains(own))
                .collect(),
            has_added_section: false,
            has_added_line_break: false,
        }
    }

    fn knows(&self, line: &Line) -> bool {
        let originals = self.originals.iter().map(|original| &original.line);
        originals.chain(self.written.iter().flatten()).any(|known| bare(known) == bare(line))
    }

    /// The content with the lines that the rule has found at first. `None` if somebody has edited its line.
    pub fn undone(&self, content: &[u8]) -> Option<Vec<u8>> {
        let mut lines = split(content);
        let found = self.rule.matches(&lines, Some(self));
        if self.rule.is_absent {
            for original in self.originals.iter().filter(|_| found.is_empty()) {
                let places = (1..=lines.len()).filter(|at| original.previous.as_ref() == Some(&lines[at - 1]));
                let at = places.min_by_key(|at| at.abs_diff(original.index)).unwrap_or(original.index.min(lines.len()));
                lines.insert(at, original.line.clone());
            }
            return Some(joined(lines));
        }

        let scope = self.rule.scope(&lines);
        let place = self.written.iter().find_map(|text| find(&lines, &scope, text).map(|at| at..at + text.len()));
        let Some(place) = place else {
            return found.iter().all(|at| self.knows(&lines[*at])).then(|| content.to_vec());
        };
        let was_last = place.end == lines.len();
        lines.splice(place, self.originals.iter().map(|original| original.line.clone()));
        if let [header] = self.rule.scope(&lines)[..]
            && self.has_added_section
        {
            lines.remove(header);
        }
        if let Some(last) = lines.last_mut().filter(|_| was_last && self.has_added_line_break) {
            last.truncate(bare(last).len());
        }
        Some(joined(lines))
    }
}

fn split(content: &[u8]) -> Vec<Line> {
    content.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect()
}

/// A line that was the last one may have no line break.
fn joined(mut lines: Vec<Line>) -> Vec<u8> {
    let end = line_break(&lines);
    for line in lines.iter_mut().rev().skip(1).filter(|line| !line.ends_with(b"\n")) {
        line.extend(end);
    }
    lines.concat()
}

fn line_break(lines: &[Line]) -> &'static [u8] {
    if lines.first().is_some_and(|line| line.ends_with(b"\r\n")) { b"\r\n" } else { b"\n" }
}

/// Without its line break.
fn bare(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n")).unwrap_or(line)
}

fn header(line: &[u8]) -> Option<&[u8]> {
    let rest = muster_types::text::without_mark(line).trim_ascii_start().strip_prefix(b"[")?;
    Some(rest[..rest.iter().position(|byte| *byte == b']')?].trim_ascii())
}

fn are_equal(one: &[Line], other: &[Line]) -> bool {
    one.iter().map(|line| bare(line)).eq(other.iter().map(|line| bare(line)))
}

fn find(lines: &[Line], scope: &[usize], text: &[Line]) -> Option<usize> {
    scope.iter().copied().find(|at| lines.get(*at..at + text.len()).is_some_and(|found| are_equal(found, text)))
}
