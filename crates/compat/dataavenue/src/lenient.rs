//! Parses JSON as Data Avenue does: keys and texts may have single quotes or none, and `;` and `=` may separate them.

use std::iter::Peekable;
use std::str::Chars;

use serde_json::{Map, Value};

const DEPTH_MAX: usize = 16;

/// Values without quotes stay texts, so that a password of digits keeps its zeros.
pub(crate) fn parse(text: &str) -> Option<Value> {
    serde_json::from_str(text).ok().or_else(|| value(&mut text.chars().peekable(), DEPTH_MAX))
}

type Letters<'a> = Peekable<Chars<'a>>;

fn skip(letters: &mut Letters<'_>, also: &str) -> Option<char> {
    while letters.next_if(|letter| letter.is_whitespace() || also.contains(*letter)).is_some() {}
    letters.peek().copied()
}

fn value(letters: &mut Letters<'_>, depth: usize) -> Option<Value> {
    let depth = depth.checked_sub(1)?;
    let (mut entries, mut items) = (Map::new(), Vec::new());
    let parsed = match skip(letters, "")? {
        '{' => {
            letters.next();
            while skip(letters, ",;")? != '}' {
                let key = text(letters, ":=")?;
                skip(letters, "").filter(|mark| ":=".contains(*mark))?;
                letters.next();
                letters.next_if_eq(&'>');
                entries.insert(key, value(letters, depth)?);
            }
            Value::Object(entries)
        }
        '[' => {
            letters.next();
            while skip(letters, ",;")? != ']' {
                items.push(value(letters, depth)?);
            }
            Value::Array(items)
        }
        // Unlike in Data Avenue, `/`, `:` and `=` may occur: URLs and keys of S3 contain them.
        _ => return text(letters, "").map(Value::String),
    };
    letters.next();
    Some(parsed)
}

fn text(letters: &mut Letters<'_>, ends: &str) -> Option<String> {
    let mut text = String::new();
    let Some(quote) = letters.next_if(|letter| "\"'".contains(*letter)) else {
        text.extend(std::iter::from_fn(|| {
            letters.next_if(|letter| !",;]}[{\n".contains(*letter) && !ends.contains(*letter))
        }));
        return Some(text.trim().to_owned()).filter(|text| !text.is_empty());
    };
    loop {
        text.push(match letters.next()? {
            letter if letter == quote => return Some(text),
            '\\' => match letters.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'u' => char::from_u32(u32::from_str_radix(&letters.take(4).collect::<String>(), 16).ok()?)?,
                other => other,
            },
            letter => letter,
        });
    }
}

/// The value of a key in any letter case, as text.
pub(crate) fn field(object: &Value, key: &str) -> Option<String> {
    match object.as_object()?.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?.1 {
        Value::String(text) => Some(text.clone()),
        Value::Null => None,
        other => Some(other.to_string()),
    }
}

pub(crate) fn flag(object: &Value, key: &str) -> Option<bool> {
    field(object, key).map(|text| text.eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_forms_of_the_documentation_are_read() {
        let body =
            "{target:'s3://h:80/b/',overwrite:true,credentials:{Type:UserPass, UserID:007, UserPass:\"a\\\"b\"}}\n";
        let credentials = json!({ "Type": "UserPass", "UserID": "007", "UserPass": "a\"b" });
        assert_eq!(
            parse(body).unwrap(),
            json!({ "target": "s3://h:80/b/", "overwrite": "true", "credentials": credentials })
        );
        assert_eq!(parse("[hello.txt, a b.txt]").unwrap(), json!(["hello.txt", "a b.txt"]));
        for wrong in ["{a", "{a:}", "{a:'b}", "[}", "{:1}", &"[".repeat(100_000)] {
            assert_eq!(parse(wrong), None, "{wrong:.9}");
        }
    }
}
