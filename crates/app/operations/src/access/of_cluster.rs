//! Finds and ends the access of a person in one cluster.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::OwnerLogin;
use muster_api::access::{
    AccountState, Credentials, Endings, FIND_ACCESS, FoundAccess, FoundKey, KeySearch, LIST_KEYS, NodeKeys,
};
use muster_app::error::Failure;
use muster_cluster::agents::on_each;
use muster_cluster::context::Context;
use muster_cluster::open::{EngineOptions, Opened, cluster_file};
use muster_cluster::resources::{learning, people};
use muster_cluster::rotation::holders::{self, Holder};
use muster_engine::compile::Compiled;
use muster_engine::endings;
use muster_store::{ClusterRecord, NodeRecord};
use muster_types::NodeName;

use super::person::PersonRequest;
use super::report::{AccessItem, AccessReport};

pub(super) struct ClusterAccess {
    pub(super) opened: Opened,
    file: Option<Compiled>,
    /// Those that answer.
    records: Vec<NodeRecord>,
    found: BTreeMap<NodeName, FoundAccess>,
    pub(super) listed: BTreeMap<NodeName, NodeKeys>,
    /// Those before this command.
    pub(super) endings: Endings,
    pub(super) holders: Vec<Holder>,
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
        let (file, records) = (cluster_file::look_at_saved(record, context).await, opened.nodes().await?);
        let endings = endings::read(&context.pki(&record.name))?;
        let holders = holders::list(&opened).await?;
        let (found, listed, silent, profiles, sessions) = Default::default();
        Ok(Self { opened, file, records, found, listed, endings, holders, silent, profiles, sessions })
    }

    pub(super) async fn list_keys(&mut self, mut search: KeySearch) -> Result<(), Failure> {
        for person in self.endings.in_force() {
            search.accounts.extend(person.shared_accounts.iter().chain(&person.account).cloned());
        }
        let (links, search) = (self.opened.links()?, &search);
        let mut answering = BTreeSet::new();
        for (record, answer) in
            on_each(&links, &self.records, |_, link| async move { link.ask(&LIST_KEYS, search).await }).await
        {
            match answer {
                Ok(listed) => drop(self.listed.insert(record.name.clone(), listed)),
                Err(error) => {
                    self.silent.push((record.name.clone(), error.to_string()));
                    continue;
                }
            }
            answering.insert(record.name.clone());
        }
        self.records.retain(|record| answering.contains(&record.name));
        self.found.retain(|node, _| answering.contains(node));
        Ok(())
    }

    pub(super) async fn ask(&mut self, person: &Credentials) -> Result<(), Failure> {
        let links = self.opened.links()?;
        self.found.clear();
        for (record, answer) in
            on_each(&links, &self.records, |_, link| async move { link.ask(&FIND_ACCESS, person).await }).await
        {
            match answer {
                Ok(found) => drop(self.found.insert(record.name.clone(), found)),
                Err(error) => self.silent.push((record.name.clone(), error.to_string())),
            }
        }
        self.records.retain(|record| self.found.contains_key(&record.name));
        Ok(())
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (&NodeName, &FoundKey)> {
        self.listed.iter().flat_map(|(node, listed)| listed.keys.iter().map(move |key| (node, key)))
    }

    /// The other people whom comments in the person's account name.
    pub(super) fn others_named(&self) -> impl Iterator<Item = &str> {
        self.found.values().flat_map(|found| &found.keys_of_others).map(FoundKey::named_user)
    }

    pub(super) fn has_listed_all(&self) -> bool {
        self.silent.is_empty() && self.records.len() == self.listed.len()
    }

    pub(super) fn account_on(&self, node: &NodeName, account: &str) -> Option<AccountState> {
        self.listed.get(node)?.accounts.get(account).copied()
    }

    /// Names the places where further keys may be.
    pub(super) fn add_gaps(&self, report: &mut AccessReport) {
        for NodeRecord { name: node, .. } in &self.records {
            let mut add = |name: &str, detail: &str| {
                AccessItem::new("key", name, detail).of(&self.opened.name).add_to(&mut report.remaining, node);
            };
            let listed = self.listed.get(node);
            for program in listed.iter().flat_map(|listed| &listed.key_commands) {
                add(program, "sshd also takes keys from this program; remove them at its source");
            }
            for gap in listed.iter().flat_map(|listed| &listed.gaps) {
                add("not searched", gap);
            }
        }
    }

    /// Names the nodes that have not answered, or could not examine everything.
    pub(super) fn add_problems(&self, report: &mut AccessReport) {
        let found = self.found.iter().map(|(node, found)| (node, &found.problems));
        let all = found.chain(self.listed.iter().map(|(node, listed)| (node, &listed.problems)));
        let problems: BTreeSet<(NodeName, String)> =
            all.flat_map(|(node, problems)| problems.iter().map(move |it| (node.clone(), it.clone()))).collect();
        report.add_unreached(&self.opened.name, Ok(problems));
        report.add_unreached(&self.opened.name, Ok(self.silent.clone()));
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
    pub(super) fn add_profiles(&mut self, request: &PersonRequest, report: &mut AccessReport) -> Result<(), Failure> {
        let network = self.opened.providers.vpn().map(muster_engine::vpn::Vpn::read).transpose()?.flatten();
        let all = network.iter().flat_map(|network| &network.people);
        for (name, profile) in all {
            if request.doubts(name, profile.owner.as_deref()) {
                report.add_doubtful("profile", name);
            }
            if !request.means(name, profile.owner.as_deref()) {
                continue;
            }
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
            // Nodes carry out all endings again with each new one.
            for other in self.endings.in_force().filter(|other| other.person != *name) {
                let is_open = |account: &&String| self.account_on(node, account) == Some(AccountState::Open);
                let detail =
                    format!("is open, although it has ended; `muster access allow {}` keeps it so", other.person);
                ending.extend(other.account.iter().filter(is_open).map(|account| item("account", account, &detail)));
            }
            ending.extend(found.logins.iter().map(|path| item("login", name, &format!("in {path}"))));
            for session in &found.sessions {
                let (account, process) = (&session.account, session.process);
                let unknown = format!("process {process} of sshd; no log says whose it is");
                let is_shared = shared.contains(account) || person.shared_accounts.contains(account);
                if session.is_attributed {
                    ending.push(item("session", account, &format!("process {process} of sshd")));
                } else if all_sessions && (is_shared || !session.is_logged) {
                    ending.push(item("session", account, &unknown));
                    self.sessions.entry(node.clone()).or_default().push(process);
                } else if is_shared {
                    remaining.push(item("session", account, &format!("{unknown}, and `--all-sessions` closes it")));
                }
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
        }
        let lines = self.file.iter().flat_map(|file| people::granting_lines(file, person));
        report.remaining.extend(lines.map(|line| item("line", &line, "remove it: it grants access in a new cluster")));
        self.add_problems(report);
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
