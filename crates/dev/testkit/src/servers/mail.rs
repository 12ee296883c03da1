//! Runs aiosmtpd, a real SMTP server, and returns the mail that it has received.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::{Certificate, TOOLS};
use crate::{PATIENCE, skipped, wait_for};

const SCRIPT: &str = include_str!("mail.py");

/// It accepts mail with and without a log-in, but refuses recipients named `unknown`, and defers those named `later`.
/// It ends when this is dropped.
pub struct MailServer {
    folder: TempDir,
    address: SocketAddr,
    /// For the script: `none`, `starttls` or `tls`, and then the files of a certificate.
    security: Vec<PathBuf>,
    process: Option<Child>,
}

#[derive(Clone, Copy)]
pub enum MailSecurity<'a> {
    None,
    StartTls(&'a Certificate),
    /// As for `smtps://`.
    Tls(&'a Certificate),
}

#[derive(Debug, Clone)]
pub struct Mail {
    pub from: String,
    pub to: Vec<String>,
    pub subject: String,
    pub body: String,
    /// Who has logged in.
    pub user: Option<String>,
    pub is_encrypted: bool,
}

impl MailServer {
    /// Of every user.
    pub const PASSWORD: &str = "post office key";

    /// Listens in the network of this thread, without TLS. The port may be 0. Within `SshHosts::enter`, the hosts reach
    /// `10.91.0.1:0`.
    pub fn start(address: &str) -> Self {
        Self::with_security(address, MailSecurity::None)
    }

    pub fn with_security(address: &str, security: MailSecurity<'_>) -> Self {
        if !python().exists() {
            skipped("aiosmtpd is not installed; `cargo xtask setup` does it");
        }
        let security = match security {
            MailSecurity::None => vec!["none".into()],
            MailSecurity::StartTls(certificate) => vec!["starttls".into(), certificate.file(), certificate.key()],
            MailSecurity::Tls(certificate) => vec!["tls".into(), certificate.file(), certificate.key()],
        };
        let folder = tempfile::tempdir().expect("there is a place for temporary files");
        let address = address.parse().expect("it is an address with a port");
        let mut server = Self { folder, address, security, process: None };
        server.restart();
        server
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// `smtp://ADDRESS:PORT`.
    pub fn url(&self) -> String {
        format!("smtp://{}", self.address)
    }

    /// The oldest first, also those from before a restart.
    pub fn mails(&self) -> Vec<Mail> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let mail = |entry: Value| Mail {
            from: text(&entry["from"]).unwrap_or_default(),
            to: entry["to"].as_array().into_iter().flatten().filter_map(text).collect(),
            subject: text(&entry["subject"]).unwrap_or_default(),
            body: text(&entry["body"]).unwrap_or_default(),
            user: text(&entry["user"]),
            is_encrypted: entry["is_encrypted"] == true,
        };
        self.entries("mails").into_iter().map(mail).collect()
    }

    /// Returns all mails, once there are at least this many.
    pub fn wait_mails(&self, count: usize) -> Vec<Mail> {
        wait_for(&format!("mail number {count}"), PATIENCE, || Some(self.mails()).filter(|all| all.len() >= count))
    }

    /// How often it has got a password, right or wrong.
    pub fn passwords_received(&self) -> usize {
        self.entries("logins").len()
    }

    /// Connections are refused until `restart`.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).expect("a process of ours can be ended");
        }
    }

    /// At the same address.
    pub fn restart(&mut self) {
        self.stop();
        let log = self.folder.path().join("log");
        let mut command = Command::new(python());
        command.args(["-c", SCRIPT]).arg(self.folder.path());
        command.args([self.address.ip().to_string(), self.port().to_string()]).args(&self.security);
        command.env("PASSWORD", Self::PASSWORD).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(fs_err::File::create(&log).expect("a file can be made").into_parts().0);
        let process = self.process.insert(command.spawn().expect("Python can be started"));

        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("it is a pipe")).read_line(&mut line).expect("it can be read");
        let port = line.trim().parse().unwrap_or_else(|_| panic!("aiosmtpd ended: {:?}", fs_err::read_to_string(&log)));
        self.address.set_port(port);
    }

    fn entries(&self, file: &str) -> Vec<Value> {
        let text = fs_err::read_to_string(self.folder.path().join(file)).unwrap_or_default();
        // The last line may be unfinished.
        text.lines().map_while(|line| serde_json::from_str(line).ok()).collect()
    }
}

impl Drop for MailServer {
    fn drop(&mut self) {
        self.stop();
    }
}

fn python() -> PathBuf {
    Path::new(TOOLS).join("aiosmtpd/bin/python")
}
