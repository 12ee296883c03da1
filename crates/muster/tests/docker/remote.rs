//! Engines that are reached over TLS and `ssh`, and registries that demand a login.

use std::process::Command;

use muster_testkit::{Certificate, Running, Sandbox, Server};
use serde_json::json;

use crate::registry::{PASSWORD, Registry, USER};
use crate::support::{Bench, Kind, TOOLS, bench};

/// A sandbox whose `PATH` starts with a folder for `install`.
fn sandbox(bench: &Bench, engine: &str) -> Sandbox {
    let place = Sandbox::new(&bench.program);
    let path = format!("{}/bin:{}", place.work().display(), std::env::var("PATH").unwrap());
    place.with_variable("PATH", path).with_variable("DOCKER_HOST", engine.to_owned())
}

/// Another process writes the file: one that is forked here meanwhile could keep it open, which prevents running it.
fn install(place: &Sandbox, name: &str, script: &str) {
    let text = place.write("script", &format!("#!/bin/sh\n{script}\n"));
    assert!(
        Command::new("install")
            .arg("-D")
            .arg(text)
            .arg(place.work().join("bin").join(name))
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
fn an_engine_of_a_context_with_tls_pulls_with_the_password_of_a_helper() {
    let certificate = Certificate::new();
    let bench = Bench::new(Server::docker_with_tls(Some(&certificate)));
    let _inside = bench.server.network().enter();
    let registry = Registry::start();
    let host = format!("tcp://localhost:{}", bench.server.port());
    let place = sandbox(&bench, "");
    let group = format!("{{ image: '{}/lab/shell:1', count: 3 }}", registry.address);
    place.write("cluster.yaml", &format!("cluster: far\nprovider: docker\ngroups: {{ web: {group} }}"));
    let docker_file = |name: &str, text: &str| drop(place.write(&format!("../home/.docker/{name}"), text));
    let context = json!({ "Name": "lab", "Endpoints": { "docker": { "Host": host } } });
    docker_file("contexts/meta/0a/meta.json", &context.to_string());
    docker_file("config.json", &json!({ "currentContext": "lab", "credsStore": "test" }).to_string());
    refuses(place.command(&["up"]), &[&host, "DOCKER_CERT_PATH"]);

    for (name, file) in [("ca", certificate.file()), ("cert", certificate.file()), ("key", certificate.key())] {
        docker_file(&format!("contexts/tls/0a/docker/{name}.pem"), &fs_err::read_to_string(file).unwrap());
    }
    let login = |password: &str| {
        let answer = json!({ "Username": USER, "Secret": password });
        install(
            &place,
            "docker-credential-test",
            &format!("test \"$(cat)\" = {} && echo '{answer}'", registry.address),
        );
    };
    login("wrong");
    refuses(place.command(&["up"]), &["cannot pull the image", "docker login"]);
    // One pull asks with HEAD and with GET.
    assert!((1..=2).contains(&registry.wrong_logins()), "{}", registry.wrong_logins());

    login(PASSWORD);
    place.muster(&["up"]).success();
    assert_eq!(place.muster(&["exec", "web-3", "--", "sh", "-c", "echo $HOME"]).success().stdout, "/root\n");
    place.muster(&["down", "--yes"]).success();
    assert_eq!(bench.left("far"), [""; 0]);
}

/// A script takes the place of `ssh`, and runs the remote command with Docker's real client.
#[test]
fn an_engine_is_used_through_ssh() {
    let bench = bench(Kind::Docker);
    let place = sandbox(&bench, &format!("ssh://ana@lab{}", bench.server.socket().display()));
    place.write("cluster.yaml", "cluster: tunnel\nprovider: docker\ngroups: { web: { image: ubuntu } }");
    install(&place, "ssh", "echo 'ana@lab: Permission denied (publickey).' >&2; exit 255");
    refuses(place.command(&["up"]), &["ssh://ana@lab", "Permission denied (publickey)", "`ssh` must log in"]);

    let skip = "until test \"$1\" = lab; do shift; done; shift";
    install(&place, "ssh", &format!("echo Welcome >&2; {skip}; PATH='{TOOLS}/usr/bin' exec \"$@\""));
    place.muster(&["up"]).success();
    let name = place.muster(&["exec", "web-1", "--", "hostname"]).success();
    assert_eq!((name.stdout.as_str(), name.stderr.as_str()), ("web-1\n", ""));
    place.muster(&["down", "--yes"]).success();
    assert_eq!(bench.left("tunnel"), [""; 0]);
}
