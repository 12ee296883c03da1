//! The JSON Schemas of the sections `services` and `failover`.

use muster_failover::PORT;
use muster_spec::port_schema;
use serde_json::{Value, json};

fn value(kind: impl Into<Value>, description: &str, example: impl Into<Value>) -> Value {
    json!({"type": kind.into(), "description": description, "examples": [example.into()]})
}

fn text(description: &str, example: &str) -> Value {
    value("string", description, example)
}

fn names(description: &str, example: &str) -> Value {
    with(value(vec!["array", "string"], description, vec![example]), "items", json!({"type": "string"}))
}

fn mapping(description: &str, example: Value, properties: Value) -> Value {
    with(with(value("object", description, example), "properties", properties), "additionalProperties", false)
}

fn with(mut schema: Value, key: &str, value: impl Into<Value>) -> Value {
    schema[key] = value.into();
    schema
}

fn time(description: &str, default: &str) -> Value {
    with(text(description, default), "default", default)
}

pub(super) fn services() -> Value {
    let check = json!({
        "port": port_schema("A TCP port that must accept connections", 7777),
        "command": text("A shell command that must succeed", "pg_isready"),
        "url": text("A URL that must answer with a status below 400", "http://127.0.0.1:8080/health"),
        "timeout": text("The time limit of one check; default: 10s, and 1s for a port", "3s"),
        "failures": with(value("integer", "Failures in a row after which the service has failed", 5), "default", 3),
        "interval": time("The time between checks", "2s"),
    });
    let limits = json!({
        "open_files": value("integer", "Open files of each process", 4096),
        "memory": text("Data of each process, or all memory of a container", "2G"),
    });
    let balancer = json!({
        "nodes": text("The nodes that run HAProxy", "@front"),
        "listen": port_schema("The port of the load balancer", 80),
        "port": port_schema("The port of the service", 8080),
        "file": text("The file to write; default: /etc/haproxy/conf.d/SERVICE.cfg", "/etc/haproxy/app.cfg"),
        "reload": text("A shell command that runs after the file has changed", "systemctl reload haproxy"),
    });
    let command = "A shell command or a list of words; with `PIDFILE` in it, a daemon";
    let fencing = "With `power`, a silent node must be powered off before the service starts elsewhere";
    let service = json!({
        "command": value(vec!["string", "array"], command, "/opt/app --port 8080"),
        "pid_file": text("The file to which the command, a daemon, writes its process id", "/run/app.pid"),
        "unit": text("A systemd unit", "flexlm.service"),
        "ocf": text("An OCF resource agent, as PROVIDER:TYPE", "heartbeat:Filesystem"),
        "params": value("object", "Parameters of the OCF agent", json!({"device": "/dev/sdb"})),
        "container": text("An image for Docker or Podman on the node", "redis:7"),
        "volumes": names("Folders of the node in the container, as SOURCE:TARGET[:ro]", "/srv/redis:/data"),
        "files": names("Declared files or folders whose edits update it, besides those that its command names", "/etc/app"),
        "user": with(text("The user that runs it", "app"), "default", "root"),
        "cwd": with(text("The working directory", "/srv/app"), "default", "/"),
        "env": value("object", "Environment variables", json!({"MODE": "production"})),
        "secrets": value("object", "Environment variables, each with the name of a secret", json!({"TOKEN": "token"})),
        "limits": mapping("Limits of its processes", json!({"open_files": 4096}), limits),
        "check": mapping("It is ready when this passes, and is restarted when it keeps failing", json!({"port": 7777}), check),
        "start_timeout": time("The time in which it must become ready", "1m"),
        "stop_timeout": time("The time in which it must stop before it is killed", "10s"),
        "stop_signal": with(text("The signal that stops it; a container has that of its image", "INT"), "default", "TERM"),
        "stop_command": text("A shell command that stops it; processes that are left get the signal", "redis-cli shutdown"),
        "watch": time("How long it must run after an update, which is otherwise rolled back", "10s"),
        "instances": value(vec!["integer", "string"], "Copies on different nodes: a number, or `all`", 2),
        "fencing": with(with(text(fencing, "power"), "enum", vec!["lease", "power"]), "default", "lease"),
        "restarts": with(value("integer", "Restarts on the same node before it moves", 3), "default", 3),
        "nodes": with(text("The nodes that may run it: names, @group, TAG=VALUE", "@compute"), "default", "*"),
        "capabilities": names("Words that the node's tag `capabilities` must contain", "redis"),
        "free_memory": text("The free memory that a node needs to get it", "4G"),
        "after": names("Services that must be ready before it starts, and stop after it", "db"),
        "with": text("The service on whose node it runs", "db"),
        "apart": names("Services with which it never shares a node", "backup"),
        "priority": with(value("integer", "Services with higher numbers choose their nodes first", 10), "default", 0),
        "address": text("A floating IPv4 address that moves with it", "10.77.0.200"),
        "metrics_port": port_schema("The port that is listed as a target for Prometheus", 9100),
        "balancer": mapping(
            "A configuration of HAProxy that follows it",
            json!({"nodes": "@front", "listen": 80, "port": 8080}),
            balancer,
        ),
    });
    let description = "Programs that run on one node at a time, and move when it fails ";
    let all = value(vec!["object", "null"], description, json!({"app": {"command": "/opt/app"}}));
    with(all, "additionalProperties", mapping("A service", json!({"command": "/opt/app"}), service))
}

pub(super) fn failover() -> Value {
    let prefer = text(
        "For two nodes without a witness: only the first one votes, or each takes over when the other is silent",
        "safety",
    );
    let settings = json!({
        "voters": text("One, three or five nodes that grant leases; default: three that `up` chooses", "head-[1-3]"),
        "witness": text("A node that votes but runs no services", "witness-1"),
        "prefer": with(prefer, "enum", vec!["safety", "availability"]),
        "lease": time("How long a node may run its services without reaching the voters", "2s"),
        "port": with(port_schema("TCP port for messages between nodes", PORT), "default", PORT),
    });
    let all = mapping("Settings for the failover of `services`", json!({"lease": "5s"}), settings);
    with(all, "type", vec!["object", "null"])
}
