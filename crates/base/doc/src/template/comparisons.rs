//! Refuses the comparisons that Python refuses, such as `"7" > 10`. The engine would order such values by their types.
//!
//! A filter is inserted after each side of the operator. The first notes the type of its value, and the second compares the types.

use std::cell::Cell;

use minijinja::tests::{is_ge, is_gt, is_le, is_lt};
use minijinja::value::{Kwargs, Value, ValueKind};
use minijinja::{Environment, Error, State, filters};

use super::fault::error_with_hint;
use super::operands::{Addition, Token};
use super::value::number;

const LEFT: &str = ")|_left";
const ORDERED: &str = ")|_ordered";
const CONTAINER: &str = ")|_container";

/// The filters that are inserted.
pub(super) const CHECKS: [&str; 3] = ["_left", "_ordered", "_container"];

type Comparison = fn(&Value, &Value) -> bool;
pub(super) const TESTS: [(&[&str], Comparison); 4] = [
    (&["<", "lt", "lessthan"], is_lt),
    (&["<=", "le"], is_le),
    (&[">", "gt", "greaterthan"], is_gt),
    (&[">=", "ge"], is_ge),
];

type Sorter = fn(&State<'_, '_>, Value, Kwargs) -> Result<Value, Error>;
pub(super) const SORTERS: [(&str, Sorter); 3] = [("sort", filters::sort), ("min", filters::min), ("max", filters::max)];

/// Where a side of a comparison ends, apart from brackets.
const BOUNDS: [&str; 17] =
    [",", ":", "=", "!", "<", ">", "and", "elif", "else", "for", "if", "in", "not", "or", "recursive", "set", "with"];

/// How many comparisons can wait for their right sides.
const NESTED_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    /// The engine reports a value that is not defined.
    Unknown,
    Number,
    Text,
    List,
    Other,
}

thread_local! {
    /// The types of the left sides, the latest first.
    static WAITING: Cell<[Type; NESTED_MAX]> = const { Cell::new([Type::Unknown; NESTED_MAX]) };
}

impl Type {
    fn of(value: &Value) -> Self {
        match value.kind() {
            ValueKind::Undefined | ValueKind::Invalid => Self::Unknown,
            ValueKind::Bool | ValueKind::Number => Self::Number,
            ValueKind::String if number(value).is_some() => Self::Number,
            ValueKind::String => Self::Text,
            ValueKind::Seq | ValueKind::Iterable => Self::List,
            _ => Self::Other,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Number => "a number",
            Self::Text => "a text",
            Self::List => "a list",
            Self::Unknown | Self::Other => "an empty value or a mapping",
        }
    }

    fn check_order(self, other: Self) -> Result<(), Error> {
        if self == other && self != Self::Other || [self, other].contains(&Self::Unknown) {
            return Ok(());
        }
        let message = format!("{} cannot be compared with {}", self.name(), other.name());
        Err(error_with_hint(message, "convert a text with `int`, or compare versions with the test `version`"))
    }

    fn push(self) {
        let mut waiting = WAITING.get();
        waiting.rotate_right(1);
        waiting[0] = self;
        WAITING.set(waiting);
    }

    fn pop() -> Self {
        let mut waiting = WAITING.get();
        let latest = std::mem::replace(&mut waiting[0], Self::Unknown);
        waiting.rotate_left(1);
        WAITING.set(waiting);
        latest
    }
}

pub(super) fn add(environment: &mut Environment<'static>) {
    let [left, ordered, container] = CHECKS;
    environment.add_filter(left, |value: &Value| {
        Type::of(value).push();
        value.clone()
    });
    environment.add_filter(ordered, |value: &Value| Type::pop().check_order(Type::of(value)).map(|()| value.clone()));
    environment.add_filter(container, |value: &Value| match (Type::pop(), Type::of(value)) {
        (part @ (Type::Number | Type::List | Type::Other), Type::Text) => {
            Err(error_with_hint(format!("`in` cannot look for {} in a text", part.name()), "convert it with `string`"))
        }
        _ => Ok(value.clone()),
    });

    for (names, compare) in TESTS {
        for name in names {
            environment.add_test(*name, move |one: &Value, other: &Value| {
                Type::of(one).check_order(Type::of(other)).map(|()| compare(one, other))
            });
        }
    }
    for (name, sorter) in SORTERS {
        environment.add_filter(name, move |state: &State<'_, '_>, items: Value, named: Kwargs| {
            if items.kind() == ValueKind::Seq {
                let attributes = named.peek::<Option<&str>>("attribute").ok().flatten().unwrap_or_default();
                let steps = attributes.split(',').next().unwrap_or_default().split('.').filter(|step| !step.is_empty());
                let key = |item| steps.clone().try_fold(item, |value: Value, step| value.get_attr(step.trim()));
                let types: Vec<Type> = items.try_iter()?.map(|item| Type::of(&key(item).unwrap_or_default())).collect();
                types.windows(2).try_for_each(|pair| pair[0].check_order(pair[1]))?;
            }
            sorter(state, items, named)
        });
    }
}

pub(super) fn additions(all: &[Token<'_>]) -> Vec<Addition> {
    let text = |index: usize| all.get(index).map_or("", |token| token.text);
    // These signs control white space.
    let first = usize::from(all.first().is_some_and(|token| token.at == 0 && matches!(token.text, "-" | "+")));
    let end = all.len() - usize::from(all.last().is_some_and(|token| matches!(token.text, "-" | "+")));
    let of_loop = (text(first) == "for").then(|| all.iter().position(|token| token.text == "in")).flatten();

    let mut added = Vec::new();
    for index in first + 1..end {
        let (before, behind, check) = match (text(index - 1), text(index), text(index + 1)) {
            (_, "<" | ">", "=") => (index, index + 2, ORDERED),
            (_, "<" | ">", _) => (index, index + 1, ORDERED),
            ("not", "in", _) => (index - 1, index + 1, CONTAINER),
            (previous, "in", _) if Some(index) != of_loop && !matches!(previous, "." | "|") => {
                (index, index + 1, CONTAINER)
            }
            _ => continue,
        };
        let left = far_end(all, (first..before).rev(), ["(", "[", "{"], [")", "]", "}"]);
        let right = far_end(all, behind..end, [")", "]", "}"], ["(", "[", "{"]);
        // The first word of a block, such as `do`, is no part of the side.
        let is_side = |left: &usize| *left + 1 == before || !(all[*left].is_word() && all[*left + 1].is_operand_end());
        if let Some((left, right)) = left.filter(is_side).zip(right) {
            added.extend([
                Addition::at(all[left].at, "("),
                Addition::at(all[before - 1].end(), LEFT),
                Addition::at(all[behind].at, "("),
                Addition::at(all[right].end(), check),
            ]);
        }
    }
    added
}

/// The last of these tokens that belongs to the side. `None` if the side is empty, or has a test, whose `not` is no bound.
fn far_end(
    all: &[Token<'_>],
    outwards: impl Iterator<Item = usize>,
    leaving: [&str; 3],
    entering: [&str; 3],
) -> Option<usize> {
    let (mut depth, mut last) = (0_usize, None);
    for index in outwards {
        let (text, previous) = (all[index].text, index.checked_sub(1).map_or("", |index| all[index].text));
        let is_attribute = matches!(previous, "." | "|") && super::code::is_name(text);
        if depth == 0 && !is_attribute {
            if text == "is" || previous == "is" {
                return None;
            }
            if leaving.contains(&text) || BOUNDS.contains(&text) {
                break;
            }
        }
        depth = depth + usize::from(entering.contains(&text)) - usize::from(leaving.contains(&text));
        last = Some(index);
    }
    last.filter(|_| depth == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sides_are_found() {
        for (code, marked) in [
            ("- a.b + 1 > c | f(d, e) -", "- (a.b + 1# > (c | f(d, e)# -"),
            ("if not a <= b and c.if not in [d]", "if not (a# <= (b# and (c.if# not in ([d]#"),
            ("for a, b in c if a in d", "for a, b in c if (a# in (d#"),
            ("set x = f(y=a<b, z=1)", "set x = f(y=(a#<(b#, z=1)"),
            ("a is in b or a is not in b", "a is in b or a is not in b"),
            ("do a > b", "do a > b"),
            ("a > (", "a > ("),
        ] {
            let mut shown = code.to_owned();
            for added in additions(&Token::all(code)).iter().rev() {
                shown.insert(added.at, if added.text == "(" { '(' } else { '#' });
            }
            assert_eq!(shown, marked, "{code}");
        }
    }
}
