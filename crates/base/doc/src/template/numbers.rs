//! Lets templates calculate with numbers that print as they were written, such as `1.30` (see `value`).
//!
//! A filter is inserted after each operand of a comparison or calculation; it converts such a number to the engine's own type.

use std::collections::BTreeSet;

use minijinja::Environment;
use minijinja::value::{Value, ValueKind};

use super::operands::{Addition, Token, operand};
use super::value::number;

/// Inserted after operands, and before filters that work on numbers.
const OPERAND: &str = "|_number";
const LIST: &str = "|_numbers";

/// Filters that work on numbers.
const NUMERIC: [&str; 8] = ["abs", "filesizeformat", "float", "int", "max", "min", "round", "sum"];

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_filter(&OPERAND[1..], |value: &Value| number(value).unwrap_or_else(|| value.clone()));
    environment.add_filter(&LIST[1..], |value: &Value| converted(value, false));
    environment.add_test("number", |value: &Value| is_number(value) || value.kind() == ValueKind::Bool);
    environment.add_test("string", |value: &Value| value.kind() == ValueKind::String && number(value).is_none());
}

pub(super) fn is_number(value: &Value) -> bool {
    value.is_number() || number(value).is_some()
}

/// A list in the engine's notation, with its numbers as they were written. `None` if the engine would print the same.
pub(super) fn printed_list(value: &Value) -> Option<String> {
    let items: Vec<Value> = match value.kind() {
        ValueKind::Seq => value.try_iter().ok()?.collect(),
        _ => return None,
    };
    let shown = |item: &Value| match number(item) {
        Some(_) => item.to_string(),
        None => Value::from(vec![item.clone()]).to_string().trim_start_matches('[').trim_end_matches(']').to_owned(),
    };
    let is_marked = items.iter().any(|item| number(item).is_some());
    is_marked.then(|| format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(", ")))
}

pub(super) fn converted(value: &Value, mappings: bool) -> Value {
    let inner = |value: Value| converted(&value, mappings);
    match value.kind() {
        ValueKind::String => number(value).unwrap_or_else(|| value.clone()),
        ValueKind::Seq => value.try_iter().map_or_else(|_| value.clone(), |items| items.map(inner).collect()),
        ValueKind::Map if mappings => {
            let keys = value.try_iter().into_iter().flatten();
            let entries = keys.map(|key| (key.clone(), inner(value.get_item(&key).unwrap_or_default())));
            Value::from_pairs(entries)
        }
        _ => value.clone(),
    }
}

/// The insertions after each value that may be such a number and is used as one, in ascending order.
pub(super) fn additions(all: &[Token<'_>]) -> Vec<Addition> {
    let mut places = BTreeSet::new();
    let mut index = 1;
    while index < all.len() {
        let length = operator(all, index);
        let left = all[index - 1];
        if length > 0 && left.is_operand_end() {
            if let Some(right) = operand(all, index + length)
                && !left.is_text()
                && !all[right.0].is_text()
            {
                let ends = [left, all[right.1]];
                let ends = ends.iter().filter(|end| !end.text.starts_with(char::is_numeric));
                places.extend(ends.map(|end| Addition::at(end.end(), OPERAND)));
            }
        } else if all[index].text == "|" && all.get(index + 1).is_some_and(|name| NUMERIC.contains(&name.text)) {
            places.insert(Addition::at(left.end(), LIST));
        }
        index += length.max(1);
    }
    places.into_iter().collect()
}

/// The number of tokens of the operator at an index; 0 if there is none.
fn operator(all: &[Token<'_>], index: usize) -> usize {
    let next = all.get(index + 1).filter(|next| next.at == all[index].end()).map_or("", |next| next.text);
    match (all[index].text, next) {
        ("=" | "!" | "<" | ">", "=") | ("/", "/") | ("*", "*") => 2,
        // At the end of the tag it is a white space control sign.
        ("+" | "-" | "*" | "/" | "%" | "<" | ">", _) if index + 1 < all.len() => 1,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operands_are_found() {
        for (code, marked) in [
            (" a.b + 1 ", " a.b# + 1 "),
            ("- a.b[0] * c(d, -e) ~ f -", "- a.b[0]# * c(d, -e)# ~ f -"),
            ("if a >= b | default(0.5) and c", "if a# >= b | default(0.5)# and c"),
            ("set x = y", "set x = y"),
            ("f(x=1) ~ \"a-b\"", "f(x=1) ~ \"a-b\""),
            ("a == \"3.10\"", "a == \"3.10\""),
            ("(a or b) // c", "(a or b)# // c#"),
            ("a | sum | int", "a# | sum# | int"),
            ("a.b-c", "a.b#-c#"),
        ] {
            let mut shown = code.to_owned();
            additions(&Token::all(code)).iter().rev().for_each(|added| shown.insert(added.at, '#'));
            assert_eq!(shown, marked, "{code}");
        }
    }
}
