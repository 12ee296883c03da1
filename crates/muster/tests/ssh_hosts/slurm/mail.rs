//! Mail about jobs, which a real SMTP server receives, and the report of their efficiency.

use std::process::Command;
use std::time::{Duration, SystemTime};

use muster_testkit::{Certificate, MailSecurity, MailServer, PATIENCE, Running, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::campus::{Campus, HEAD};
use crate::lab::assert_says;

const SENDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../recipes/slurm/mail/send.py");

/// The recipe's program that sends mail, without a cluster.
struct Sender {
    _process: Running,
    folder: TempDir,
}

impl Sender {
    /// `own` replaces the default settings. Each entry of `queued` is a subject and its recipients.
    fn start(own: &Value, queued: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = json!({
            "cluster": "lab", "from": "lab@example.org", "user": "", "password": "", "ca": "", "domain": "",
            "addresses": { "ada": "lovelace@example.org" },
        });
        settings.as_object_mut().unwrap().extend(own.as_object().unwrap().clone());
        fs_err::write(folder.path().join("settings"), settings.to_string()).unwrap();
        for (number, (subject, recipients)) in queued.iter().enumerate() {
            let path = folder.path().join(format!("{number:04}.mail"));
            fs_err::write(&path, [subject, recipients, "1", "ada", "Began", ""].join("\0")).unwrap();
            let file = fs_err::File::open(path).unwrap().into_parts().0;
            file.set_modified(SystemTime::now() - Duration::from_mins(1)).unwrap();
        }

        let mut command = Command::new("python3");
        command.current_dir(folder.path()).args([SENDER, "settings", ".", "warning"]);
        Self { _process: Running::start(command), folder }
    }

    fn wait_warning(&self, text: &str) {
        let read = || fs_err::read_to_string(self.folder.path().join("warning")).ok();
        wait_for(text, PATIENCE, || read().filter(|warning| warning.contains(text)));
    }
}

#[test]
fn a_password_goes_only_to_a_relay_with_a_valid_certificate() {
    let certificate = Certificate::new();
    let ca = fs_err::read_to_string(certificate.file()).unwrap();
    for (scheme, security, ca, failure) in [
        ("smtp", MailSecurity::StartTls(&certificate), ca.as_str(), None),
        ("smtps", MailSecurity::Tls(&certificate), &ca, None),
        ("smtp", MailSecurity::StartTls(&certificate), "", Some("CERTIFICATE_VERIFY_FAILED")),
        ("smtps", MailSecurity::Tls(&certificate), "", Some("CERTIFICATE_VERIFY_FAILED")),
        ("smtp", MailSecurity::None, &ca, Some("STARTTLS extension not supported")),
    ] {
        let server = MailServer::with_security("127.0.0.1:0", security);
        let relay = format!("{scheme}://localhost:{}", server.port());
        let settings = json!({ "relay": relay, "user": "lab", "password": MailServer::PASSWORD, "ca": ca });
        let sender = Sender::start(&settings, &[("Began", "ada")]);
        if let Some(failure) = failure {
            sender.wait_warning(failure);
            assert_eq!(server.passwords_received(), 0);
        } else {
            let mail = &server.wait_mails(1)[0];
            assert_eq!((mail.user.as_deref(), mail.is_encrypted), (Some("lab"), true));
        }
    }
}

#[test]
fn mail_waits_for_the_relay_but_not_for_a_wrong_address() {
    let mut server = MailServer::start("127.0.0.1:0");
    server.stop();
    let queued = [
        ("first", "nobody"),
        ("second", "unknown@example.org"),
        ("Name=größe\r\nBcc: other@example.org", "ada,ben@example.org"),
    ];
    let sender = Sender::start(&json!({ "relay": server.url() }), &queued);
    sender.wait_warning("Connection refused");

    server.restart();
    sender.wait_warning("the relay has refused unknown@example.org: 550");
    let mails = server.mails();
    assert_eq!(mails.len(), 1);
    assert_eq!(mails[0].to, ["lovelace@example.org", "ben@example.org"]);
    assert_eq!(mails[0].subject, "[lab] Name=größe  Bcc: other@example.org");
}

#[test]
fn deferred_mail_does_not_hold_up_other_mail() {
    let server = MailServer::start("127.0.0.1:0");
    let mut queued = vec![("task", "later@example.org"); 120];
    queued.push(("last", "ada"));
    let sender = Sender::start(&json!({ "relay": server.url() }), &queued);
    assert_eq!(server.wait_mails(1)[0].subject, "[lab] last");
    sender.wait_warning("the relay has deferred it");
    assert!(sender.folder.path().join("0000.mail").exists());
}

#[test]
fn a_password_that_is_not_ascii_reaches_the_relay() {
    let certificate = Certificate::new();
    let ca = fs_err::read_to_string(certificate.file()).unwrap();
    let server = MailServer::with_security("127.0.0.1:0", MailSecurity::StartTls(&certificate));
    let relay = format!("localhost:{}", server.port());
    let settings = json!({ "relay": relay, "user": "lab", "password": "Schlüssel", "ca": ca });
    Sender::start(&settings, &[("Began", "ada")]).wait_warning("credentials invalid");
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_send_mail_with_their_efficiency() {
    let campus = Campus::new();
    let warnings = "cat /run/muster/warnings/slurm-mail /run/muster/warnings/slurm-relay | grep -c 'asked for mail'";
    let with_relay = |server: &MailServer| {
        campus.up(&format!("mail: {{ relay: '{}', from: lab@example.org, domain: example.org }}", server.url()))
    };
    let wait = "until test -e go; do sleep 0.5; done";
    let finish = |job: &str| campus.user("student", &format!("touch {job}/go"));
    campus.up("");

    let job = campus.start_job("--mail-type=ALL -t 60 -J sum", &format!("timeout 7 sha256sum /dev/zero; {wait}"));
    campus.until(HEAD, warnings, "1");
    assert_says(&campus.muster("status"), &["a job has asked for mail"]);

    let first = MailServer::start("10.91.0.1:0");
    with_relay(&first);
    finish(&job);
    let mail = &first.wait_mails(1)[0];
    assert_eq!((mail.from.as_str(), mail.to[0].as_str()), ("lab@example.org", "student@example.org"));
    assert!(mail.subject.contains("Name=sum Ended"), "{mail:?}");
    let report = campus.user("student", &format!("slurm-efficiency {job}"));
    assert!(mail.body.replace('\r', "").contains(&report), "{mail:?}\n{report}");
    let row: Vec<&str> = report.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!([row[2], row[7], row[10]], ["COMPLETED", "50M", "sum"], "{report}");
    for share in [row[6], row[9]] {
        assert!((1..100).contains(&share.trim_end_matches('%').parse::<u8>().unwrap()), "{report}");
    }
    campus.until(HEAD, warnings, "0");

    let job = campus.start_job("--mail-type=END --mail-user=other@example.org", wait);
    let second = MailServer::start("10.91.0.1:0");
    with_relay(&second);
    finish(&job);
    assert_eq!(second.wait_mails(1)[0].to, ["other@example.org"]);

    let job = campus.start_job("--mail-type=END", wait);
    campus.up("");
    finish(&job);
    campus.until_state(&job, "COMPLETED");
    campus.until(HEAD, warnings, "1");
    campus.until(HEAD, "ls /etc/slurm/mail.json; systemctl is-active slurm-mail", "inactive");
    assert_eq!((first.mails().len(), second.mails().len()), (1, 1));
}
