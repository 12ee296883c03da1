//! Removes secrets from text. The states that nodes report are cleaned when they arrive, so no view has to do that.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::{CheckEvent, EventBody, StatusReply};
use muster_pki::{PkiError, Secrets};
use muster_store::Documents;
use muster_types::Redacted;
use muster_types::shell::quote;
use parking_lot::{Mutex, RwLock};

use crate::Members;

/// Replaces a secret.
pub const MARK: &str = "<secret>";
/// Shorter values that nodes publish are not replaced, since they may occur by chance.
pub(crate) const BYTES_MIN: usize = 8;
/// A shorter secret is replaced only where it is a whole word.
pub(crate) const IN_WORDS_BYTES_MIN: usize = 4;

/// Replaces secrets in texts. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct Redactor {
    /// Longest first, since one may be part of another.
    values: Arc<RwLock<Vec<Redacted<String>>>>,
    /// The derived values that the state does not have yet.
    unstored: Arc<Mutex<Vec<Redacted<String>>>>,
}

/// Minimum length at which single lines of a multi-line secret are replaced, too, since logs contain single lines.
const LINE_BYTES_MIN: usize = 16;

/// Other forms in which a secret may occur: single lines, or the whole in base64 or as a shell has it in quotes.
fn forms(value: &Redacted<String>) -> Vec<Redacted<String>> {
    let text = value.expose();
    // The BEGIN and END lines of keys and certificates are not secret.
    let lines = text.lines().filter(|line| line.len() >= LINE_BYTES_MIN && !line.starts_with("-----"));
    let lines = lines.filter(|_| text.contains('\n')).map(str::to_owned);
    let encoded = (text.len() >= IN_WORDS_BYTES_MIN).then(|| STANDARD.encode(text));
    let quoted = text.contains('\'').then(|| quote(text));
    lines.chain(encoded).chain(quoted).map(Redacted::new).collect()
}

/// Leaves the marks of other secrets alone, since a short secret may be a part of the mark.
fn replace(text: &str, secret: &str) -> String {
    if secret.len() >= BYTES_MIN {
        return text.replace(secret, MARK);
    }
    let parts: Vec<String> = text.split(MARK).map(|part| replace_short(part, secret)).collect();
    parts.join(MARK)
}

fn replace_short(text: &str, secret: &str) -> String {
    let mut replaced = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(secret) {
        let end = start + secret.len();
        let is_in_word =
            text[..start].ends_with(char::is_alphanumeric) || text[end..].starts_with(char::is_alphanumeric);
        if secret.len() >= IN_WORDS_BYTES_MIN || !is_in_word {
            replaced.extend([&text[copied..start], MARK]);
            copied = end;
        }
    }
    replaced + &text[copied..]
}

impl Redactor {
    pub fn new(values: Vec<Redacted<String>>) -> Self {
        let redactor = Self::default();
        redactor.add(values);
        redactor
    }

    pub fn add(&self, mut added: Vec<Redacted<String>>) {
        let forms: Vec<_> = added.iter().flat_map(forms).collect();
        added.extend(forms);
        added.retain(|value| !value.expose().trim().is_empty());
        let mut values = self.values.write();
        values.append(&mut added);
        values.sort_by(|a, b| (b.expose().len(), b.expose()).cmp(&(a.expose().len(), a.expose())));
        values.dedup();
    }

    /// Adds values that templates have computed from secrets.
    pub(crate) fn add_derived(&self, values: Vec<Redacted<String>>) {
        if !values.is_empty() {
            self.unstored.lock().extend(values.iter().cloned());
            self.add(values);
        }
    }

    /// Adds the new ones of these to the cluster's secrets, for commands that render nothing.
    pub fn store_derived(&self, pki: &Documents) -> Result<(), PkiError> {
        let mut unstored = self.unstored.lock();
        if !unstored.is_empty() {
            Secrets::add_derived(pki, &unstored)?;
            unstored.clear();
        }
        Ok(())
    }

    /// Adds the values that these nodes have published.
    pub fn learn(&self, members: &Members) {
        self.add_published(members.0.values().flat_map(|member| member.values.published()).cloned().collect());
    }

    /// Nodes also publish numbers and states, which are no secrets.
    pub fn add_published(&self, mut values: Vec<Redacted<String>>) {
        values.retain(|value| value.expose().len() >= BYTES_MIN);
        self.add(values);
    }

    /// Replaces the secrets in a text.
    pub fn clean(&self, text: &mut String) {
        for value in self.values.read().iter().map(Redacted::expose) {
            if text.contains(value) {
                *text = replace(text, value);
            }
            // Agents shorten long lines, possibly within a secret.
            if text.contains('…') && text.contains(&value[..value.floor_char_boundary(BYTES_MIN)]) {
                let mut beginnings = (BYTES_MIN..value.len().min(text.len())).rev().filter_map(|end| value.get(..end));
                if let Some(cut) = beginnings.find(|cut| text.split('…').rev().skip(1).any(|part| part.ends_with(cut)))
                {
                    *text = text.replace(&format!("{cut}…"), MARK);
                }
            }
        }
    }

    pub fn cleaned(&self, text: &str) -> String {
        let mut text = text.to_owned();
        self.clean(&mut text);
        text
    }

    pub fn clean_status(&self, mut status: StatusReply) -> StatusReply {
        let details = status.config.iter_mut().flat_map(|config| &mut config.steps).flat_map(|step| &mut step.detail);
        let failing = status.health.iter_mut().flat_map(|health| &mut health.failing);
        details.chain(failing).chain(&mut status.remark).for_each(|text| self.clean(text));
        status
    }

    pub fn clean_check(&self, mut event: CheckEvent) -> CheckEvent {
        event.reason.iter_mut().chain([&mut event.check]).for_each(|text| self.clean(text));
        event
    }

    pub fn clean_services(&self, status: &mut muster_failover::NodeStatus) {
        let incidents = status.incidents.values_mut().map(|incident| &mut incident.text);
        incidents
            .chain(status.failures.values_mut())
            .chain(status.balancer_problems.values_mut())
            .chain(&mut status.problem)
            .for_each(|text| self.clean(text));
    }

    pub fn clean_event(&self, body: &mut EventBody) {
        if self.values.read().is_empty() {
            return;
        }
        match body {
            EventBody::Image { step, detail, .. } => {
                self.clean(step);
                self.clean(detail);
            }
            EventBody::Phase { waiting_for, reason, .. } => {
                self.clean(waiting_for);
                self.clean(reason);
            }
            EventBody::Step { step, .. } => self.clean(step),
            EventBody::Output { text, step, .. } => {
                self.clean(text);
                self.clean(step);
            }
            EventBody::Warning { message, .. } | EventBody::Checked { found: message, .. } => self.clean(message),
            EventBody::Health { condition, .. } => self.clean(&mut condition.cause),
            EventBody::Planned { changes, .. } => changes.iter_mut().for_each(|change| self.clean(change)),
            EventBody::Decided { reason, .. } => self.clean(reason),
            EventBody::Called { error, .. } => error.iter_mut().for_each(|error| self.clean(error)),
            EventBody::Failed { step, message, log, hint, .. } => {
                for text in step.iter_mut().chain([message, hint]).chain(log) {
                    self.clean(text);
                }
            }
            EventBody::RunStarted { .. }
            | EventBody::Ordered { .. }
            | EventBody::Intent { .. }
            | EventBody::Recorded { .. }
            | EventBody::RunFinished { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_replaced_longest_first() {
        let secrets = ["swordfish", "swordfish-and-more"].map(|text| Redacted::new(text.to_owned()));
        let redactor = Redactor::new(secrets.into());
        let clean = |text| redactor.cleaned(text);
        assert_eq!(clean("key=swordfish;swordfish"), "key=<secret>;<secret>");
        assert_eq!(clean("swordfish-and-more"), "<secret>");
        assert_eq!(clean("denied: swordfis…"), "denied: <secret>");
        assert_eq!(clean("echo c3dvcmRmaXNo | base64 -d"), "echo <secret> | base64 -d");
        let key = "-----BEGIN KEY-----\nMIIEpAIBAAKCAQEAwJ\nzY=\n-----END KEY-----\n";
        let redactor = Redactor::new(vec![Redacted::new(key.to_owned())]);
        assert_eq!(redactor.cleaned("+ MIIEpAIBAAKCAQEAwJ"), "+ <secret>");
        assert_eq!(redactor.cleaned("-----END KEY-----"), "-----END KEY-----");
    }

    #[test]
    fn short_secrets_are_replaced_too() {
        let redactor =
            Redactor::new(["hunter2", "secret", "42", "it's"].map(|text| Redacted::new(text.to_owned())).into());
        assert_eq!(redactor.cleaned("mysql -phunter2 aHVudGVyMg=="), "mysql -p<secret> <secret>");
        assert_eq!(redactor.cleaned("pin=42, port 4200"), "pin=<secret>, port 4200");
        assert_eq!(redactor.cleaned(r"+ export A='it'\''s'"), "+ export A=<secret>");
        assert_eq!(redactor.cleaned(&redactor.cleaned("a secret")), "a <secret>");
    }
}
