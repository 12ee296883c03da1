//! Runs the Python package of the release with today's program.

use std::time::Duration;

use muster_testkit::{Sandbox, guide, require_nodes};
use serde_json::json;

use crate::{new_sandbox, release};

#[test]
#[ignore = "soak long"]
fn the_released_package_passes_its_own_tests() {
    require_nodes();
    let sandbox = with_package();

    // The step that the changelog asks of such a program.
    let file = "python/tests/test_package.py";
    let tests = fs_err::read_to_string(sandbox.work().join(file)).unwrap();
    sandbox.write(file, &tests.replace(r#""add", "laptop")"#, r#""add", "laptop", "--role", "operate")"#));
    run_pytest(&sandbox, "python/tests");
}

/// A sandbox in which `venv/bin/python` imports the released package. It needs no wheel, which would take long to pack.
pub(crate) fn with_package() -> Sandbox {
    let sandbox = new_sandbox();
    let package = sandbox.work().join("python");
    release::export("python", &package);

    // The tests of the package expect the program where a wheel installs it.
    let install = r#"python3 -m venv --without-pip venv; ln -s "$(command -v muster)" venv/bin/muster"#;
    guide::shell(&sandbox, install).wait().success();

    let pytest = muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), "pytest-1", &["pytest==9.2.0"]);
    let find_libraries = format!("{} -c 'import sysconfig; print(sysconfig.get_path(\"purelib\"))'", pytest.display());
    let libraries = guide::shell(&sandbox, &find_libraries).wait().success().stdout;

    sandbox
        .with_variable("PYTHONPATH", format!("{}:{}", package.display(), libraries.trim()))
        .with_variable("PURE_WHEEL", package.display().to_string())
}

/// The tests must pass, and leave no cluster. pytest also fails if it finds no test.
pub(crate) fn run_pytest(sandbox: &Sandbox, tests: &str) {
    let options = "-p muster.pytest_plugin -p no:cacheprovider --rootdir=. --basetemp=temporary";
    let running = guide::shell(sandbox, &format!("venv/bin/python -m pytest {options} {tests}"));
    running.wait_within(Duration::from_mins(10)).success();

    assert_eq!(sandbox.muster(&["ls", "--json"]).success().json()["clusters"], json!([]));
}
