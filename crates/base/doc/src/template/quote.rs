//! Template filters that quote and escape strings for shells, URLs, JSON, SQL and configuration files.
//!
//! A string that needs no quotes stays unchanged, as with Ansible's `quote`.

use std::borrow::Cow;
use std::fmt::Write as _;

use minijinja::value::{Kwargs, Value, ValueKind};
use minijinja::{Environment, Error};

use super::fault::error_with_hint;
use super::jinja::json_text;

/// Characters without a special meaning in any of these formats.
const PLAIN: &str = "_-./,:@%+=";

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("quote", |text: Cow<'_, str>| shell(&text));
    environment.add_filter("urlencode", url);
    environment.add_filter("to_json", |value: &Value| json_text(value));
    environment.add_filter("sql_quote", |text: Cow<'_, str>, dialect: Option<String>| sql(&text, dialect.as_deref()));
    environment.add_filter("ini_quote", |text: Cow<'_, str>| ini(&text));
    environment.add_filter("env_quote", |text: Cow<'_, str>| env(&text));
    environment.add_filter("systemd_quote", |text: Cow<'_, str>, named: Kwargs| -> Result<String, Error> {
        let command = named.get::<Option<bool>>("command")?.unwrap_or_default();
        named.assert_all_used()?;
        Ok(systemd(&text, command))
    });
    environment.add_filter("redis_quote", |text: Cow<'_, str>| redis(&text));
}

fn is_plain(text: &str, signs: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

/// A word for a shell.
fn shell(text: &str) -> String {
    if is_plain(text, PLAIN) { text.to_owned() } else { format!("'{}'", text.replace('\'', "'\"'\"'")) }
}

/// Percent-encoded. As with Jinja2, `/` stays unless `safe` says otherwise.
#[expect(clippy::needless_pass_by_value, reason = "the engine hands it to filters so")]
pub(super) fn url(value: &Value, safe: Option<String>, named: Kwargs) -> Result<String, Error> {
    let safe = safe.map_or_else(|| named.get::<Option<String>>("safe"), |safe| Ok(Some(safe)))?;
    named.assert_all_used()?;
    match (safe, value.kind()) {
        (None, ValueKind::Map | ValueKind::Seq | ValueKind::Iterable) => query(value),
        (None, ValueKind::None | ValueKind::Undefined) => minijinja::filters::urlencode(value),
        (safe, _) => Ok(percent_encoded(value, safe.as_deref().unwrap_or("/"))),
    }
}

/// Takes a mapping, or a list of pairs.
fn query(value: &Value) -> Result<String, Error> {
    let pair = |item: Value| {
        let parts: Vec<Value> = if value.kind() == ValueKind::Map {
            vec![item.clone(), value.get_item(&item)?]
        } else {
            item.try_iter()?.take(3).collect()
        };
        match &parts[..] {
            [key, value] => {
                Ok(format!("{}={}", percent_encoded(key, " "), percent_encoded(value, " ")).replace(' ', "+"))
            }
            _ => Err(error_with_hint("`urlencode` needs pairs of a key and a value", "join a list of texts first")),
        }
    };
    Ok(value.try_iter()?.map(pair).collect::<Result<Vec<_>, Error>>()?.join("&"))
}

fn percent_encoded(value: &Value, safe: &str) -> String {
    let mut out = String::new();
    for byte in value.to_string().bytes() {
        let c = char::from(byte);
        if c.is_ascii_alphanumeric() || "-._~".contains(c) || byte.is_ascii() && safe.contains(c) {
            out.push(c);
        } else {
            write!(out, "%{byte:02X}").unwrap_or_default();
        }
    }
    out
}

/// A quoted SQL string. `MySQL` and `MariaDB` interpret backslashes in it, other databases do not.
fn sql(text: &str, dialect: Option<&str>) -> Result<String, Error> {
    let text = match dialect {
        Some("mysql" | "mariadb") => text.replace('\\', "\\\\").replace('\0', "\\0"),
        Some("postgresql" | "sqlite" | "standard") => text.to_owned(),
        Some(_) => {
            return Err(error_with_hint(
                "`sql_quote` does not support this database",
                "use \"mysql\", \"postgresql\" or \"sqlite\"",
            ));
        }
        None if text.contains('\\') => {
            let hint = "name the database, as in `sql_quote(\"mysql\")`";
            return Err(error_with_hint("databases differ in how they read a backslash", hint));
        }
        None => text.to_owned(),
    };
    Ok(format!("'{}'", text.replace('\'', "''")))
}

/// A string in double quotes, with a backslash before each of the `escaped` characters.
fn double(text: &str, escaped: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        if escaped.contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out.push('"');
    out
}

/// The value of a key in an ini file, as `MySQL`, `MariaDB` and Git read it.
fn ini(text: &str) -> Result<String, Error> {
    if text.contains(['\n', '\r']) {
        return Err(error_with_hint("a value of an ini file cannot contain a line break", "write it on one line"));
    }
    Ok(if is_plain(text, PLAIN) { text.to_owned() } else { double(text, "\"\\") })
}

/// The value of a variable in a file read by systemd's `EnvironmentFile=` or by a shell.
fn env(text: &str) -> String {
    if is_plain(text, PLAIN) { text.to_owned() } else { double(text, "\"\\$`") }
}

/// A word of a setting in a systemd unit. `$` has a special meaning in commands only.
fn systemd(text: &str, command: bool) -> String {
    let text = text.replace('%', "%%");
    let text = if command { text.replace('$', "$$") } else { text };
    if is_plain(&text, &format!("{PLAIN}$")) {
        return text;
    }
    double(&text, "\"\\").replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t")
}

/// A word of a line in Redis' configuration.
fn redis(text: &str) -> String {
    if is_plain(text, PLAIN) {
        return text.to_owned();
    }
    double(text, "\"\\").replace('\n', "\\n").replace('\r', "\\r")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reader_gets_its_own_quotes() {
        let odd = "p@s's/w\"r\\d #1 $x %i";
        assert_eq!(shell(odd), "'p@s'\"'\"'s/w\"r\\d #1 $x %i'");
        assert_eq!(sql(odd, Some("mysql")).unwrap(), "'p@s''s/w\"r\\\\d #1 $x %i'");
        assert_eq!(sql(odd, Some("sqlite")).unwrap(), "'p@s''s/w\"r\\d #1 $x %i'");
        assert!(sql(odd, None).is_err() && sql("a", Some("oracle")).is_err());
        assert_eq!(ini(odd).unwrap(), "\"p@s's/w\\\"r\\\\d #1 $x %i\"");
        assert_eq!(env(odd), "\"p@s's/w\\\"r\\\\d #1 \\$x %i\"");
        assert_eq!(systemd(odd, false), "\"p@s's/w\\\"r\\\\d #1 $x %%i\"");
        assert_eq!(systemd("$x%\n", true), "\"$$x%%\\n\"");
        assert_eq!(redis("two\nwords"), "\"two\\nwords\"");
        assert!(ini("a\nb").is_err());
        for quoted in [shell(""), env(""), redis(""), systemd("", false)] {
            assert!(matches!(quoted.as_str(), "''" | "\"\""), "{quoted}");
        }
        for quote in [shell, env, redis] {
            assert_eq!(quote("aZ09-_./:@"), "aZ09-_./:@");
        }
    }
}
