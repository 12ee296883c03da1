//! Adds the filters of Jinja2 and the methods of Python that the engine lacks, or has with other arguments.

#![expect(clippy::needless_pass_by_value, reason = "the engine passes named arguments by value")]

use std::collections::BTreeSet;

use minijinja::value::{Kwargs, Rest, Value, ValueKind, from_args};
use minijinja::{Environment, Error, ErrorKind, State};

use super::value::number;
use super::{jinja, layout, numbers};

/// Widest text that is padded with zeros.
const WIDTH_MAX: usize = 4096;

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.set_unknown_method_callback(method);
    environment.add_function("dict", dict);
    environment.add_filter("int", int);
    environment.add_filter("indent", layout::indent);
    environment.add_test("sequence", |value: &Value| {
        matches!(value.kind(), ValueKind::Seq | ValueKind::Map | ValueKind::String) && number(value).is_none()
    });
    environment.add_filter("tojson", tojson);
    for name in ["escape", "e"] {
        environment.add_filter(name, escape);
    }
    environment.add_filter("center", |text: String, width: Option<usize>| layout::center(&text.into(), width));
    environment.add_filter("filesizeformat", minijinja_contrib::filters::filesizeformat);
    environment.add_filter("truncate", truncate);
    environment.add_filter("wordwrap", wordwrap);
}

fn method(state: &mut State<'_, '_>, value: &Value, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    match (value.as_str(), name) {
        (Some(text), "rsplit") => {
            let (separator, splits): (&str, Option<usize>) = from_args(arguments)?;
            if separator.is_empty() {
                return Err(Error::new(ErrorKind::InvalidOperation, "the separator is empty"));
            }
            let parts: Vec<&str> =
                text.rsplitn(splits.map_or(usize::MAX, |it| it.saturating_add(1)), separator).collect();
            Ok(parts.into_iter().rev().map(Value::from).collect())
        }
        (Some(text), "zfill") => {
            let (width,): (usize,) = from_args(arguments)?;
            let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
            Ok(format!("{sign}{}{digits}", "0".repeat(width.min(WIDTH_MAX).saturating_sub(text.chars().count())))
                .into())
        }
        _ => minijinja_contrib::pycompat::unknown_method_callback(state, value, name, arguments),
    }
}

/// Sorts the keys, and writes only ASCII.
fn tojson(value: &Value, indent: Option<Value>, named: Kwargs) -> Result<Value, Error> {
    // This refuses what is nested too deeply.
    jinja::json_text(value)?;
    let json = minijinja::filters::tojson(&sorted(&numbers::converted(value, true))?, indent, named)?;
    let ascii = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    Ok(Value::from_safe_string(json.to_string().encode_utf16().map(ascii).collect()))
}

fn sorted(value: &Value) -> Result<Value, Error> {
    match value.kind() {
        ValueKind::Seq | ValueKind::Iterable => value.try_iter()?.map(|item| sorted(&item)).collect(),
        ValueKind::Map => {
            let keys: BTreeSet<Value> = value.try_iter()?.collect();
            let pairs = keys.into_iter().map(|key| Ok((key.clone(), sorted(&value.get_item(&key)?)?)));
            pairs.collect::<Result<Vec<_>, Error>>().map(Value::from_pairs)
        }
        _ => Ok(value.clone()),
    }
}

/// The engine has other entities for quotes, and one for the slash.
fn escape(state: &mut State<'_, '_>, value: &Value) -> Result<Value, Error> {
    let escaped = minijinja::filters::escape(state, value)?;
    let Some(text) = escaped.as_str().filter(|_| !value.is_safe()) else { return Ok(escaped) };
    Ok(Value::from_safe_string(text.replace("&quot;", "&#34;").replace("&#x27;", "&#39;").replace("&#x2f;", "/")))
}

/// Also takes a list of pairs.
fn dict(first: Option<Value>, named: Kwargs) -> Result<Value, Error> {
    let pair = |item: Value| match &item.try_iter()?.take(3).collect::<Vec<_>>()[..] {
        [key, value] => Ok((key.clone(), value.clone())),
        _ => Err(Error::new(ErrorKind::InvalidOperation, "`dict` needs pairs of a key and a value")),
    };
    let first = match first {
        Some(list) if matches!(list.kind(), ValueKind::Seq | ValueKind::Iterable) => {
            Some(Value::from_pairs(list.try_iter()?.map(pair).collect::<Result<Vec<_>, _>>()?))
        }
        other => other,
    };
    minijinja::functions::dict(first, named)
}

/// An empty text counts as no value. Other texts that are no numbers need a default, since 0 would hide the mistake.
fn int(
    state: &State<'_, '_>,
    value: &Value,
    default: Option<Value>,
    base: Option<u32>,
    named: Kwargs,
) -> Result<Value, Error> {
    let value = if value.as_str().is_some_and(|text| text.trim().is_empty()) { &Value::from(()) } else { value };
    minijinja::filters::int(state, value, default, base, named)
}

fn truncate(state: &mut State<'_, '_>, text: String, given: Rest<Value>, named: Kwargs) -> Result<Value, Error> {
    let named = with_named(&named, &["length", "killwords", "end", "leeway"], &given)?;
    minijinja_contrib::filters::truncate(state, &text.into(), named)
}

fn wordwrap(text: String, given: Rest<Value>, named: Kwargs) -> Result<Value, Error> {
    let named = with_named(&named, &["width", "break_long_words", "wrapstring", "break_on_hyphens"], &given)?;
    minijinja_contrib::filters::wordwrap(&text.into(), named)
}

/// The extensions of the engine take only named arguments. `names` are those of the `given` ones, in their order.
fn with_named(named: &Kwargs, names: &[&str], given: &[Value]) -> Result<Kwargs, Error> {
    if given.len() > names.len() {
        return Err(ErrorKind::TooManyArguments.into());
    }
    let given = names.iter().zip(given).map(|(name, value)| Ok((*name, value.clone())));
    named.args().map(|name| Ok((name, named.get::<Value>(name)?))).chain(given).collect()
}
