//! Makes sure that the key with which Muster logs in to a host works during and after its time in the cluster.

use muster_ssh::install::PublicKey;
use muster_ssh::{Session, SshError};
use muster_types::shell::quote;

use crate::host;
use crate::provider::SshProvider;
use crate::record::Record;

/// Runs with the rights of the account. `only_in_block KEY` prints the lines with this text that only the cluster's block has.
const FUNCTIONS: &str = r#"file=~/.ssh/authorized_keys range='/^# muster-config: begin/,/^# muster-config: end/'
block() { [ ! -f "$file" ] || sed -n "${range}p" "$file" 2>/dev/null; }
only_in_block() { sed "${range}d" "$file" | grep -v '^[[:space:]]*#' | grep -qF -e "$1" || block | grep -F -e "$1"; }
"#;

impl SshProvider {
    /// The key outlives the cluster: by then, it may be the only way to log in.
    pub(crate) async fn install_key(&self, session: &Session) -> Result<(), SshError> {
        if !session.is_by_password() {
            return Ok(());
        }
        let key = session.public_key().await?;
        note_key(session, &key.name).await?;
        self.logins.client.install_key(session.target(), &key).await
    }

    /// On a controller: the key with which the person who has sent the command logs in to this account. Nobody could reach the
    /// controller's host without such a key.
    pub(crate) async fn personal_key(&self, session: &Session) -> Option<PublicKey> {
        let offered = &self.owner.controller.as_ref()?.personal_keys;
        let authorized = session.run("grep -v '^[[:space:]]*#' ~/.ssh/authorized_keys").await.ok()?.text().ok()?;
        let is_authorized = |line: &&String| line.split_whitespace().nth(1).is_some_and(|key| authorized.contains(key));
        let line = offered.iter().find(is_authorized)?;
        Some(PublicKey { name: line.split_whitespace().nth(2).unwrap_or("of SSH").to_owned(), line: line.clone() })
    }

    /// Before the cluster's keys are removed: if the key of this log-in is only among them, it gets a line of its own.
    pub(crate) async fn keep_key(&self, root: &Session, record: &Record) -> Result<(), SshError> {
        let own = Box::pin(self.logins.client.connect(root.target())).await?;
        let run = async |script: &str| own.run(&format!("{FUNCTIONS}{script}")).await?.text();
        if run("block; exit 0").await?.is_empty() {
            return Ok(());
        }
        let accepted = match self.personal_key(&own).await {
            None => Box::pin(self.logins.client.accepted_key(root.target())).await,
            personal => personal,
        };
        let Some(key) = accepted.or(own.public_key().await.ok()) else { return Ok(()) };
        let Some(text) = key.line.split_whitespace().nth(1).map(quote) else { return Ok(()) };
        let is_ours = |found: crate::claim::Found| found.claim.is_some_and(|claim| claim.token == record.token);
        if run(&format!("only_in_block {text}; exit 0")).await?.is_empty() || !host::look(root).await.is_ok_and(is_ours)
        {
            return Ok(());
        }
        note_key(root, &key.name).await?;
        // Hosts may share the home.
        let _one = self.shared_files.lock().await;
        let add = r#"[ -z "$(tail -c 1 "$file")" ] || echo >>"$file"; printf '%s\n' "$lines" | cat >>"$file""#;
        run(&format!("lines=$(only_in_block {text}) && [ -n \"$lines\" ] || exit 0\n{add}")).await.map(drop)
    }
}

async fn note_key(root: &Session, name: &str) -> Result<(), SshError> {
    host::note_remaining(root, &format!("your key {name} in ~{}/.ssh/authorized_keys", root.resolved().user)).await
}
