//! Finds and ends the access of a person in one cluster.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::OwnerLogin;
use muster_api::access::{AccountState, Credentials, FIND_ACCESS, FoundAccess, FoundKey};
use muster_app::error::Failure;
use muster_cluster::agents::on_each;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::resources::{learning, people};
use muster_engine::compile::Compiled;
use muster_engine::endings;
use muster_store::{ClusterRecord, NodeRecord};
use muster_types::NodeName;

use super::report::{AccessItem, AccessReport};

pub(super) struct ClusterAccess {
    pub(super) opened: Opened,
    file: Option<Compiled>,
    /// Those that answer.
    records: Vec<NodeRecord>,
    found: BTreeMap<NodeName, FoundAccess>,
    silent: Vec<(NodeName, String)>,
    profiles: Vec<String>,
    /// Sessions that are closed although they may be somebody else's.
    sessions: BTreeMap<NodeName, Vec<i32>>,
}

impl ClusterAccess {
    pub(super) async fn open(record: &ClusterRecord, context: &Context) -> Result<Self, Failure> {
        let opened = context.open(Some(record.name.as_str())).await?;
        opened.authority()?;
        learning::learn_endings(&opened, |_| true, context).await?;
        let (file, records) = (saved_files::look(record, context).await, opened.nodes().await?);
        let (found, silent, profiles, sessions) = Default::default();
        Ok(Self { opened, file, records, found, silent, profiles, sessions })
    }

    pub(super) async fn ask(&mut self, person: &Credentials) -> Result<(), Failure> {
        let links = self.opened.links()?;
        self.found.clear();
        for (record, answer) in
            on_each(&links, &self.records, |_, link| async move { link.ask(&FIND_ACCESS, person).await }).await
        {
            match answer {
                Ok(found) => drop(self.found.insert(record.name.clone(), found)),
                Err(error) => self.silent.push((record.name.clone(), endings::explain(&error))),
            }
        }
        self.records.retain(|record| self.found.contains_key(&record.name));
        Ok(())
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &FoundKey> {
        self.found.values().flat_map(|found| &found.keys)
    }

    pub(super) fn has_account(&self) -> bool {
        self.found.values().any(|found| found.account.is_some())
    }

    pub(super) fn has_system_account(&self) -> bool {
        self.found.values().any(|found| found.account == Some(AccountState::System))
    }

    /// How the owner logs in to the existing hosts.
    pub(super) async fn logins(&self) -> Result<Vec<(NodeName, OwnerLogin)>, Failure> {
        let engine = &self.opened.engine("access", EngineOptions::default())?.engine;
        let login = |record, _| async move { Ok(engine.login_to_keep(record, self.file.as_ref()).await) };
        let logins = on_each(&self.opened.links()?, &self.records, login).await;
        Ok(logins.into_iter().filter_map(|(record, login)| Some((record.name.clone(), login.ok()?))).collect())
    }

    /// `is_meant` gets the name and the owner of each profile.
    pub(super) fn add_profiles(
        &mut self,
        is_meant: impl Fn(&str, Option<&str>) -> bool,
        report: &mut AccessReport,
    ) -> Result<(), Failure> {
        let network = self.opened.providers.vpn().map(muster_engine::vpn::Vpn::read).transpose()?.flatten();
        let all = network.iter().flat_map(|network| &network.people);
        for (name, profile) in all.filter(|(name, profile)| is_meant(name, profile.owner.as_deref())) {
            let item = AccessItem::new("profile", name, &format!("for the VPN, as {}", profile.address));
            item.of(&self.opened.name).add_to(&mut report.items, &profile.hub);
            self.profiles.push(name.clone());
        }
        Ok(())
    }

    /// `shared`: the accounts that the person's certificates name.
    pub(super) fn add_findings(
        &mut self,
        person: &Credentials,
        shared: &BTreeSet<String>,
        all_sessions: bool,
        report: &mut AccessReport,
    ) {
        let cluster = &self.opened.name;
        let item = |kind, name: &str, detail: &str| AccessItem::new(kind, name, detail).of(cluster);
        let name = &person.person;
        for (node, found) in &self.found {
            let (mut ending, mut remaining) = (Vec::new(), Vec::new());
            match found.account {
                Some(AccountState::Open) => ending.push(item("account", name, "can log in; its files stay")),
                Some(AccountState::Directory) => remaining.push(item("account", name, "disable it in its directory")),
                _ => {}
            }
            let keys: Vec<&FoundKey> = found.keys.iter().filter(|key| person.keys.contains(&key.key)).collect();
            for FoundKey { account, fingerprint, comment, .. } in &keys {
                ending.push(item("key", fingerprint, format!("{comment} logs in as {account}").trim()));
            }
            for FoundKey { fingerprint, comment, .. } in &found.keys_of_others {
                let detail =
                    format!("{comment} names somebody else; if it is a key of {name}, remove it from other accounts");
                remaining.push(item("key", fingerprint, &detail));
            }
            ending.extend(found.logins.iter().map(|path| item("login", name, &format!("in {path}"))));
            for session in &found.sessions {
                let (account, process) = (&session.account, session.process);
                let unknown = format!("process {process} of sshd; no log says whose it is");
                if session.is_attributed {
                    ending.push(item("session", account, &format!("process {process} of sshd")));
                } else if all_sessions {
                    ending.push(item("session", account, &unknown));
                    self.sessions.entry(node.clone()).or_default().push(process);
                } else if shared.contains(account) || keys.iter().any(|key| key.account == *account) {
                    remaining.push(item("session", account, &format!("{unknown}, and `--all-sessions` closes it")));
                }
            }
            for program in &found.key_commands {
                remaining.push(item(
                    "key",
                    program,
                    "sshd also takes keys from this program; remove them at its source",
                ));
            }
            if !found.jobs.is_empty() {
                let detail = format!(
                    "{} in Slurm, which still start and run; `scancel --user {name}` ends them",
                    found.jobs.len()
                );
                remaining.push(item("jobs", name, &detail));
            }
            if found.processes > 0 {
                remaining.push(item(
                    "processes",
                    name,
                    &format!("those without a terminal go on; `pkill -u {name}` ends them"),
                ));
            }
            for (new, list) in [(ending, &mut report.items), (remaining, &mut report.remaining)] {
                for item in new {
                    item.add_to(list, node);
                }
            }
            report.add_unreached(cluster, Ok(found.problems.iter().map(|problem| (node.clone(), problem.clone()))));
        }
        let lines = self.file.iter().flat_map(|file| people::granting_lines(file, person));
        report.remaining.extend(lines.map(|line| item("line", &line, "remove it: it grants access in a new cluster")));
        report.add_unreached(cluster, Ok(self.silent.clone()));
    }

    /// The endings are stored already.
    pub(super) async fn end(&self, report: &mut AccessReport, context: &Context) {
        let cluster = &self.opened.name;
        let context = &Context { cluster: Some(cluster.to_string()), ..context.clone() };
        for profile in &self.profiles {
            report.add_unreached(cluster, crate::vpn::people::remove(profile, context).await.map(|_| []));
        }
        report.add_unreached(cluster, people::send(&self.opened, &self.records, &self.sessions, context).await);
        report.add_unreached(cluster, Ok(self.silent.clone()));
    }
}
