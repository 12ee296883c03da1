//! Reads the entries that `journalctl --output=json` prints.

use muster_types::{NodeName, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// Longer messages are cut.
const MESSAGE_CHARS_MAX: usize = 16 << 10;

/// An entry of a node's journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct JournalEntry {
    /// By the node's clock.
    pub at: Timestamp,
    pub node: NodeName,
    pub unit: Option<String>,
    pub program: Option<String>,
    pub pid: Option<u32>,
    /// As in syslog, from 0 (emergency) to 7 (debug).
    pub priority: Option<u8>,
    pub message: String,
    #[serde(skip)]
    pub(super) cursor: String,
}

impl JournalEntry {
    /// `None` for other lines.
    pub(super) fn parse(node: &NodeName, line: &str) -> Option<Self> {
        let entry: Value = serde_json::from_str(line).ok()?;
        let field = |name: &str| text(entry.get(name)?);
        let mut message = field("MESSAGE").unwrap_or_default();
        if let Some((end, _)) = message.char_indices().nth(MESSAGE_CHARS_MAX) {
            message.replace_range(end.., "…");
        }
        Some(Self {
            at: Timestamp::from_microsecond(field("__REALTIME_TIMESTAMP")?.parse().ok()?).ok()?,
            node: node.clone(),
            unit: field("UNIT").or_else(|| field("_SYSTEMD_UNIT")),
            program: field("SYSLOG_IDENTIFIER").or_else(|| field("_COMM")),
            pid: field("_PID").and_then(|pid| pid.parse().ok()),
            priority: field("PRIORITY").and_then(|priority| priority.parse().ok()),
            message,
            cursor: field("__CURSOR").unwrap_or_default(),
        })
    }
}

/// A value is a list of bytes if it is not printable, and a list of values if the field is repeated.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Array(items) if items.iter().all(Value::is_number) => {
            let bytes: Vec<u8> = items.iter().filter_map(|byte| u8::try_from(byte.as_u64()?).ok()).collect();
            Some(String::from_utf8_lossy(&bytes).into_owned())
        }
        Value::Array(items) => Some(items.iter().filter_map(text).collect::<Vec<_>>().join("\n")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_message_becomes_text() {
        let message = |value: &str| {
            let line = format!(r#"{{"__REALTIME_TIMESTAMP":"1700000000000001","MESSAGE":{value}}}"#);
            JournalEntry::parse(&"web-1".parse().unwrap(), &line).unwrap().message
        };
        assert_eq!(message(r#""plain""#), "plain");
        assert_eq!(message("[27,91,255]"), "\u{1b}[\u{fffd}");
        assert_eq!(message(r#"["one",[116,119,111]]"#), "one\ntwo");
        assert_eq!(message("null"), "");
        assert_eq!(message(&format!("\"{}\"", "ü".repeat(20_000))).chars().count(), MESSAGE_CHARS_MAX + 1);
    }
}
