//! Recipes and cluster files of users in the whole program, with their secrets.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "recipes/administration.rs"]
mod administration;
#[path = "recipes/backup_scenario.rs"]
mod backup_scenario;
#[path = "recipes/catalogue.rs"]
mod catalogue;
#[path = "recipes/changes.rs"]
mod changes;
#[path = "recipes/checks.rs"]
mod checks;
#[path = "recipes/data.rs"]
mod data;
#[path = "recipes/features.rs"]
mod features;
#[path = "recipes/inventories.rs"]
mod inventories;
#[path = "recipes/operation.rs"]
mod operation;
#[path = "recipes/playbooks.rs"]
mod playbooks;
#[path = "recipes/protection.rs"]
mod protection;
#[path = "recipes/rollouts.rs"]
mod rollouts;
#[path = "recipes/site.rs"]
mod site;
#[path = "recipes/systems.rs"]
mod systems;
#[path = "recipes/tools.rs"]
mod tools;

use muster_testkit::{Sandbox, program, require_nodes, scenarios};
use serde_json::Value;

const RECIPE: &str = r#"
name: vault
description: Nodes that share a key.
vars:
  motto: { type: text, default: hush, pattern: "[a-z]+", help: one word }
secrets:
  key: { bytes: 24, as: text, help: what nodes know each other by }
files:
  /etc/vault/key: { template: key.j2, mode: "0600" }
reload:
  - { name: note, files: [/etc/vault/key], command: "cat /etc/vault/key; date +%s%N >> /etc/vault/taken" }
health: { command: test -s /etc/vault/taken }
hooks: { drain: { command: "true" } }
roles:
  head: { description: Keeps it., ports: [7000] }
  guest: { needs: [head] }
"#;
const CLUSTER: &str =
    "cluster: vault\ngroups:\n  head: { recipe: vault/head }\n  guest: { recipe: vault/guest, count: 2..4 }\n";

fn prepared_sandbox() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("recipes/vault/recipe.yaml", RECIPE);
    sandbox.write("recipes/vault/key.j2", "{{ secrets.key }} {{ vars.motto }}\n");
    sandbox.write("cluster.yaml", CLUSTER);
    sandbox
}

/// The secret as stored on disk.
fn secret(sandbox: &Sandbox) -> String {
    let text = sandbox.documents().text("clusters/vault/pki/secrets.json").unwrap().unwrap();
    let stored: Value = serde_json::from_str(&text).unwrap();
    stored["secrets"]["vault/key"].as_str().unwrap().to_owned()
}

scenarios! {
    "recipes.scenarios.md":
    a_file_that_commands_are_meant_to_change_gets_no_warning,
}

#[test]
fn recipes_are_listed_and_shown() {
    let sandbox = prepared_sandbox();
    let list = sandbox.muster(&["recipe", "ls"]).success().stdout;
    assert!(list.contains("vault") && list.contains("recipes/vault") && list.contains("built-in"), "{list}");
    let list = sandbox.muster(&["recipe", "ls", "--json"]).success().json();
    let names: Vec<&str> =
        list["recipes"].as_array().unwrap().iter().map(|recipe| recipe["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"hello") && names.contains(&"vault"), "{list}");
    let page = sandbox.muster(&["recipe", "show", "vault/guest"]).success().stdout;
    for expected in ["motto", "hush", "one word ([a-z]+)", "24 bytes as text", "/etc/vault/key", "drain", "head"] {
        assert!(page.contains(expected), "{expected}\n{page}");
    }
    let shown = sandbox.muster(&["recipe", "show", "vault/head", "--json"]).success().json();
    assert_eq!((&shown["description"], &shown["ports"][0]), (&"Keeps it.".into(), &7000.into()), "{shown}");
    assert_eq!(shown["vars"][0]["pattern"], "[a-z]+", "{shown}");
    assert!(sandbox.muster(&["recipe", "show", "vualt"]).exits(64).stderr.contains("did you mean `vault`?"));
    assert!(sandbox.muster(&["recipe", "show", "vault/gust"]).exits(64).stderr.contains("did you mean `guest`?"));
    sandbox.write("recipes/vault/recipe.yaml", "name: vault\nvras: {}\n");
    assert!(sandbox.muster(&["recipe", "show", "vault"]).exits(65).stderr.contains("did you mean `vars`?"));
    assert!(sandbox.muster(&["recipe", "ls"]).success().stdout.contains("has mistakes"));
}

#[test]
fn a_wrong_variable_is_shown_where_it_stands_and_nothing_is_made() {
    let sandbox = prepared_sandbox();
    sandbox.write("cluster.yaml", &format!("{CLUSTER}vars: {{ motto: Two words }}\n"));
    let refused = sandbox.muster(&["up", "--yes"]).exits(65);
    assert!(refused.stderr.contains("cluster.yaml:5:16") && refused.stderr.contains("motto: one word"), "{refused}");
    assert!(!sandbox.state().join("clusters").exists(), "nothing was created");
}

#[test]
fn a_secret_is_made_once_reaches_the_nodes_and_shows_nowhere() {
    require_nodes();
    let sandbox = prepared_sandbox();
    let planned = sandbox.muster(&["plan", "--json"]).success();
    assert!(sandbox.documents().at("clusters").is_empty().unwrap(), "a plan creates nothing");
    let up = sandbox.muster(&["up", "--jsonl"]).success();
    let key = secret(&sandbox);
    assert_eq!(key.len(), 33);
    let seen = sandbox.muster(&["exec", "*", "--", "cat", "/etc/vault/key"]).success().stdout;
    assert_eq!(seen.matches(&format!("{key} hush")).count(), 3, "{seen}");
    let again = sandbox.muster(&["up", "--json"]).success();
    assert!(again.json()["nodes"].as_array().unwrap().iter().all(|node| node["changed"] == 0), "{again}");
    assert_eq!(secret(&sandbox), key);
    // Another variable: the reload runs once more, and the secret stays the same.
    let before = sandbox.muster(&["exec", "head-1", "--", "cat", "/etc/vault/taken"]).success().stdout;
    sandbox.write("cluster.yaml", &format!("{CLUSTER}vars: {{ motto: quiet }}\n"));
    let plan = sandbox.muster(&["plan"]).success();
    let changed = sandbox.muster(&["up", "--jsonl", "--verbose"]).success();
    let after = sandbox.muster(&["exec", "head-1", "--", "cat", "/etc/vault/taken"]).success().stdout;
    assert_eq!((before.lines().count(), after.lines().count()), (1, 2));
    assert_eq!(secret(&sandbox), key);
    let render = sandbox.muster(&["file", "render"]).success();
    assert!(render.stdout.contains("<secret vault/key> quiet"), "{render}");
    let status = sandbox.muster(&["status", "--json"]).success();
    let events = sandbox.muster(&["logs"]).success();
    let logs = sandbox.muster(&["logs", "head-1"]).success();
    let recipe = sandbox.muster(&["recipe", "show", "vault", "--json"]).success();
    for said in [&planned, &up, &again, &plan, &changed, &render, &status, &events, &logs, &recipe] {
        assert!(!said.stdout.contains(&key) && !said.stderr.contains(&key), "{said}");
    }
    // Secrets in the output of commands are redacted.
    assert!(up.stdout.contains("<secret> hush") && logs.stdout.contains("<secret> quiet"), "{up}\n{logs}");
    // Another node is added: the others keep their configuration, and `render` includes it.
    let scaled = sandbox.muster(&["scale", "guest=3", "--json"]).success();
    assert_eq!(scaled.json()["nodes"].as_array().unwrap().len(), 4, "{scaled}");
    let seen = sandbox.muster(&["exec", "guest-3", "--", "cat", "/etc/vault/key"]).success().stdout;
    assert!(seen.contains(&key), "{seen}");
    assert!(
        sandbox.muster(&["file", "render", "--node", "guest-3"]).success().stdout.contains("<secret vault/key> quiet")
    );
    assert!(sandbox.muster(&["file", "render", "--show-secrets", "--node", "head-1"]).success().stdout.contains(&key));
    sandbox.muster(&["down", "--yes"]).success();
    assert!(sandbox.documents().at("clusters").is_empty().unwrap(), "the secret is gone with the cluster");
}

mod cluster_files {
    use std::io::Write as _;
    use std::path::Path;
    use std::process::{Command, Stdio};

    use muster_testkit::{Output, Running, Sandbox, python, require_nodes};
    use serde_json::{Value, json};

    fn new_sandbox() -> Sandbox {
        Sandbox::new(muster_testkit::program!())
    }

    #[test]
    fn a_first_file_is_written_once_and_is_right() {
        let sandbox = new_sandbox();
        sandbox.muster(&["init", "--name", "first", "--count", "2"]).success();
        let text = fs_err::read_to_string(sandbox.work().join("cluster.yaml")).unwrap();
        assert!(text.contains("cluster: first\n") && text.contains("count: 2 #"), "{text}");
        assert!(sandbox.muster(&["validate"]).success().stdout.contains("describes 2 nodes"));
        sandbox.muster(&["file", "fmt", "--check"]).success();
        assert!(sandbox.muster(&["init"]).exits(64).stderr.contains("already exists"));
        for recipe in ["hello", "slurm", "gislab"] {
            let file = format!("{recipe}/cluster.yaml");
            sandbox.muster(&["init", "--recipe", recipe, "-o", &file]).success();
            sandbox.muster(&["validate", &file]).success();
            sandbox.muster(&["file", "fmt", "--check", &file]).success();
        }
        assert!(
            sandbox
                .muster(&["init", "--recipe", "slrm", "-o", "x.yaml"])
                .exits(64)
                .stderr
                .contains("did you mean `slurm`?")
        );
        assert!(!sandbox.work().join("x.yaml").exists());
    }

    #[test]
    fn what_is_no_cluster_file_at_all_is_reported_by_its_name() {
        let sandbox = new_sandbox();
        fs_err::File::create(sandbox.work().join("huge.yaml")).unwrap().set_len(100 << 20).unwrap();
        fs_err::write(sandbox.work().join("latin.yaml"), b"cluster: caf\xe9\n").unwrap();
        // No user can read this file, not even root.
        let closed = "/sys/bus/platform/drivers_probe";
        for (file, code, words) in [
            ("huge.yaml", 65, "huge.yaml is larger than 16 MiB"),
            (".", 65, ". is a folder"),
            ("none.yaml", 64, "No such file"),
            ("latin.yaml", 65, "not UTF-8"),
            (closed, 77, "ermission denied"),
        ] {
            let reported = sandbox.muster(&["validate", file]).exits(code);
            assert!(reported.stderr.contains(words), "{reported}");
        }
    }

    #[test]
    fn files_are_formatted_or_left() {
        let sandbox = new_sandbox();
        let path = sandbox.write("cluster.yaml", "cluster:   a # name\ngroups:\n      web:\n            count:  2\n");
        assert!(sandbox.muster(&["file", "fmt", "--check"]).exits(1).stderr.contains("cluster.yaml"));
        sandbox.muster(&["file", "fmt"]).success();
        assert_eq!(fs_err::read_to_string(&path).unwrap(), "cluster: a # name\ngroups:\n  web:\n    count: 2\n");
        sandbox.write("bad.yaml", "a: 1\na: 2\n");
        assert!(sandbox.muster(&["file", "fmt", "bad.yaml"]).exits(65).stderr.contains("M0103"));
    }

    const SECRETS: &str = "cluster: kept\nsecrets:\n  token: env:APP_TOKEN\n  key: file:key.txt\n  word: command:tr a-z A-Z < key.txt\n\
                           groups:\n  web:\n    count: 1..2\n    files:\n      /etc/app: \"{{ secrets.token }}/{{ secrets.key }}/{{ secrets.word }}\"\n    \
                           cloud_init: { runcmd: [cat /etc/app] }\nprofiles:\n  more: { groups: { web: { files: { /etc/more: more } } } }\n";

    /// Runs a command with a token in the environment.
    fn with(sandbox: &Sandbox, token: &str, words: &[&str]) -> Output {
        let mut command = sandbox.command(words);
        command.env("APP_TOKEN", token);
        Running::start(command).wait()
    }

    #[test]
    fn secrets_are_delivered_stored_and_never_shown() {
        let sandbox = new_sandbox();
        sandbox.write("cluster.yaml", SECRETS);
        // Read-only commands need none of the secrets, and run nothing.
        sandbox.muster(&["validate"]).success();
        sandbox.muster(&["plan"]).success();
        assert!(
            sandbox.muster(&["file", "render"]).success().stdout.contains("<secret token>/<secret key>/<secret word>")
        );
        require_nodes();
        let reported = sandbox.muster(&["up"]).exits(65).stderr;
        for part in ["APP_TOKEN is not set", "the secret `key` cannot be read", "the secret `word` cannot be read"] {
            assert!(reported.contains(part), "{part} in {reported}");
        }
        sandbox.write("key.txt", "sleeping-dogs\n");
        let up = with(&sandbox, "swordfish-42", &["up", "--profile", "more"]).success();
        let logs = sandbox.muster(&["logs", "web-1"]).success();
        for text in [&up.stdout, &up.stderr, &logs.stdout] {
            assert!(!text.contains("swordfish") && !text.to_lowercase().contains("sleeping"), "{text}");
        }
        let read = |path: &str| {
            let output = sandbox.muster(&["exec", "web-1", "--", "sh", "-c", &format!("md5sum < {path}")]);
            output.success().stdout.split(' ').next().unwrap().to_owned()
        };
        let sum = |text: &str| {
            let mut child = Command::new("md5sum").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
            let output = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
            output.split(' ').next().unwrap().to_owned()
        };
        assert_eq!(read("/etc/app"), sum("swordfish-42/sleeping-dogs/SLEEPING-DOGS"));
        assert_eq!(read("/etc/more"), sum("more"));
        // Without the variable, the last value is used; the profile is remembered, too.
        sandbox.muster(&["scale", "kept", "web=2"]).success();
        assert_eq!(read("/etc/app"), sum("swordfish-42/sleeping-dogs/SLEEPING-DOGS"));
        let plan = sandbox.muster(&["plan", "--profile", "more"]).success().stdout;
        assert!(plan.contains("Nothing to do"), "{plan}");
        with(&sandbox, "another-fish", &["up", "--profile", "more"]).success();
        assert_eq!(read("/etc/app"), sum("another-fish/sleeping-dogs/SLEEPING-DOGS"));
    }

    /// A real validator accepts all valid files. It finds those mistakes in invalid ones that a schema can express.
    #[test]
    fn the_schema_takes_what_is_right_and_catches_much_of_what_is_wrong() {
        const MODEL: &str = "import json, sys\nimport jsonschema, yaml\nschema, files = json.load(sys.stdin)\n\
                             jsonschema.Draft7Validator.check_schema(schema)\nvalidator = jsonschema.Draft7Validator(schema)\n\
                             def wrong(path):\n    try:\n        document = yaml.safe_load(open(path, encoding='utf-8'))\n    except Exception:\n        \
                             return None\n    return [e.json_path + ': ' + e.message[:200] for e in validator.iter_errors(document)]\n\
                             print(json.dumps({path: wrong(path) for path in files}))\n";
        let libraries = ["jsonschema==4.23.0", "pyyaml==6.0.2"];
        let interpreter = python(env!("CARGO_TARGET_TMPDIR"), "jsonschema-1", &libraries);
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let yaml = |folder: &str| {
            let files = fs_err::read_dir(root.join(folder)).unwrap().map(|file| file.unwrap().path());
            files.filter(|path| path.extension().is_some_and(|ending| ending == "yaml")).collect::<Vec<_>>()
        };
        let (good, bad) = (yaml("examples"), yaml("crates/services/engine/tests/bad"));
        let schema = new_sandbox().muster(&["file", "schema"]).success().any_json();
        let mut child =
            Command::new(interpreter).args(["-c", MODEL]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let asked = json!([schema, good.iter().chain(&bad).collect::<Vec<_>>()]).to_string();
        child.stdin.take().unwrap().write_all(asked.as_bytes()).unwrap();
        let answer: Value = serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
        let found = |path: &Path| answer[path.to_str().unwrap()].clone();
        for path in &good {
            assert_eq!(found(path), json!([]), "{}", path.display());
        }
        let caught = bad.iter().filter(|path| found(path).as_array().is_some_and(|found| !found.is_empty())).count();
        assert!(caught >= 20, "{caught} of {}", bad.len());
    }
}
