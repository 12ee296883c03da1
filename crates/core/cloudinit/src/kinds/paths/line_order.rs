//! Applies all rules for the lines of one file, and puts new lines in the order of their rules.

use std::collections::{BTreeMap, BTreeSet};

use regex::bytes::Regex;

use super::line_file::{Label, Line, LineFile, Scope, bare, folded, header};
use super::line_rule::{Ambiguous, LineChange, LineHistory, LineRule};

/// Finds the lines that the file has of the plain rules that are still to be applied.
struct LaterLines<'a> {
    rules: &'a [LineRule],
    sections: BTreeMap<Option<&'a str>, PlainRules>,
    /// The last plain rule with each `folded` line.
    last_rules: BTreeMap<Vec<u8>, usize>,
    /// For each section that was searched, the lines with their rules. Outdated entries are dropped when they are met.
    places: BTreeMap<Option<&'a str>, BTreeSet<(Label, usize)>>,
}

/// The indices of the rules without `key` and `match` that add their text to one section.
#[derive(Default)]
struct PlainRules {
    with_one_line: Vec<usize>,
    with_several_lines: Vec<usize>,
}

impl LineFile {
    /// Applies the rules in their order. `known` has what each has done before. A new line is put before the lines of later
    /// rules, so that an edit keeps their order.
    pub fn apply(&mut self, rules: &[LineRule], known: &[Option<LineHistory>]) -> Result<Vec<LineChange>, Ambiguous> {
        assert_eq!(rules.len(), known.len());
        let mut later = LaterLines::new(rules, self);
        let mut changes = Vec::new();
        let mut followers: BTreeMap<Option<&str>, BTreeSet<Line>> = BTreeMap::new();
        for (index, (rule, known)) in rules.iter().zip(known).enumerate() {
            let siblings = followers.entry(rule.after.as_deref()).or_default();
            let next = |file: &Self, scope: &Scope| match &rule.after {
                Some(pattern) => file.place_after(pattern, scope, siblings),
                None => later.first(index, file, scope),
            };
            let change = rule.apply(self, known.as_ref(), next)?;
            siblings.extend(change.added.iter().filter(|_| rule.after.is_some()).cloned());
            later.note(index, &change);
            changes.push(change);
        }

        let has_changed = changes.iter().any(|change| change.removed != change.added);
        for (number, (rule, change)) in (1..).zip(rules.iter().zip(&changes)).filter(|_| has_changed) {
            if !rule.apply(self, Some(&change.history), |_, _| None).is_ok_and(|again| again.removed == again.added) {
                return Err(Ambiguous::LaterLine(number));
            }
        }
        Ok(changes)
    }

    /// The position behind the last match, and behind the lines of earlier rules that follow it. `None` stands for the end.
    fn place_after(&self, pattern: &str, scope: &Scope, siblings: &BTreeSet<Line>) -> Option<usize> {
        let (pattern, lines) = (Regex::new(pattern).ok()?, self.lines());
        let last = scope.positions().rfind(|at| pattern.is_match(bare(&lines[*at])))?;
        (last + 1..lines.len()).find(|at| !siblings.contains(&lines[*at]))
    }
}

impl<'a> LaterLines<'a> {
    fn new(rules: &'a [LineRule], file: &LineFile) -> Self {
        let mut later = Self { rules, sections: BTreeMap::new(), last_rules: BTreeMap::new(), places: BTreeMap::new() };
        for (index, rule) in rules.iter().enumerate() {
            if rule.is_absent || rule.key.is_some() || rule.pattern.is_some() || rule.after.is_some() {
                continue;
            }
            let plain = later.sections.entry(rule.section.as_deref()).or_default();
            if let [line] = &rule.new_lines(file, None)[..] {
                plain.with_one_line.push(index);
                later.last_rules.insert(folded(line), index);
            } else {
                plain.with_several_lines.push(index);
            }
        }
        later
    }

    /// The first line in the scope of the `current` rule that belongs to a later rule for the same section.
    fn first(&mut self, current: usize, file: &LineFile, scope: &Scope) -> Option<usize> {
        let rules = self.rules;
        let section = rules[current].section.as_deref();
        let plain = self.sections.get(&section)?;
        let text = |index: usize| rules[index].new_lines(file, None);

        let places = self.places.entry(section).or_insert_with(|| {
            let whole = file.section(section);
            let mut places = BTreeSet::new();
            for &index in plain.with_one_line.iter().filter(|index| **index > current) {
                let similar = whole.narrowed(file.similar(&text(index).concat()));
                places.extend(similar.into_iter().map(|at| (file.label(at).clone(), index)));
            }
            places
        });
        let line = loop {
            let Some((label, index)) = places.first() else { break None };
            match file.position(label).filter(|at| *index > current && file.has(*at, &text(*index))) {
                Some(at) => break scope.contains(at).then_some(at),
                None => drop(places.pop_first()),
            }
        };

        let blocks = plain.with_several_lines.iter().filter(|index| **index > current);
        blocks.filter_map(|index| file.find(scope, &text(*index))).chain(line).min()
    }

    /// The places are searched again if the change has written the line of a later rule, or moved lines to another section.
    fn note(&mut self, current: usize, change: &LineChange) {
        if change.removed == change.added {
            return;
        }
        let own_header = self.rules[current].section.as_ref().map(|name| format!("[{name}]").into_bytes());
        let mut written = change.added.iter().chain(&own_header);
        let is_of_later = written.any(|line| self.last_rules.get(&folded(line)).is_some_and(|last| *last > current));
        if is_of_later || change.added.iter().chain(&change.removed).any(|line| header(line).is_some()) {
            self.places.clear();
        }
    }
}
