//! Engines that are reached over TLS and `ssh`, and registries that demand a login.

use std::process::Command;

use muster_testkit::{Certificate, Running, Sandbox, Server};
use serde_json::json;

use crate::registry::{PASSWORD, Registry, USER};
use crate::support::{Bench, Kind, TOOLS, bench};

/// A sandbox whose `PATH` starts with a folder for `install`.
fn new_sandbox(bench: &Bench, engine: &str) -> Sandbox {
    let sandbox = Sandbox::new(&bench.program);
    let path = format!("{}/bin:{}", sandbox.work().display(), std::env::var("PATH").unwrap());
    sandbox.with_variable("PATH", path).with_variable("DOCKER_HOST", engine.to_owned())
}

/// Another process writes the file: one that is forked here meanwhile could keep it open, which prevents running it.
fn install(sandbox: &Sandbox, name: &str, script: &str) {
    let text = sandbox.write("script", &format!("#!/bin/sh\n{script}\n"));
    assert!(
        Command::new("install")
            .arg("-D")
            .arg(text)
            .arg(sandbox.work().join("bin").join(name))
            .status()
            .unwrap()
            .success()
    );
}

#[track_caller]
fn refuses(command: Command, parts: &[&str]) {
    let output = Running::start(command).wait();
    let said = output.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(output.code != 0 && parts.iter().all(|part| said.contains(part)), "expected {parts:?}: {output}");
}

#[test]
#[ignore = "soak long"]
fn an_engine_of_a_context_with_tls_pulls_with_the_password_of_a_helper() {
    let certificate = Certificate::new();
    let bench = Bench::new(Server::docker_with_tls(Some(&certificate)));
    let _inside = bench.server.network().enter();
    let registry = Registry::start();
    let host = format!("tcp://localhost:{}", bench.server.port());
    let sandbox = new_sandbox(&bench, "");
    let group = format!("{{ image: '{}/lab/shell:1', count: 3 }}", registry.address);
    sandbox.write("cluster.yaml", &format!("cluster: far\nprovider: docker\ngroups: {{ web: {group} }}"));
    let docker_file = |name: &str, text: &str| drop(sandbox.write(&format!("../home/.docker/{name}"), text));
    let context = json!({ "Name": "lab", "Endpoints": { "docker": { "Host": host } } });
    docker_file("contexts/meta/0a/meta.json", &context.to_string());
    docker_file("config.json", &json!({ "currentContext": "lab", "credsStore": "test" }).to_string());
    refuses(sandbox.command(&["up"]), &[&host, "DOCKER_CERT_PATH"]);

    for (name, file) in [("ca", certificate.file()), ("cert", certificate.file()), ("key", certificate.key())] {
        docker_file(&format!("contexts/tls/0a/docker/{name}.pem"), &fs_err::read_to_string(file).unwrap());
    }
    let login = |password: &str| {
        let answer = json!({ "Username": USER, "Secret": password });
        install(
            &sandbox,
            "docker-credential-test",
            &format!("test \"$(cat)\" = {} && echo '{answer}'", registry.address),
        );
    };
    login("wrong");
    refuses(sandbox.command(&["up"]), &["cannot pull the image", "docker login"]);
    // One pull asks with HEAD and with GET.
    assert!((1..=2).contains(&registry.wrong_logins()), "{}", registry.wrong_logins());

    login(PASSWORD);
    sandbox.muster(&["up"]).success();
    assert_eq!(sandbox.muster(&["exec", "web-3", "--", "sh", "-c", "echo $HOME"]).success().stdout, "/root\n");
    sandbox.muster(&["down", "--yes"]).success();
    assert_eq!(bench.left("far"), [""; 0]);
}

/// A script takes the place of `ssh`, and runs the remote command with Docker's real client.
#[test]
#[ignore = "soak long"]
fn an_engine_is_used_through_ssh() {
    let bench = bench(Kind::Docker);
    let sandbox = new_sandbox(&bench, &format!("ssh://ana@lab{}", bench.server.socket().display()));
    sandbox.write("cluster.yaml", "cluster: tunnel\nprovider: docker\ngroups: { web: { image: ubuntu } }");
    install(&sandbox, "ssh", "echo 'ana@lab: Permission denied (publickey).' >&2; exit 255");
    refuses(sandbox.command(&["up"]), &["ssh://ana@lab", "Permission denied (publickey)", "`ssh` must log in"]);

    let skip = "until test \"$1\" = lab; do shift; done; shift";
    install(&sandbox, "ssh", &format!("echo Welcome >&2; {skip}; PATH='{TOOLS}/usr/bin' exec \"$@\""));
    sandbox.muster(&["up"]).success();
    let name = sandbox.muster(&["exec", "web-1", "--", "hostname"]).success();
    assert_eq!((name.stdout.as_str(), name.stderr.as_str()), ("web-1\n", ""));
    sandbox.muster(&["down", "--yes"]).success();
    assert_eq!(bench.left("tunnel"), [""; 0]);
}
