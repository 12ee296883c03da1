//! Reads tasks from JSON, whose fields may have the names and values of the options of `muster task submit`.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use muster_task::{DataFile, Items, Limit, RerunRequest, Resources, RetryRule, TaskSpec};
use muster_types::{ByteSize, Timestamp};
use serde::Serialize;
use serde::de::Error as _;
use serde_json::{Error, Map, Value, json};

/// Reads the tasks of one request or file.
#[derive(Debug, Default)]
pub struct TaskReader {
    /// Whether a task had a time that counts from now, so that the same text gives another task later.
    pub(super) has_relative_time: bool,
}

impl TaskReader {
    pub fn one(&mut self, text: &[u8]) -> Result<TaskSpec, Error> {
        serde_json::from_slice(text).or_else(|_| self.expand(serde_json::from_slice(text)?))
    }

    pub(super) fn list(&mut self, text: &[u8]) -> Result<Vec<TaskSpec>, Error> {
        serde_json::from_slice(text)
            .or_else(|_| serde_json::from_slice::<Vec<_>>(text)?.into_iter().map(|task| self.expand(task)).collect())
    }

    /// A rerun has the options `cpus`, `memory` and `timeout`, as on the command line.
    pub(super) fn rerun(&mut self, written: Map<String, Value>) -> Result<RerunRequest, Error> {
        let mut request = Map::new();
        for (name, value) in written {
            match self.field(&name, value).map_err(|error| Error::custom(format!("`{name}`: {error}")))? {
                ("needs", Value::Object(needs)) => request.extend(needs),
                (field, value) => drop(request.insert(field.to_owned(), value)),
            }
        }
        serde_json::from_value(request.into())
    }

    pub fn expand(&mut self, written: Map<String, Value>) -> Result<TaskSpec, Error> {
        let mut task = Map::new();
        for (name, value) in written {
            let (field, value) =
                self.field(&name, value).map_err(|error| Error::custom(format!("`{name}`: {error}")))?;
            match (task.get_mut(field), value) {
                (None, value) => drop(task.insert(field.to_owned(), value)),
                (Some(Value::Object(needs)), Value::Object(more))
                    if more.keys().all(|key| !needs.contains_key(key)) =>
                {
                    needs.extend(more);
                }
                _ => return Err(Error::custom(format!("`{name}` sets `{field}` a second time"))),
            }
        }
        serde_json::from_value(task.into())
    }

    /// The field of `TaskSpec` for an option, with its value. Other fields stay as they are.
    fn field<'a>(&mut self, name: &'a str, value: Value) -> Result<(&'a str, Value), Error> {
        Ok(match name {
            "cpus" => {
                let milli = text(&value).parse().ok().and_then(Resources::milli);
                (
                    "needs",
                    json!({ "cpu_milli": milli.ok_or_else(|| Error::custom("write a number such as 2 or 0.5"))? }),
                )
            }
            "memory" => {
                ("needs", json!({ "memory_bytes": text(&value).parse::<ByteSize>().map_err(Error::custom)?.0 }))
            }
            "gpus" => ("needs", json!({ "gpus": value })),
            "need" => {
                ("needs", json!({ "custom": pairs(value, |number| number.parse::<u64>().ok().map(Value::from))? }))
            }
            "label" | "labels" => ("labels", pairs(value, |text| Some(text.into()))?),
            "env" => (name, pairs(value, |text| Some(text.into()))?),
            "cwd" => ("directory", value),
            "image" => ("container", json!({ "image": value })),
            "array" => ("items", parsed(value, Items::from_str)?),
            "limit" => (name, parsed(value, Limit::from_str)?),
            "input" | "inputs" => ("inputs", each(value, DataFile::input)?),
            "output" | "outputs" => ("outputs", each(value, DataFile::output)?),
            "retry" => (name, each(value, RetryRule::from_str)?),
            "after" => (name, each(value, String::from_str)?),
            "timeout" => ("timeout_ms", milliseconds(&value)?),
            "keep" => ("keep_ms", milliseconds(&value)?),
            "delay" => ("not_before", self.later(&value)?),
            "deadline" if !value.is_null() && text(&value).parse::<Timestamp>().is_err() => (name, self.later(&value)?),
            _ => (name, value),
        })
    }

    fn later(&mut self, value: &Value) -> Result<Value, Error> {
        self.has_relative_time = true;
        serde_json::to_value(Timestamp::now().checked_add(duration(value)?).map_err(Error::custom)?)
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A text or a number is the short form of a value.
fn parsed<T: Serialize, E: Display>(value: Value, parse: impl Fn(&str) -> Result<T, E>) -> Result<Value, Error> {
    match value {
        Value::String(_) | Value::Number(_) => serde_json::to_value(parse(&text(&value)).map_err(Error::custom)?),
        other => Ok(other),
    }
}

/// An option that can be repeated is one value, or a list.
fn each<T: Serialize, E: Display>(value: Value, parse: impl Fn(&str) -> Result<T, E>) -> Result<Value, Error> {
    let values = if let Value::Array(values) = value { values } else { vec![value] };
    values.into_iter().map(|value| parsed(value, &parse)).collect()
}

/// Reads an object, a text `NAME=VALUE`, or a list of these. An error quotes no value, which may be a secret.
fn pairs(value: Value, parse: impl Fn(&str) -> Option<Value>) -> Result<Value, Error> {
    let mut written = Map::new();
    let values = if let Value::Array(values) = value { values } else { vec![value] };
    for value in values {
        if let Value::Object(object) = value {
            written.extend(object);
            continue;
        }
        let pair = value.as_str().and_then(|text| text.split_once('=')).filter(|(name, _)| !name.is_empty());
        let (name, value) = pair.ok_or_else(|| Error::custom("write NAME=VALUE, or an object"))?;
        written.insert(name.to_owned(), value.into());
    }
    for (name, value) in &mut written {
        let is_simple = value.is_string() || value.is_number() || value.is_boolean();
        let parsed = parse(&text(value)).filter(|_| is_simple);
        *value = parsed.ok_or_else(|| Error::custom(format!("the value of `{name}` has the wrong type")))?;
    }
    Ok(written.into())
}

/// A number counts seconds.
fn duration(value: &Value) -> Result<Duration, Error> {
    let duration = match value.as_f64() {
        Some(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        None => muster_doc::scalar::duration(&text(value)),
    };
    duration.ok_or_else(|| Error::custom("write a number of seconds, or a duration such as 90s or 2h"))
}

fn milliseconds(value: &Value) -> Result<Value, Error> {
    Ok(u64::try_from(duration(value)?.as_millis()).map_err(Error::custom)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(task: &Value) -> Result<TaskSpec, String> {
        TaskReader::default().one(task.to_string().as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_options_of_the_command_are_fields() {
        let short = json!({
            "command": ["a"], "cpus": 0.5, "memory": "2GiB", "needs": { "gpus": 1 }, "cwd": "/d", "timeout": "2m", "keep": 1.5,
            "retry": [3, "exit:75=5"], "after": 5, "input": "s3://b/x:y", "limit": "db=2", "array": "1-3",
            "label": ["a=b"], "need": "x=1", "env": [{ "SEED": 1 }, "A=b=c"],
        });
        let long = json!({
            "command": ["a"], "needs": { "cpu_milli": 500, "memory_bytes": 2_u64 << 30, "gpus": 1, "custom": { "x": 1 } },
            "directory": "/d", "labels": { "a": "b" }, "env": { "SEED": "1", "A": "b=c" },
            "timeout_ms": 120_000, "keep_ms": 1500, "retry": [{ "on": "any", "times": 3 }, { "on": "exit:75", "times": 5 }],
            "after": ["5"], "inputs": [{ "url": "s3://b/x", "path": "y" }], "limit": { "name": "db", "running_max": 2 },
            "items": { "first": 1, "last": 3 },
        });
        assert_eq!(read(&short), Ok(serde_json::from_value(long).unwrap()));
        assert!(read(&json!({ "deadline": "1h" })).unwrap().deadline > Some(Timestamp::now()));
    }

    #[test]
    fn mistakes_name_their_field() {
        for (task, expected) in [
            (json!({ "timeout": "soon" }), "`timeout`: write a number of seconds"),
            (json!({ "env": ["HOME"] }), "`env`: write NAME=VALUE"),
            (json!({ "cwd": "/a", "directory": "/b" }), "`directory` sets `directory` a second time"),
            (json!({ "cpus": 1, "memroy": 2 }), "unknown field `memroy`"),
        ] {
            assert!(read(&task).unwrap_err().starts_with(expected), "{:?}", read(&task));
        }
    }
}
