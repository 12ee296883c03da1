//! Rewrites the expressions that Ansible accepts and the engine does not.

use std::collections::BTreeSet;

use minijinja::value::Value;
use minijinja::{Environment, Error, State};

use super::mutable;
use super::operands::{Addition, Token, closing, operand};

/// The prefix of Ansible's own filters and tests.
const COLLECTION: [&str; 4] = ["ansible", ".", "builtin", "."];
const BLANKS: &str = "                ";
/// Each step of a path adds a level of brackets.
const STEPS_MAX: usize = 8;

pub(super) fn add(environment: &mut Environment<'static>) {
    let nothing = Value::from_pairs(std::iter::empty::<(String, Value)>());
    environment
        .add_filter("_step", move |value: &Value| if value.is_undefined() { nothing.clone() } else { value.clone() });
    environment.add_filter("_percent", percent);
    environment.add_filter("_mutable", mutable::copy_of);
}

/// The names on which the code calls a method that changes a list or mapping.
pub(super) fn changed_names<'t>(all: &[Token<'t>]) -> Vec<&'t str> {
    let calls =
        all.windows(4).filter(|it| it[1].text == "." && mutable::METHODS.contains(&it[2].text) && it[3].text == "(");
    calls.map(|call| call[0].text).collect()
}

/// `changed` are those names of the whole template.
pub(super) fn additions(all: &[Token<'_>], changed: &BTreeSet<&str>) -> Vec<Addition> {
    let text = |index: usize| all.get(index).map_or("", |token| token.text);
    let mut added = Vec::new();
    for (index, token) in all.iter().enumerate() {
        let previous = index.checked_sub(1).map(|index| all[index]);
        let before = previous.map_or("", |token| token.text);
        if matches!(before, "|" | "is" | "not") && (0..).zip(COLLECTION).all(|(offset, it)| text(index + offset) == it)
        {
            let is_whole = all[index + 3].end() - token.at == BLANKS.len();
            added.extend(is_whole.then_some(Addition { at: token.at, text: BLANKS, replaced: BLANKS.len() }));
        } else if token.is_word()
            && !matches!(before, "." | "|" | "is")
            && !previous.is_some_and(|it| it.is_operand_end())
        {
            added.extend(optional_path(all, index));
        } else if token.text == "%"
            && previous.is_some_and(|it| it.is_text())
            && let Some((_, last)) = operand(all, index + 1)
        {
            added.extend([
                Addition { at: token.at, text: "|_percent(", replaced: 1 },
                Addition::at(all[last].end(), ")"),
            ]);
        }
        // Python's lists and mappings can change, and those of the engine cannot.
        if before == "set" && changed.contains(token.text) && text(index + 1) == "=" && index + 2 < all.len() {
            let last = all.iter().rfind(|last| !matches!(last.text, "-" | "+")).unwrap_or(token);
            added.extend([Addition::at(all[index + 2].at, "("), Addition::at(last.end(), ")|_mutable")]);
        }
    }
    added
}

/// Lets each step of a path such as `a.b[0]` be undefined, if `default` or a test of that follows.
fn optional_path(all: &[Token<'_>], first: usize) -> Vec<Addition> {
    let text = |index: usize| all.get(index).map_or("", |token| token.text);
    let mut steps = Vec::new();
    let mut next = first + 1;
    while steps.len() <= STEPS_MAX {
        let end = match text(next) {
            "." => Some(next + 1),
            "[" => closing(all, next),
            _ => None,
        };
        let Some(end) = end else { break };
        steps.push(all[next].at);
        next = end + 1;
    }

    let is_optional = matches!(
        [text(next), text(next + 1), text(next + 2)],
        ["|", "default" | "d", _] | ["is", "defined" | "undefined", _] | ["is", "not", "defined" | "undefined"]
    );
    // `vars` always exists, and messages about its entries name it.
    let steps = steps.into_iter().skip(usize::from(all[first].text == "vars")).filter(|_| is_optional);
    steps.flat_map(|at| [Addition::at(all[first].at, "("), Addition::at(at, "|_step)")]).collect()
}

fn percent(state: &mut State<'_, '_>, format: &Value, argument: &Value) -> Result<Value, Error> {
    let arguments: Vec<Value> =
        if argument.is_tuple() { argument.try_iter()?.collect() } else { vec![argument.clone()] };
    state.apply_filter("format", &[vec![format.clone()], arguments].concat())
}
