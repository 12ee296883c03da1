//! The controller with real clients: curl, the program itself locally and remotely, and nodes that are killed.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod commands;
mod copies;
mod documents;
mod encodings;
mod errors;
mod forward;
mod guards;
mod guide;
mod healing;
mod openapi;
mod operations;
mod permissions;
mod python;
mod schedules;
mod shared;
mod tasks;
mod team;
mod web;
mod workers;

use std::path::Path;
use std::process::Command;

use muster_testkit::{Output, PATIENCE, Running, Sandbox, program};
use serde_json::Value;

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}

/// A running controller with its addresses.
struct Serving {
    running: Running,
    socket: String,
    address: String,
    fingerprint: String,
}

impl Serving {
    fn start(sandbox: &Sandbox, words: &[&str]) -> Self {
        let mut running = sandbox.start(&[&["serve", "--jsonl", "--listen", "127.0.0.1:0"], words].concat());
        let line = running.wait_line(PATIENCE, |_| true);
        let line = line.unwrap_or_else(|| panic!("it did not start: {}", running.stderr()));
        let said: Value = serde_json::from_str(&line).unwrap();
        let text = |key: &str| said[key].as_str().unwrap().to_owned();
        let (socket, address, fingerprint) = (text("socket"), text("address"), text("fingerprint"));
        Self { running, socket, address, fingerprint }
    }

    /// Asks it to shut down, and waits until it has.
    fn end(self) -> Output {
        self.running.signal(nix::sys::signal::Signal::SIGTERM);
        self.running.wait()
    }

    /// The status and the body that curl gets through the socket.
    fn ask(&self, words: &[&str], path: &str) -> (String, String) {
        curl(&[&["--unix-socket", &self.socket], words].concat(), &format!("http://muster{path}"))
    }
}

fn curl(words: &[&str], url: &str) -> (String, String) {
    let output = Command::new("curl").args(["-sS", "-w", "\n%{http_code}"]).args(words).arg(url).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    let (body, status) = text.rsplit_once('\n').unwrap();
    (status.to_owned(), format!("{body}{errors}"))
}

fn utf8(path: &Path) -> &str {
    path.to_str().unwrap()
}
