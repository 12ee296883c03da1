//! Applies rules for lines to texts, repeats them, and takes them back.

#[path = "common/lines.rs"]
mod common;

use muster_cloudinit::{Ambiguous, LineFile, LineHistory, LineRule, LineUndo};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use self::common::{CASES, check_rule, rule, rules};

/// The new content, and what the first rule has done.
fn apply(rules: &[LineRule], content: &str, known: Option<&LineHistory>) -> Result<(String, LineHistory), Ambiguous> {
    let mut file = LineFile::new(content.as_bytes());
    let history = file.apply(rules, &vec![known.cloned(); rules.len()])?.remove(0).history;
    Ok((String::from_utf8_lossy(&file.content()).into_owned(), history))
}

#[test]
fn a_rule_changes_only_its_line_and_is_taken_back() {
    for (text, before, after) in CASES {
        assert_eq!(apply(&[rule(text)], before, None).unwrap().0, after, "{text}");
        assert!(check_rule(&rule(text), before.as_bytes()), "{text}");
    }
}

#[test]
fn two_matches_are_refused_and_an_edited_line_is_not_taken_back() {
    let rules = [rule("{ key: a, value: 3 }")];
    assert_eq!(apply(&rules, "a=1\n\na=2\n", None).unwrap_err().to_string(), "the lines 1 and 3 both match `a`");
    assert_eq!(apply(&rules, "a=1\n", None).unwrap().1.undo(&mut LineFile::new(b"a=4\n")), LineUndo::Edited);
}

#[test]
fn an_edited_item_keeps_its_place_before_later_ones() {
    for (items, before, after) in [
        ("reject 6, allow all", "x\nallow all\n", "x\nreject 6\nallow all\n"),
        ("a, b, c, d", "d\nb\n", "a\nc\nd\nb\n"),
        (r#"a, "b\nlong""#, "long\nb\nlong\n", "long\na\nb\nlong\n"),
        ("{ key: k, value: 1 }, a, k=1", "", "a\nk=1\n"),
        ("{ line: a, section: s }, { line: b, section: s }", "b\n[s]\nb\n", "b\n[s]\na\nb\n"),
    ] {
        assert_eq!(apply(&rules("/etc/list", items), before, None).unwrap().0, after, "{items}");
    }
}

#[test]
fn a_block_that_was_changed_by_hand_is_repaired_or_refused_but_never_doubled() {
    let rules = [rule(r#""begin\nallow 1\nend""#)];
    let (first, history) = apply(&rules, "", None).unwrap();
    assert_eq!(apply(&rules, "begin\nallow all\nend\n", Some(&history)).unwrap().0, first);
    assert!(apply(&rules, "begin\nallow all\nallow 1\nend\n", Some(&history)).is_err());
}

/// If each new plain line searched the whole file for the lines of all later rules, this would take billions of comparisons.
#[test]
fn many_rules_are_applied_and_taken_back_without_reading_the_file_for_each() {
    let item = |number: usize| match number % 3 {
        0 => format!("host {number}"),
        1 => format!("{{ key: K{number}, value: 1 }}"),
        _ => format!("{{ line: open, section: s{number} }}"),
    };
    let rules = rules("/etc/list", &(0..2_400).map(item).collect::<Vec<_>>().join(", "));
    let original = (0..8_000).map(|number| format!("K{number}=0\n")).collect::<Vec<_>>().concat();
    let mut file = LineFile::new(original.as_bytes());

    let changes = file.apply(&rules, &vec![None; rules.len()]).unwrap();
    for change in changes.iter().rev() {
        assert_eq!(change.history.undo(&mut file), LineUndo::ChangesFile);
    }

    assert!(file.content() == original.as_bytes());
}

proptest! {
    #![proptest_config(Config { cases: 300, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_repeated_rule_changes_nothing_and_its_undo_restores_every_byte(
        case in 0..CASES.len(),
        text in prop::string::bytes_regex(r"((a|b|a=1|a 2|#a 1|\[s\]|\[t\]|exit|Match c|(?-u:\xe4)|)\r?\n){0,6}(a|a=1|c)?").unwrap(),
    ) {
        prop_assume!(check_rule(&rule(CASES[case].0), &text));
    }
}

#[test]
fn lines_after_one_match_keep_their_order() {
    let rules = rules("/a", "{ line: b, after: a }, { line: c, after: a }, { line: e, after: x }");
    assert_eq!(apply(&rules, "a\nd\n", None).unwrap().0, "a\nb\nc\nd\ne\n");
}

#[test]
fn a_line_with_groups_does_not_grow_and_is_never_added() {
    let with = |word: &str| {
        rules("/a", &format!(r"{{ match: '^options=(?<old>.*)', line: 'options=\g<old> {word}', groups: true }}"))
    };
    let (first, history) = apply(&with("quiet"), "options=ro\n", None).unwrap();
    assert_eq!(apply(&with("quiet"), &first, Some(&history)).unwrap().0, "options=ro quiet\n");
    assert_eq!(apply(&with("loud"), &first, Some(&history)).unwrap().0, "options=ro loud\n");
    assert_eq!(apply(&with("quiet"), "other\n", None).unwrap().0, "other\n");
}
