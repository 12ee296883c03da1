//! The Python package from its wheels, and programs that read the OpenAPI document.

use std::path::Path;
use std::time::Duration;

use muster_dist::{Architecture, Release};
use muster_testkit::guide::{run_python, shell};
use muster_testkit::{Output, Sandbox, count, figure, program, python, require_networks, require_nodes, stripped};

use crate::openapi::ROOT;
use crate::{Serving, new_sandbox};

const TEMPORARY: &str = env!("CARGO_TARGET_TMPDIR");
const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/controller");

fn run(sandbox: &Sandbox, script: &str) -> Output {
    shell(sandbox, script).wait_within(Duration::from_mins(20)).success()
}

#[test]
#[ignore = "soak api"]
fn the_wheels_run_the_guide_and_the_tests_of_the_package() {
    require_nodes();
    let pytest = python(TEMPORARY, "pytest-1", &["pytest==9.2.0"]);
    let (sandbox, program) = (new_sandbox(), stripped(program!(), TEMPORARY));
    let release = Release {
        program: &program,
        architecture: Architecture::own().unwrap(),
        own_program: &program,
        root: Path::new(ROOT),
        version: env!("CARGO_PKG_VERSION"),
        time: 0,
        compressor: "none",
    };
    let wheels = release.write_wheels(&sandbox.work()).unwrap().map(|wheel| wheel.display().to_string());
    let install = "venv/bin/pip install --quiet --disable-pip-version-check --no-index";
    run(&sandbox, &format!("python3 -m venv venv; {install} {1}; {install} --target pure {0}", wheels[0], wheels[1]));

    // Without a search path, only the wheel can supply the program.
    let page = fs_err::read_to_string(Path::new(ROOT).join("docs/guides/python.md")).unwrap();
    let printed = run_python(&sandbox, &page, "PATH=/nowhere venv/bin/python");
    let lines: Vec<&str> = printed[0].lines().filter(|line| !line.is_empty()).collect();
    assert_eq!(lines, (1..=5).map(|number| format!("web-{number} 0 web-{number}")).collect::<Vec<_>>());

    let libraries = format!("$({} -c 'import sysconfig; print(sysconfig.get_path(\"purelib\"))')", pytest.display());
    let tests = format!("-p no:cacheprovider --rootdir=. test_web.py {ROOT}/python/tests");
    run(&sandbox, &format!("PURE_WHEEL=$PWD/pure PYTHONPATH={libraries} venv/bin/python -B -m pytest {tests}"));
    assert_eq!(sandbox.muster(&["ls", "--json"]).success().json()["clusters"], serde_json::json!([]));
}

#[test]
#[ignore = "soak api"]
fn a_generated_client_creates_and_removes_a_cluster() {
    require_nodes();
    let python = python(TEMPORARY, "openapi-client-1", &["openapi-python-client==0.29.1"]).display().to_string();
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    sandbox.write("settings.json", r#"{"post_hooks": []}"#);
    let generate = "-m openapi_python_client generate --meta=none --output-path=generated --config=settings.json";
    let generated = run(&sandbox, &format!("{python} {generate} --path={ROOT}/openapi/controller.json"));
    let script = format!(
        "export TOKEN=$(muster operator add generated --role operate); PYTHONPATH=. {python} -B {TESTS}/generated_client.py https://{} {}",
        serving.address,
        sandbox.state().join("controller/pki/ca.crt").display()
    );
    let ended = shell(&sandbox, &script).wait();
    assert_eq!(ended.stdout, "made-1 ready\nmade-2 ready\nremoved 2\nclusters 0\n", "{generated}{ended}");
    serving.end().success();
}

#[test]
#[ignore = "soak api"]
fn schemathesis_finds_no_server_error_and_no_violation_of_the_schema() {
    require_networks();
    require_nodes();
    let python = python(TEMPORARY, "schemathesis-1", &["schemathesis==4.32.5"]).display().to_string();
    let sandbox = new_sandbox();
    let namespaces = "unshare --mount --net --pid --fork --kill-child --mount-proc";
    let requests_min = count(1_000, 14_000);
    let script = format!("{namespaces} bash {TESTS}/fuzz_api.sh {python} {requests_min}");
    let ended = shell(&sandbox, &script).wait_within(Duration::from_hours(1)).success();
    figure("requests", ended.stdout.lines().last().unwrap());
}
