//! The JSON Schema of the section `schedules`.

use serde_json::{Value, json};

pub(super) fn schedules() -> Value {
    let mut overlap = value("string", "What happens if the previous task has not ended", "replace");
    overlap["enum"] = json!(["skip", "allow", "replace"]);
    overlap["default"] = "skip".into();
    let time = |description, example| value(vec!["string", "integer"], description, example);
    let properties = json!({
        "cron": value("string", "Minute, hour, day of the month, month and day of the week, or a name such as @daily", "30 2 * * *"),
        "zone": value("string", "The time zone; default: UTC", "Europe/Budapest"),
        "overlap": overlap,
        "command": texts("A shell command, or a list with a program and its arguments", "/usr/local/bin/backup"),
        "name": value("string", "The name of its tasks; default: that of the schedule", "backup"),
        "image": value("string", "Runs in a container of this image", "python:3"),
        "env": pairs("Environment variables", json!({"LEVEL": "full"})),
        "cwd": value("string", "The working folder on the worker", "/srv/project"),
        "input": texts("Files to fetch first, as URL[:PATH]", "s3://lab/raw.csv"),
        "output": texts("Files to store afterwards, as PATH:URL", "sorted.csv:s3://lab/"),
        "timeout": time("The maximum duration of one run", "2h"),
        "retry": value(vec!["array", "string", "integer"], "Retries after failures, also by their kind", vec!["exit:75=5"]),
        "array": value(vec!["array", "string"], "Runs once for each number of a range, or for each item of a list", "1-100"),
        "cpus": value("number", "CPUs for one run; default: 1", 2),
        "memory": value(vec!["string", "integer"], "Memory for one run", "2G"),
        "gpus": value("integer", "GPUs for one run", 1),
        "need": pairs("Other resources that workers offer in limited numbers", json!({"license": 1})),
        "label": pairs("Only on workers with these labels", json!({"group": "web"})),
        "queue": value("string", "The queue to submit to", "nightly"),
        "priority": value("integer", "Tasks with higher priority run first", 10),
        "after": texts("Groups of tasks to wait for, as group:NAME or group:NAME:ended", "group:import"),
        "group": value("string", "The group of its tasks, which others can wait for", "import"),
        "delay": time("Each task waits this long after it is due", "10m"),
        "deadline": time("Each task expires if it has not started this long after it is due", "6h"),
        "limit": value("string", "A limit for all tasks that use its name", "database=5"),
        "unique": value("string", "No task is submitted while one with this key waits or runs", "backup"),
        "keep": time("How long results are kept; default: 7 days", "30d"),
    });
    let example = json!({"cron": "30 2 * * *", "command": "/usr/local/bin/backup"});
    json!({
        "type": ["object", "null"],
        "description": "Tasks that the controller submits at regular times, by name",
        "examples": [{"backup": example}],
        "additionalProperties": {
            "type": "object",
            "description": "A schedule",
            "examples": [example],
            "additionalProperties": false,
            "properties": properties,
        },
    })
}

fn value(kind: impl Into<Value>, description: &str, example: impl Into<Value>) -> Value {
    json!({"type": kind.into(), "description": description, "examples": [example.into()]})
}

fn texts(description: &str, example: &str) -> Value {
    value(vec!["array", "string"], description, example)
}

fn pairs(description: &str, example: Value) -> Value {
    value("object", description, example)
}
