//! Applies rules for lines to texts, repeats them, and takes them back.

#[path = "common/lines.rs"]
mod common;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use self::common::{CASES, check_rule, rule};

#[test]
fn a_rule_changes_only_its_line_and_is_taken_back() {
    for (text, before, after) in CASES {
        let change = rule(text).apply(before.as_bytes(), None, &[]).unwrap();
        assert_eq!(String::from_utf8_lossy(&change.content), after, "{text}");
        assert_eq!(String::from_utf8(change.history.undone(&change.content).unwrap()).unwrap(), before, "{text}");
    }
}

#[test]
fn two_matches_are_refused_and_an_edited_line_is_not_taken_back() {
    let rule = rule("{ key: a, value: 3 }");
    assert_eq!(rule.apply(b"a=1\n\na=2\n", None, &[]).err().unwrap().to_string(), "the lines 1 and 3 both match `a`");
    assert_eq!(rule.apply(b"a=1\n", None, &[]).unwrap().history.undone(b"a=4\n"), None);
}

#[test]
fn an_edited_item_keeps_its_place_before_later_ones() {
    assert_eq!(
        rule("reject 6").apply(b"x\nallow all\n", None, &[rule("allow all")]).unwrap().content,
        b"x\nreject 6\nallow all\n"
    );
}

#[test]
fn a_block_that_was_changed_by_hand_is_repaired_or_refused_but_never_doubled() {
    let rule = rule(r#""begin\nallow 1\nend""#);
    let first = rule.apply(b"", None, &[]).unwrap();
    assert_eq!(rule.apply(b"begin\nallow all\nend\n", Some(&first.history), &[]).unwrap().content, first.content);
    assert!(rule.apply(b"begin\nallow all\nallow 1\nend\n", Some(&first.history), &[]).is_err());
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
