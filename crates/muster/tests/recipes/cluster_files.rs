//! Cluster files of users: the first one, their format, their secrets and their schema.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use muster_testkit::{Sandbox, python, scenarios};
use serde_json::{Value, json};

fn new_sandbox() -> Sandbox {
    Sandbox::new(muster_testkit::program!())
}

scenarios! {
    "cluster_files.scenarios.md":
    a_first_file_is_written_once_and_is_right,
    files_are_formatted_or_left,
    commands_that_only_read_need_no_secret,
    secrets_are_delivered_stored_and_never_shown,
    other_accounts_of_a_node_get_no_secret,
    mistakes_that_compile_are_refused_before_a_cluster_exists,
    a_rollback_asks_before_a_private_file_becomes_readable,
    a_version_of_an_earlier_release_keeps_its_defaults_until_up_has_succeeded,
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

/// A real validator accepts all valid files. It finds those mistakes in invalid ones that a schema can express.
#[test]
#[ignore = "soak long"]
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
