//! The JSON Schema of the section `notify`.

use serde_json::{Value, json};

pub(super) fn notify() -> Value {
    let mail = json!({"to": "admins@example.org", "server": "smtp://mail.example.org"});
    json!({
        "type": ["object", "null"],
        "description": "Where the controller reports failures and their ends",
        "examples": [{"mail": mail}],
        "additionalProperties": false,
        "properties": {
            "mail": {
                "type": "object",
                "description": "Sends mail by SMTP",
                "examples": [mail],
                "additionalProperties": false,
                "required": ["to", "server"],
                "properties": mail_keys(),
            },
            "webhooks": {
                "type": ["array", "string"],
                "items": {"type": "string"},
                "description": "URLs that get each message as JSON, or the names of secrets that contain them",
                "examples": [["https://chat.example.org/hooks/lab"]],
            },
            "heartbeat": heartbeat(),
        },
    })
}

fn mail_keys() -> Value {
    json!({
        "to": {
            "type": ["array", "string"],
            "items": {"type": "string"},
            "description": "One address, or a list of them",
            "examples": ["admins@example.org"],
        },
        "from": text("The sender; default: `user` if that is an address, else muster@ and the controller's host name", "muster@example.org"),
        "server": text("smtp://HOST, with the port 25 or another one, or smtps://HOST, with 465", "smtp://mail.example.org:587"),
        "user": text("The name for logging in, which needs TLS", "muster"),
        "password": text("The name of the secret with the user's password", "smtp"),
    })
}

fn heartbeat() -> Value {
    let url = "https://checks.example.org/ping/lab";
    let every = json!({
        "type": ["string", "integer"],
        "description": "The time between two requests, at least 1s",
        "default": "1m",
        "examples": ["5m"],
    });
    json!({
        "description": "A URL that the controller requests while it watches the cluster, or the name of a secret that contains it",
        "examples": [url],
        "anyOf": [
            {"type": "string"},
            {
                "type": "object",
                "additionalProperties": false,
                "required": ["url"],
                "properties": {"url": text("The URL, or the name of a secret", url), "every": every},
            },
        ],
    })
}

fn text(description: &str, example: &str) -> Value {
    json!({"type": "string", "description": description, "examples": [example]})
}
