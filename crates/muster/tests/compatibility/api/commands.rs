//! Validates the JSON of everyday commands against the schemas of the release.

use muster_testkit::require_nodes;

use super::Schemas;
use crate::new_sandbox;

/// Commands in the order in which they run, each with its exit code and the name of its schema.
const COMMANDS: &[(&str, i32, &str)] = &[
    ("validate typo.yaml --json", 65, "validate"),
    ("recipe show hello --json", 0, "recipe-show"),
    ("file render --address=web-1=10.0.0.1 --json", 0, "render"),
    ("plan --detailed-exitcode --json", 2, "plan"),
    ("up --jsonl", 0, "up-line"),
    ("scale web=2 --json", 0, "scale"),
    ("ls --json", 0, "ls"),
    ("status --json", 0, "status"),
    ("status nowhere --json", 1, "error"),
    ("explain web-1 --json", 0, "explain"),
    ("drift --json", 0, "drift"),
    ("history --json", 0, "history"),
    ("gossip members --json", 0, "members"),
    ("exec @web --json -- hostname", 0, "exec"),
    ("exec @web --jsonl -- hostname", 0, "exec-line"),
    ("audit lab --json", 0, "audit"),
    ("state backup state.tar --json", 0, "backup"),
    ("down --dry-run --json", 0, "down-dry-run"),
    ("down --yes --json", 0, "down"),
];

#[test]
fn commands_print_what_the_released_schemas_describe() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", "cluster: lab\ngroups:\n  web: { recipe: hello, count: 1..2 }\n");
    sandbox.write("typo.yaml", "cluster: lab\ngroups:\n  web: { cuont: 1 }\n");
    let mut schemas = Schemas::of_commands();

    for (command, exit, schema) in COMMANDS {
        let output = sandbox.muster(&command.split(' ').collect::<Vec<_>>()).exits(*exit);
        assert!(!output.stdout.is_empty(), "{output}");
        for document in serde_json::Deserializer::from_str(&output.stdout).into_iter() {
            schemas.assert_valid(&format!("#/$defs/{schema}"), &document.unwrap());
        }
    }
}
