//! Holds the lines of a file with an index, so that a rule finds its lines without reading all others.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use regex::bytes::Regex;

/// The usual distance between two labels.
const LABEL_STEP: u64 = 1 << 32;

/// With its line break. Files have any encoding that contains ASCII.
pub(super) type Line = Vec<u8>;

/// Sorts like the position of its line, but stays the same when other lines are added or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Label(Vec<u64>);

/// The content of a file while rules change it.
#[derive(Debug, Default)]
pub struct LineFile {
    lines: Vec<Line>,
    /// One for each line, in ascending order.
    labels: Vec<Label>,
    /// Each line by its `folded` text.
    texts: BTreeSet<(Vec<u8>, Label)>,
    /// Each line by its `unprefixed` text. Only rules with `match` need it.
    words: OnceCell<BTreeSet<(Vec<u8>, Label)>>,
    headers: BTreeSet<Label>,
    /// The headers by their names.
    sections: BTreeSet<(Vec<u8>, Label)>,
    without_break: BTreeSet<Label>,
    /// The expressions of `before` that rules have used, each with its matches.
    limits: RefCell<BTreeMap<String, (Regex, BTreeSet<Label>)>>,
}

/// The positions of the lines that count for a rule, in ascending order.
pub(super) struct Scope(Vec<Range<usize>>);

impl LineFile {
    pub fn new(content: &[u8]) -> Self {
        let mut file = Self::default();
        file.splice(0..0, content.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect());
        file
    }

    pub fn content(&self) -> Vec<u8> {
        self.lines.concat()
    }

    pub(super) fn lines(&self) -> &[Line] {
        &self.lines
    }

    pub(super) fn line_break(&self) -> &'static [u8] {
        if self.lines.first().is_some_and(|line| line.ends_with(b"\r\n")) { b"\r\n" } else { b"\n" }
    }

    pub(super) fn label(&self, at: usize) -> &Label {
        &self.labels[at]
    }

    /// `None` if the line has been removed. A later line may get its label.
    pub(super) fn position(&self, label: &Label) -> Option<usize> {
        self.labels.binary_search(label).ok()
    }

    /// The positions of the lines that equal this text, apart from case and surrounding white space, in ascending order.
    pub(super) fn similar(&self, text: &[u8]) -> impl Iterator<Item = usize> {
        named(&self.texts, folded(text)).filter_map(|label| self.position(label))
    }

    /// The same for the lines that begin with this text, in any order.
    pub(super) fn beginning_with(&self, text: &[u8]) -> impl Iterator<Item = usize> {
        let start = folded(text);
        let later = self.texts.range((start.clone(), Label::default())..);
        later.take_while(move |(text, _)| text.starts_with(&start)).filter_map(|(_, label)| self.position(label))
    }

    /// The same, apart from all characters before the first letter or digit.
    pub(super) fn with_first_word(&self, text: &[u8]) -> impl Iterator<Item = usize> {
        let index = || self.lines.iter().map(|line| unprefixed(line)).zip(self.labels.iter().cloned()).collect();
        let start = unprefixed(text);
        let later = self.words.get_or_init(index).range((start.clone(), Label::default())..);
        later.take_while(move |(text, _)| text.starts_with(&start)).filter_map(|(_, label)| self.position(label))
    }

    /// The lines of all sections with this name, including their headers. Without a name, all lines.
    pub(super) fn section(&self, name: Option<&str>) -> Scope {
        let whole = 0..self.lines.len();
        let Some(name) = name else { return Scope(Vec::from([whole])) };
        let range = |header: &Label| {
            let next = self.headers.range(header.clone()..).nth(1);
            Some(self.position(header)?..next.and_then(|next| self.position(next)).unwrap_or(self.lines.len()))
        };
        Scope(named(&self.sections, name.into()).filter_map(range).collect())
    }

    /// The first position in the scope at which the file has these lines.
    pub(super) fn find(&self, scope: &Scope, text: &[Line]) -> Option<usize> {
        // The longest line is probably the rarest.
        let (offset, longest) = text.iter().enumerate().max_by_key(|(_, line)| line.len())?;
        let starts = scope.narrowed(self.similar(longest).filter_map(|at| at.checked_sub(offset)));
        starts.into_iter().find(|at| self.has(*at, text))
    }

    /// Whether the file has these lines at this position, with any line breaks.
    pub(super) fn has(&self, at: usize, text: &[Line]) -> bool {
        self.lines.get(at..at + text.len()).is_some_and(|found| are_equal(found, text))
    }

    /// The first line of the scope that matches the expression and that `counts` accepts.
    pub(super) fn first_match(&self, pattern: &str, scope: &Scope, counts: impl Fn(&Line) -> bool) -> Option<usize> {
        let mut limits = self.limits.borrow_mut();
        if !limits.contains_key(pattern) {
            let regex = Regex::new(pattern).ok()?;
            let matching = self.lines.iter().zip(&self.labels).filter(|(line, _)| regex.is_match(bare(line)));
            let labels = matching.map(|(_, label)| label.clone()).collect();
            limits.insert(pattern.to_owned(), (regex, labels));
        }

        let (_, labels) = limits.get(pattern)?;
        scope.0.iter().filter(|range| !range.is_empty()).find_map(|range| {
            let matches = labels.range(self.labels[range.start].clone()..).filter_map(|label| self.position(label));
            matches.take_while(|at| *at < range.end).find(|at| counts(&self.lines[*at]))
        })
    }

    /// Where a line belongs that has had this position, after this line.
    pub(super) fn former_position(&self, previous: Option<&Line>, index: usize) -> usize {
        let anchors =
            previous.into_iter().flat_map(|line| self.similar(line).filter(move |at| self.lines[*at] == *line));
        let nearest = anchors.map(|at| at + 1).min_by_key(|at| at.abs_diff(index));
        nearest.unwrap_or(self.lines.len().min(index))
    }

    /// Replaces a range of lines.
    pub(super) fn splice(&mut self, range: Range<usize>, new: Vec<Line>) {
        range.clone().for_each(|at| self.unindex(at));

        let mut labels: Vec<Label> = Vec::with_capacity(new.len());
        for _ in &new {
            let previous = labels.last().or(self.labels[..range.start].last());
            let label = Label::between(previous, self.labels.get(range.end));
            labels.push(label);
        }
        let added = range.start..range.start + new.len();
        self.labels.splice(range.clone(), labels);
        self.lines.splice(range, new);
        added.for_each(|at| self.index(at));
    }

    pub(super) fn remove(&mut self, at: usize) {
        self.unindex(at);
        self.labels.remove(at);
        self.lines.remove(at);
    }

    /// Changes a line, which keeps its label.
    pub(super) fn edit(&mut self, at: usize, change: impl FnOnce(&mut Line)) {
        self.unindex(at);
        change(&mut self.lines[at]);
        self.index(at);
    }

    pub(super) fn remove_last_break(&mut self) {
        match self.lines.last().map(|line| bare(line).len()) {
            None => {}
            Some(0) => self.remove(self.lines.len() - 1),
            Some(length) => self.edit(self.lines.len() - 1, |line| line.truncate(length)),
        }
    }

    /// A line that was the last one may have no line break.
    pub(super) fn add_missing_breaks(&mut self) {
        let end = self.line_break();
        let positions = self.without_break.iter().filter_map(|label| self.position(label));
        let inner: Vec<usize> = positions.filter(|at| at + 1 < self.lines.len()).collect();
        for at in inner {
            self.edit(at, |line| line.extend(end));
        }
    }

    fn index(&mut self, at: usize) {
        let (line, label) = (&self.lines[at], &self.labels[at]);
        self.texts.insert((folded(line), label.clone()));
        if let Some(words) = self.words.get_mut() {
            words.insert((unprefixed(line), label.clone()));
        }
        if let Some(name) = header(line) {
            self.headers.insert(label.clone());
            self.sections.insert((name.to_vec(), label.clone()));
        }
        if !line.ends_with(b"\n") {
            self.without_break.insert(label.clone());
        }
        for (regex, labels) in self.limits.get_mut().values_mut() {
            if regex.is_match(bare(line)) {
                labels.insert(label.clone());
            }
        }
    }

    fn unindex(&mut self, at: usize) {
        let (line, label) = (&self.lines[at], &self.labels[at]);
        self.texts.remove(&(folded(line), label.clone()));
        if let Some(words) = self.words.get_mut() {
            words.remove(&(unprefixed(line), label.clone()));
        }
        if let Some(name) = header(line) {
            self.headers.remove(label);
            self.sections.remove(&(name.to_vec(), label.clone()));
        }
        self.without_break.remove(label);
        for (_, labels) in self.limits.get_mut().values_mut() {
            labels.remove(label);
        }
    }
}

impl Label {
    /// No label ends with 0, so there is always one between two others.
    fn between(previous: Option<&Self>, mut next: Option<&Self>) -> Self {
        let mut parts = Vec::new();
        loop {
            let part = |label: &Self| label.0.get(parts.len()).copied();
            let low = previous.and_then(part).unwrap_or(0);
            let high = next.and_then(part).unwrap_or(u64::MAX);
            if high - low > 1 {
                parts.push(low + LABEL_STEP.min((high - low) / 2));
                return Self(parts);
            }
            parts.push(low);
            next = next.filter(|_| high == low);
        }
    }
}

impl Scope {
    pub(super) fn positions(&self) -> impl DoubleEndedIterator<Item = usize> {
        self.0.iter().cloned().flatten()
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(ExactSizeIterator::len).sum()
    }

    pub(super) fn contains(&self, at: usize) -> bool {
        self.0.get(self.0.partition_point(|range| range.end <= at)).is_some_and(|range| range.contains(&at))
    }

    pub(super) fn end_before(&mut self, at: usize) {
        self.0.retain(|range| range.start < at);
        if let Some(last) = self.0.last_mut() {
            last.end = last.end.min(at);
        }
    }

    /// Those of the candidates that are in the scope, in ascending order, or all its lines if these are fewer.
    pub(super) fn narrowed(&self, candidates: impl Iterator<Item = usize>) -> Vec<usize> {
        let mut found: Vec<usize> = candidates.take(self.len() + 1).collect();
        if found.len() > self.len() {
            return self.positions().collect();
        }
        found.retain(|at| self.contains(*at));
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// The form in which lines are indexed.
pub(super) fn folded(line: &[u8]) -> Vec<u8> {
    line.trim_ascii().to_ascii_lowercase()
}

fn unprefixed(line: &[u8]) -> Vec<u8> {
    line[line.iter().position(u8::is_ascii_alphanumeric).unwrap_or(line.len())..].to_ascii_lowercase()
}

/// Without its line break.
pub(super) fn bare(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n")).unwrap_or(line)
}

pub(super) fn header(line: &[u8]) -> Option<&[u8]> {
    let rest = muster_types::text::without_mark(line).trim_ascii_start().strip_prefix(b"[")?;
    Some(rest[..rest.iter().position(|byte| *byte == b']')?].trim_ascii())
}

pub(super) fn are_equal(one: &[Line], other: &[Line]) -> bool {
    one.iter().map(|line| bare(line)).eq(other.iter().map(|line| bare(line)))
}

fn named(index: &BTreeSet<(Vec<u8>, Label)>, name: Vec<u8>) -> impl Iterator<Item = &Label> {
    let later = index.range((name.clone(), Label::default())..);
    later.take_while(move |(other, _)| *other == name).map(|(_, label)| label)
}
