//! Finds out which of the user's keys a host accepts.

use tokio::process::Command;

use crate::connection::Purpose;
use crate::install::first_contact::{PublicKey, output};
use crate::{Client, Target};

impl Client {
    /// Logs in anew. `None` if that fails, or if it does not use exactly one plain key that is known here.
    pub async fn accepted_key(&self, target: &Target) -> Option<PublicKey> {
        let session = self.connect(target).await.ok()?;
        if session.is_by_password() {
            return None;
        }
        let folder = tempfile::tempdir().ok()?;
        let log = folder.path().join("log");
        let mut command = self.settings().command();
        command.args(["-v", "-o", "FingerprintHash=sha256", "-E"]).arg(&log);
        drop(self.open(command, target, Purpose::Commands, session.jump()).await.ok()?);

        let log = fs_err::read_to_string(log).ok()?;
        let accepted = accepted_fingerprint(&log)?;
        let file = folder.path().join("key.pub");
        for key in session.usable_keys().await {
            fs_err::write(&file, &key.line).ok()?;
            let described = output(Command::new("ssh-keygen").args(["-l", "-E", "sha256", "-f"]).arg(&file)).await;
            if described.split_whitespace().nth(1) == Some(accepted) && !described.contains("-CERT)") {
                return Some(key);
            }
        }
        None
    }
}

/// A certificate has the fingerprint of its key, but needs the line of its CA.
fn accepted_fingerprint(log: &str) -> Option<&str> {
    let mut accepted = log.lines().filter_map(|line| line.strip_prefix("debug1: Server accepts key: "));
    let only = accepted.next().filter(|line| !line.contains("-CERT ") && accepted.next().is_none())?;

    // A private key without a public one is tried without a question, after an accepted key that could not sign.
    let (_, later) = log.rsplit_once(only)?;
    if later.contains("Trying private key") || later.contains("Next authentication method") {
        return None;
    }
    only.split_whitespace().rfind(|word| word.starts_with("SHA256:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_plain_key_is_certain() {
        let line = "debug1: Server accepts key: /root/id ED25519 SHA256:abc explicit\r\n";
        assert_eq!(accepted_fingerprint(line), Some("SHA256:abc"));
        assert_eq!(accepted_fingerprint(&line.repeat(2)), None);
        assert_eq!(accepted_fingerprint(&line.replace("ED25519", "ED25519-CERT")), None);
        assert_eq!(accepted_fingerprint(&format!("{line}debug1: Trying private key: /root/other\r\n")), None);
    }
}
