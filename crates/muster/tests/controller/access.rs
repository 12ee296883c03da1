//! Tests authentication, roles, and the revocation of access.

use std::os::unix::net::UnixDatagram;

use crate::{Serving, curl, new_sandbox, utf8};
use muster_testkit::PATIENCE;

#[test]
fn roles_are_given_and_taken_back() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let (status, health) = serving.ask(&[], "/api/v1/health");
    assert_eq!(status, "200");
    assert!(health.contains(r#""role":"admin""#), "{health}");
    let authority = sandbox.state().join("controller/pki/ca.crt");
    let ask = |words: &[&str], path: &str| {
        curl(&[&["--cacert", utf8(&authority)], words].concat(), &format!("https://{}{path}", serving.address))
    };
    assert_eq!(ask(&[], "/health"), ("200".to_owned(), "ok\n".to_owned()));
    let (status, body) = ask(&[], "/api/v1/clusters");
    assert_eq!(status, "401");
    assert!(body.contains("muster operator add"), "{body}");
    let token = sandbox.muster(&["operator", "add", "prometheus", "--role", "read"]).success().stdout;
    let header = format!("Authorization: Bearer {}", token.trim());
    assert_eq!(ask(&["-H", &header], "/api/v1/clusters").1, r#"{"version":1,"clusters":[]}"#);
    assert!(ask(&["-H", &header], "/metrics").1.contains("# EOF"));
    // `context add` requests this, which must also work for machines that only run tasks.
    let worker = sandbox.muster(&["operator", "add", "w8", "--role", "work"]).success().stdout;
    let (_, health) = ask(&["-H", &format!("Authorization: Bearer {}", worker.trim())], "/api/v1/health");
    assert!(health.contains(r#""caller":"w8","role":"work""#), "{health}");
    let (status, body) = ask(&["-H", &header, "-X", "POST"], "/api/v1/clusters/x/aside");
    assert_eq!(status, "403", "{body}");
    assert!(
        body.contains("lacks the permission `operate`") && body.contains("muster operator set prometheus"),
        "{body}"
    );
    assert_eq!(ask(&["-H", "Authorization: Bearer wrong"], "/api/v1/clusters").0, "401");
    let certificate =
        sandbox.muster(&["operator", "add", "laptop", "--role", "operate", "--certificate"]).success().stdout;
    let certificate = sandbox.write("laptop.pem", &certificate);
    let (_, health) = ask(&["--cert", utf8(&certificate)], "/api/v1/health");
    assert!(health.contains(r#""caller":"laptop","role":"operate""#), "{health}");
    assert!(sandbox.muster(&["operator", "ls"]).success().stdout.contains("certificate"));
    for name in ["laptop", "prometheus"] {
        sandbox.muster(&["operator", "rm", name]).success();
    }
    assert_eq!(ask(&["-H", &header], "/api/v1/clusters").0, "401");
    // A new operator with the same name does not inherit the old credentials.
    sandbox.muster(&["operator", "add", "laptop", "--role", "operate", "--certificate"]).success();
    assert_eq!(ask(&["--cert", utf8(&certificate)], "/api/v1/clusters").0, "401");
    serving.end().success();
}

#[test]
fn systemd_is_notified_of_the_state() {
    let sandbox = new_sandbox();
    let path = sandbox.root().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let reported = || {
        let mut buffer = [0; 100];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    };
    let mut command = sandbox.command(&["serve", "--listen", "127.0.0.1:0"]);
    command.env("NOTIFY_SOCKET", &path);
    let running = muster_testkit::Running::start(command);
    assert_eq!(reported(), "READY=1");
    running.signal(nix::sys::signal::Signal::SIGTERM);
    assert_eq!(reported(), "STOPPING=1");
    running.wait().success();
}

#[test]
fn there_is_one_controller_and_none_after_its_end() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let second = sandbox.muster(&["serve", "--listen", "127.0.0.1:0"]).exits(1);
    assert!(second.stderr.contains("already") && second.stderr.contains(&serving.socket), "{second}");
    let (status, body) = serving.ask(&[], "/api/v1/clusters/nowhere");
    assert_eq!(status, "404", "{body}");
    let socket = serving.socket.clone();
    serving.end().success();
    assert!(!std::path::Path::new(&socket).exists());
    // A killed controller leaves its socket, which does not prevent a new start.
    let serving = Serving::start(&sandbox, &[]);
    serving.running.kill();
    assert!(std::path::Path::new(&socket).exists());
    sandbox.muster(&["down", "nowhere", "--yes"]).exits(1);
    Serving::start(&sandbox, &[]).end().success();
}
