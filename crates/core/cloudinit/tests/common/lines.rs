//! Properties of the rules for lines, which the tests and the fuzzer check.

use muster_cloudinit::{LineFile, LineRule, LineUndo, StepKind, parse_document};

/// Each rule with a text before and after it.
pub(crate) const CASES: [(&str, &str, &str); 20] = [
    ("{ key: a, value: 2, separator: ':' }", "a:1\n", "a:2\n"),
    ("{ key: a, value: 2 }", "A 1\n", "A 2\n"),
    ("{ key: a, value: 2 }", "a\n", "a=2\n"),
    ("{ key: a, absent: true }", "a\nMatch c\na 1\n", "Match c\n"),
    ("b", "a", "a\nb\n"),
    ("b", "a\r", "a\r\r\nb\n"),
    ("b", "b\r\na\r\n", "b\r\na\r\n"),
    ("b", "a\r\n", "a\r\nb\r\n"),
    (r#""a\nb""#, "b\n", "b\na\nb\n"),
    ("{ match: '^a', line: b }", "a 1\nc\n", "b\nc\n"),
    ("{ match: '^#?a ', line: a 3 }", "#a 1\na 2\n", "#a 1\na 3\n"),
    ("{ match: '^a', absent: true }", "a 1\nb\na 2", "b\n"),
    ("{ key: a, value: 2 }", "ab = 1\n  a = 1\n", "ab = 1\n  a = 2\n"),
    ("{ key: a, value: 2, separator: ' ' }", "b 1\nMatch User c\na 1\n", "b 1\na 2\nMatch User c\na 1\n"),
    ("{ key: a, value: 2, section: s }", "[s]\n\n[t]\na=1\n", "[s]\na=2\n\n[t]\na=1\n"),
    ("{ key: a, value: 2, section: s }", "a=1\n", "a=1\n[s]\na=2\n"),
    ("{ key: a, value: 2, section: s }", "\u{feff}[s]\na=1\n", "\u{feff}[s]\na=2\n"),
    ("{ line: b, before: '^exit' }", "a\nexit 0\n", "a\nb\nexit 0\n"),
    ("{ line: b, after: '^a' }", "a\na 1\nc\n", "a\na 1\nb\nc\n"),
    (r"{ match: '^a (\d)', line: 'a \1 b', groups: true }", "a 1\r\nc\n", "a 1 b\r\nc\n"),
];

pub(crate) fn rule(text: &str) -> LineRule {
    rules("/etc/ssh/sshd_config", text).remove(0)
}

/// `items` is a list in YAML, without its brackets.
pub(crate) fn rules(path: &str, items: &str) -> Vec<LineRule> {
    let document = format!("muster: {{ reload: [{{ kind: lines, name: {path}, lines: [{items}] }}] }}");
    let steps = parse_document(&document).expect("the rules are valid").steps;
    let StepKind::Lines(lines) = &steps[0].kind else { panic!("{steps:?}") };
    lines.rules.clone()
}

/// A repeated rule changes nothing, and its undo restores every byte. Returns false if the rule refuses the text.
pub(crate) fn check_rule(rule: &LineRule, text: &[u8]) -> bool {
    let rules = std::slice::from_ref(rule);
    let mut file = LineFile::new(text);
    let Ok(changes) = file.apply(rules, &[None]) else { return false };
    let shown = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let mut again = LineFile::new(&file.content());
    again.apply(rules, &[None]).expect("the rule accepts its own result");
    assert_eq!(shown(&again.content()), shown(&file.content()), "{rule:?} is repeated on {}", shown(text));

    let expected = if file.content() == text { LineUndo::ChangesNothing } else { LineUndo::ChangesFile };
    assert_eq!(changes[0].history.undo(&mut file), expected, "{rule:?} on {}", shown(text));
    assert_eq!(shown(&file.content()), shown(text), "{rule:?} is undone");
    true
}
