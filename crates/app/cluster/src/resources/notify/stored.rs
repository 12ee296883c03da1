//! Stores the targets of a cluster's notifications, and why the last attempt to reach each has failed.

use std::collections::BTreeMap;

use muster_app::units::duration;
use muster_engine::notify::{Heartbeat, Mail, Notify, WebAddress};
use muster_store::{Documents, StoreError, Write};
use serde::Serialize;

/// Begins the names of targets, in plans and conditions.
pub const PREFIX: &str = "notify.";
/// The document in which the controller keeps the problems that it has reported, and its unsent messages.
pub const OUTBOX: &str = "notify-outbox";
const SETTINGS: &str = "notify";
const FAILURES: &str = "notify-failures";

/// One entry of the section `notify`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Setting {
    Mail(Mail),
    Webhook(WebAddress),
    Heartbeat(Heartbeat),
}

/// Keyed by names such as `notify.mail` and `notify.webhook-1`.
pub type Settings = BTreeMap<String, Setting>;

impl Setting {
    pub fn is_heartbeat(&self) -> bool {
        matches!(self, Self::Heartbeat(_))
    }

    /// The name of the secret that it needs.
    pub fn secret(&self) -> Option<&str> {
        match self {
            Self::Mail(mail) => mail.login.as_ref().map(|login| login.secret.as_str()),
            Self::Webhook(url) | Self::Heartbeat(Heartbeat { url, .. }) => match url {
                WebAddress::Url(_) => None,
                WebAddress::Secret(name) => Some(name),
            },
        }
    }

    /// Contains no secret, and no path of a URL.
    pub fn description(&self) -> String {
        match self {
            Self::Mail(mail) => format!("mail to {} through {}", mail.to.join(", "), mail.server),
            Self::Webhook(url) => format!("messages to {url}"),
            Self::Heartbeat(Heartbeat { url, every }) => {
                format!("a heartbeat to {url} every {}", duration(every.as_millis()))
            }
        }
    }
}

/// The targets of the last `up`. All functions here take the documents of the cluster.
pub fn settings(documents: &Documents) -> Result<Settings, StoreError> {
    Ok(by_name(&section(documents)?))
}

/// Records the result of an attempt; `problem` is `None` after a success.
pub fn record_attempt(documents: &Documents, target: &str, problem: Option<&str>) -> Result<(), StoreError> {
    documents.update_json(FAILURES, |failures: &mut BTreeMap<String, String>| match problem {
        Some(problem) => drop(failures.insert(target.to_owned(), problem.to_owned())),
        None => drop(failures.remove(target)),
    })
}

pub(super) fn failures(documents: &Documents) -> Result<BTreeMap<String, String>, StoreError> {
    Ok(documents.json(FAILURES)?.unwrap_or_default())
}

pub(super) fn section(documents: &Documents) -> Result<Notify, StoreError> {
    Ok(documents.json(SETTINGS)?.unwrap_or_default())
}

/// Also forgets the failures of the targets that change.
pub(super) fn store(documents: &Documents, new: &Notify) -> Result<(), StoreError> {
    let old = section(documents)?;
    if old == *new {
        return Ok(());
    }
    let writes = if *new == Notify::default() {
        [SETTINGS, FAILURES, OUTBOX].map(|name| Write::Remove { name: name.to_owned() }).into()
    } else {
        let (before, after) = (by_name(&old), by_name(new));
        let mut failures = failures(documents)?;
        failures.retain(|name, _| before.get(name) == after.get(name));
        vec![Write::json(SETTINGS, new)?, Write::json(FAILURES, &failures)?]
    };
    documents.commit(writes).map(drop)
}

pub(super) fn by_name(section: &Notify) -> Settings {
    let mut all = Settings::new();
    all.extend(section.mail.clone().map(|mail| (format!("{PREFIX}mail"), Setting::Mail(mail))));
    for (index, url) in section.webhooks.iter().enumerate() {
        all.insert(format!("{PREFIX}webhook-{}", index + 1), Setting::Webhook(url.clone()));
    }
    all.extend(section.heartbeat.clone().map(|it| (format!("{PREFIX}heartbeat"), Setting::Heartbeat(it))));
    all
}
