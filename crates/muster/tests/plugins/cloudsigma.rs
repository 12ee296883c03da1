//! The plug-in for `CloudSigma`, with Libcloud's driver and a local server that follows the documentation of the API.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use muster_provider::Documents;
use muster_provider::contract::{self, Fixture, Outcome};
use muster_provider_plugin::Connection;
use muster_testkit::guide::assert_lines;
use muster_testkit::{Certificate, Network, PATIENCE, Running, figure, require_networks, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{PLUGINS, context, factory, no_access, request, sandbox_with, write_program};

const LIBRARY_DRIVE: &str = "11111111-2222-3333-4444-555555555555";
const LOGIN: &str = "CLOUDSIGMA_USERNAME=me@example.org CLOUDSIGMA_PASSWORD=hush";

struct Server {
    _process: Running,
    _certificate: Certificate,
    folder: TempDir,
    endpoint: String,
    plugin: PathBuf,
}

fn python() -> PathBuf {
    muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), "libcloud-3.9.1", &["apache-libcloud==3.9.1"])
}

fn script(python: &Path, name: &str, certificate: &Certificate) -> Command {
    let mut command = Command::new(python);
    command.arg("-B").arg(format!("{PLUGINS}/tests/{name}")).arg(certificate.file()).arg(certificate.key());
    command
}

impl Server {
    /// `variables` are set for the plug-in.
    fn start(python: &Path, variables: &str) -> Self {
        let (certificate, folder) = (Certificate::new(), tempfile::tempdir().unwrap());
        let mut command = script(python, "cloudsigma_server.py", &certificate);
        command.arg(folder.path().join("state"));
        let mut process = Running::start(command);
        let port = process.wait_line(PATIENCE, |_| true).unwrap();
        let (trusted, python) = (certificate.file(), python.display());
        let run = format!("exec env -i SSL_CERT_FILE='{}' {variables} '{python}'", trusted.display());
        let plugin = write_program(
            folder.path(),
            "muster-provider-cloudsigma",
            &format!("{run} '{PLUGINS}/muster-provider-cloudsigma' \"$@\""),
        );
        let endpoint = format!("https://localhost:{}/api/2.0", port.trim());
        Self { _process: process, _certificate: certificate, folder, endpoint, plugin }
    }

    fn all(&self, kind: &str) -> Vec<Value> {
        let state: Value = serde_json::from_slice(&fs_err::read(self.folder.path().join("state")).unwrap()).unwrap();
        state[kind].as_object().unwrap().values().cloned().collect()
    }

    fn assert_nothing_left(&self) {
        assert_eq!([self.all("servers"), self.all("drives")].concat(), Vec::<Value>::new());
    }

    fn settings(&self) -> String {
        json!({ "endpoint": self.endpoint, "libdrive_id": LIBRARY_DRIVE }).to_string()
    }
}

#[test]
#[ignore = "soak plugins"]
fn the_plugin_passes_its_own_tests() {
    let certificate = Certificate::new();
    Running::start(script(&python(), "test_cloudsigma.py", &certificate)).wait_within(PATIENCE).success();
}

/// The server's machines do not boot, so `up` is killed while it waits for one.
#[test]
#[ignore = "soak plugins"]
fn a_file_of_occopus_gets_the_server_of_its_resource_section() {
    require_networks();
    let (python, network) = (python(), Network::new());
    let _inside = network.enter();
    let server = Server::start(&python, "");
    let sandbox = sandbox_with(server.folder.path());
    let description =
        "{ cpu: 1500, mem: 1073741824, vnc_password: secret, pubkeys: [key], nics: [{ ip_v4_conf: { conf: dhcp } }] }";
    let resource = format!(
        "type: cloudsigma, endpoint: '{}', libdrive_id: {LIBRARY_DRIVE}, description: {description}",
        server.endpoint
    );
    let context = r##"{ type: cloudinit, context_template: "#cloud-config\nruncmd: [echo hello]\n" }"##;
    let definitions =
        format!("'node_def:greeter':\n  - resource: {{ {resource} }}\n    contextualisation: {context}\n");
    sandbox.write("nodes/node_definitions.yaml", &definitions);
    sandbox.write("infra.yaml", "infra_name: greeting\nuser_id: me\nnodes:\n  - { name: web, type: greeter }\n");
    sandbox.write(
        "auth_data.yaml",
        "resource:\n  - { type: cloudsigma, auth_data: { email: me@example.org, password: hush } }\n",
    );
    let up = sandbox.start(&["up", "infra.yaml", "--yes"]);
    let created = wait_for("a running server", PATIENCE, || {
        assert!(up.is_running(), "{}", up.stderr());
        server.all("servers").pop().filter(|found| found["status"] == "running")
    });
    assert_eq!((&created["cpu"], &created["pubkeys"]), (&json!(1500), &json!(["key"])));
    up.kill();
    assert_lines(&sandbox.muster(&["down", "greeting", "--yes"]).success(), "nothing is left");
    server.assert_nothing_left();
}

#[test]
#[ignore = "soak plugins"]
fn provider_test_reports_passed_and_skipped_cases() {
    let server = Server::start(&python(), LOGIN);
    let sandbox = sandbox_with(server.folder.path());
    let only = "unknown_machines_are_named,the_console_keeps_to_the_limit";
    let test = |settings: &str| {
        sandbox.muster(&["provider", "test", "cloudsigma", "--yes", "--json", "--only", only, "--settings", settings])
    };
    let cases = test(&server.settings()).success().json()["cases"].take();
    assert_eq!((&cases[0]["result"], &cases[1]["result"]), (&json!("skipped"), &json!("passed")), "{cases}");
    assert_lines(&test(&server.settings().replace("11111111", "99999999")), "has no drive");
    server.assert_nothing_left();
}

#[tokio::test]
#[ignore = "soak plugins"]
async fn the_contract_holds() {
    let server = Server::start(&python(), LOGIN);
    let factory = factory(Box::leak(server.plugin.clone().into_boxed_path()));
    let mut passed = 0;
    // These two need a machine that boots, and an operation that the plug-in does not have.
    for case in contract::names().into_iter().filter(|case| !case.contains("reboot") && !case.contains("console")) {
        let (factory, context) =
            (factory.clone(), context(server.folder.path(), &Documents::in_memory(), &server.settings()));
        let open: contract::Reopen = Arc::new(move || {
            let (factory, context) = (factory.clone(), context.clone());
            Box::pin(async move {
                factory.open_with(context, Connection { transport: None, access: Some(no_access) }).await
            })
        });
        let fixture = Fixture::new(open().await.unwrap(), request(1)).reopen(open);
        match contract::run_case(case, Fixture { limit: Duration::from_mins(10), ..fixture }).await.outcome {
            Outcome::Passed => passed += 1,
            Outcome::Skipped(_) => {}
            Outcome::Failed(reason) => panic!("{case}: {reason}"),
        }
        server.assert_nothing_left();
    }
    assert_eq!(passed, 12);
    figure("contract-cases-with-CloudSigma", passed);
}
