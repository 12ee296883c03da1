//! Finds all access of a person in a state, ends it, and allows it again.

use std::collections::BTreeSet;

use muster_api::OwnerLogin;
use muster_api::access::{Credentials, Ending, Endings, KeySearch, is_name_of, resembles_name_of};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::installation::Installation;
use muster_cluster::resources::{learning, people};
use muster_cluster::state::operators;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_doc::suggest::closest;
use muster_engine::certificates::Occasion;
use muster_engine::endings;
use muster_pki::named::{Kind, NamedCa, Reason, Record};
use muster_types::{ClusterName, SignedDuration, Timestamp};

use super::holders;
use super::key_findings::{self, KeyFindings};
use super::key_owners::{KeyOwners, Owner};
use super::of_cluster::ClusterAccess;
use super::report::{AccessItem, AccessReport};
use crate::ca::authorities;
use crate::ca::changes::distribute;

/// The document with the names of all whose access has ever ended. Unlike the endings, it outlasts the clusters.
const ENDED_PEOPLE: &str = "ended-people";

pub struct PersonRequest {
    pub person: String,
    /// Names and fingerprints of items that are somebody else's, `account` and `login`.
    pub except: Vec<String>,
    /// The names of further operators, profiles and certificates that are the person's.
    pub also: Vec<String>,
    /// The fingerprints of further keys that are the person's.
    pub keys: Vec<String>,
    /// Also sessions of which no log says whose they are.
    pub all_sessions: bool,
}

/// What was found. Ending it ends nothing else.
pub struct PersonAccess {
    pub report: AccessReport,
    credentials: Credentials,
    certificates: Vec<(NamedCa, Vec<Record>)>,
    clusters: Vec<ClusterAccess>,
    /// With those that could not be opened.
    names: Vec<ClusterName>,
    owners: KeyOwners,
}

impl PersonRequest {
    pub(super) fn excepts(&self, name: &str) -> bool {
        self.except.iter().any(|other| other.eq_ignore_ascii_case(name))
    }

    /// `owner`: the person for whom the item was made, if that is recorded.
    pub(super) fn means(&self, name: &str, owner: Option<&str>) -> bool {
        let is_own = owner.map_or_else(|| is_name_of(&self.person, name), |it| it.eq_ignore_ascii_case(&self.person));
        (is_own || self.also.iter().any(|other| other.eq_ignore_ascii_case(name))) && !self.excepts(name)
    }

    /// Whether only the user can say whose item this is.
    pub(super) fn doubts(&self, name: &str, owner: Option<&str>) -> bool {
        owner.is_none() && resembles_name_of(&self.person, name) && !self.means(name, None) && !self.excepts(name)
    }
}

/// Changes nothing.
pub async fn find(request: &PersonRequest, context: &Context) -> Result<PersonAccess, Failure> {
    let person = request.person.to_lowercase();
    let account = (!request.excepts("account")).then(|| request.person.clone());
    let credentials =
        Credentials { person, account, spares_logins: request.excepts("login"), ..Credentials::default() };
    let (report, certificates, clusters, names, owners) = Default::default();
    let mut access = PersonAccess { report, credentials, certificates, clusters, names, owners };
    access.find_operators(request, context)?;
    let shared = access.find_certificates(request, context)?;

    for record in context.store()?.clusters().await? {
        let opened = Box::pin(ClusterAccess::open(&record, context)).await;
        let earlier = endings::read(&context.pki(&record.name))?;
        for earlier in earlier.in_force().filter(|earlier| earlier.person == request.person.to_lowercase()) {
            access.credentials.keys.extend(earlier.keys.clone());
            access.credentials.keys_of_account.extend(earlier.keys_of_account.clone());
            access.credentials.shared_accounts.extend(earlier.shared_accounts.clone());
            access.credentials.certificates.extend(earlier.certificates.clone());
        }
        match opened {
            Ok(cluster) => access.clusters.push(cluster),
            Err(failure) => access.report.add_unreached(&record.name, Err::<Vec<_>, _>(failure)),
        }
        access.names.push(record.name);
    }
    access.find_account(request).await?;
    if access.credentials.account.as_ref().is_some_and(|account| *account != access.credentials.person)
        && !access.clusters.iter().any(ClusterAccess::has_account)
    {
        access.credentials.account = Some(access.credentials.person.clone());
        access.find_account(request).await?;
    }
    Box::pin(access.find_keys(request, context)).await?;

    for cluster in &mut access.clusters {
        // The keys decide which sessions are the person's.
        cluster.ask(&access.credentials).await?;
        cluster.add_profiles(request, &mut access.report)?;
        cluster.add_findings(&access.credentials, &shared, request.all_sessions, &mut access.report);
        KeyFindings { cluster, owners: &access.owners, request, person: &access.credentials }
            .add_to(&mut access.report)?;
    }
    let is_own_name = |name: &str| request.means(name, None) || request.doubts(name, None);
    holders::add_to(&mut access.report, &access.clusters, is_own_name, &access.credentials, context)?;
    Ok(access)
}

impl PersonAccess {
    fn find_operators(&mut self, request: &PersonRequest, context: &Context) -> Result<(), Failure> {
        for operator in ControllerDir::of(&context.paths).operators().all().map_err(operators::failed)? {
            let owner = operator.terms.person.as_deref();
            if request.means(&operator.name, owner) || request.means(&operator.name, owner.or(operator.account())) {
                let article = if operator.account().is_some() { "an" } else { "a" };
                let detail =
                    format!("{article} {} for the controller, with the role {}", operator.shows(), operator.role);
                self.report.items.push(AccessItem::new("operator", &operator.name, &detail));
                self.credentials.operators.insert(operator.name);
            } else if request.doubts(&operator.name, owner.or(operator.account())) {
                self.report.add_doubtful("operator", &operator.name);
            }
        }
        Ok(())
    }

    /// Returns the accounts that the certificates for SSH name.
    fn find_certificates(&mut self, request: &PersonRequest, context: &Context) -> Result<BTreeSet<String>, Failure> {
        let mut accounts = BTreeSet::new();
        for ca in authorities(context).all()? {
            if ca.is_restored() {
                let own = [request.person.clone(), self.credentials.person.clone()];
                self.credentials.certificates.extend(own.into_iter().filter(|name| !request.excepts(name)));
                let detail = format!("all for SSH with this name, of the restored CA {}", ca.name());
                self.report.items.push(AccessItem::new("certificate", &request.person, &detail));
            }
            if ca.is_restored() && !request.excepts(ca.name()) {
                self.report.restored_cas.push(ca.name().to_owned());
                let detail = format!(
                    "other certificates issued after its backup are unknown; `muster ca rotate {0} --replace` ends them, and `--except {0}` accepts that",
                    ca.name()
                );
                self.report.remaining.push(AccessItem::new("ca", ca.name(), &detail));
            }
            let mut records = ca.records()?;
            records.retain(|record| !matches!(record.kind, Kind::Host | Kind::SshHost));
            for record in records.iter().filter(|record| ca.is_valid(record, Timestamp::now())) {
                if request.doubts(&record.name, None) {
                    self.report.add_doubtful("certificate", &record.name);
                }
            }
            records.retain(|record| {
                let addresses = record.names.iter().filter(|_| record.kind == Kind::User);
                let is_named = addresses.chain([&record.name]).any(|name| request.means(name, None));
                is_named && !request.excepts(&record.name)
            });
            // A session outlasts its certificate.
            for record in records.iter().filter(|record| record.kind == Kind::SshUser) {
                self.credentials.certificates.insert(record.name.clone());
                accounts.extend(record.names.clone());
            }
            records.retain(|record| record.not_after > Timestamp::now());
            for record in records.iter().filter(|record| ca.is_valid(record, Timestamp::now())) {
                let detail = format!("{} of the CA {}, {}", record.kind.as_str(), ca.name(), record.serial);
                self.report.items.push(AccessItem::new("certificate", &record.name, &detail));
            }
            if !records.is_empty() || ca.is_restored() {
                let detail = "servers that Muster does not manage need its new list from `muster ca export`";
                self.report.remaining.push(AccessItem::new("ca", ca.name(), detail));
                self.certificates.push((ca, records));
            }
        }
        Ok(accounts)
    }

    async fn find_account(&mut self, request: &PersonRequest) -> Result<(), Failure> {
        for cluster in &mut self.clusters {
            cluster.ask(&self.credentials).await?;
            if cluster.has_system_account() {
                let message = format!("`{}` is an account of the system in {}", request.person, cluster.opened.name);
                return Err(Failure::usage(message, "name a person, or add `--except account`"));
            }
        }
        Ok(())
    }

    /// A key from one node may be in a shared account of another, so all are listed first.
    async fn find_keys(&mut self, request: &PersonRequest, context: &Context) -> Result<(), Failure> {
        for cluster in &mut self.clusters {
            cluster.list_keys(KeySearch { accounts: self.credentials.account.iter().cloned().collect() }).await?;
        }
        self.owners = key_findings::owners(&self.clusters, context)?;
        self.owners.people.insert(self.credentials.person.clone());
        self.owners.is_incomplete |= self.clusters.len() < self.names.len();
        key_findings::choose(request, &self.owners, &mut self.credentials)?;

        for cluster in &self.clusters {
            let findings = KeyFindings { cluster, owners: &self.owners, request, person: &self.credentials };
            let accounts = findings.shared_accounts();
            self.credentials.shared_accounts.extend(accounts);
        }
        Ok(())
    }

    /// Fails if everything was searched, and nothing has or had this name: it is probably misspelt.
    pub fn refuse_unknown(&self, request: &PersonRequest, context: &Context) -> Result<(), Failure> {
        let Self { report, credentials, owners, .. } = self;
        let name = &credentials.person;
        let ended: BTreeSet<String> = context.documents().json(ENDED_PEOPLE)?.unwrap_or_default();
        let concerns = |key: &str| owners.owner(key) == Owner::Person(name) || owners.doubt(key, credentials).is_some();
        // What has ended with others is listed too.
        let is_own = |item: &AccessItem| !matches!(item.kind, "key" | "account" | "session");
        let is_known = ended.contains(name)
            || self.clusters.iter().any(|cluster| cluster.has_account() || cluster.endings.0.contains_key(name))
            || report.items.iter().chain(&report.remaining).any(is_own)
            || !credentials.keys.is_empty()
            || !credentials.certificates.is_empty()
            || owners.all().any(|(key, _)| concerns(key))
            || request.except.iter().any(|other| is_name_of(name, other) || resembles_name_of(name, other));
        if is_known || !report.unreached.is_empty() {
            return Ok(());
        }

        let others = owners.people.iter().chain(&ended).map(String::as_str).filter(|other| other != name);
        let hint = match closest(name, others) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None => "check the name; `muster access keys` lists all keys, and `--key` takes a fingerprint".to_owned(),
        };
        Err(Failure::usage(format!("nothing was changed: no access of {} was found", request.person), hint))
    }

    /// Fails if the owner logs in to a host with this account, or with one of these keys.
    pub async fn refuse_lockout(&self, context: &Context) -> Result<(), Failure> {
        for cluster in &self.clusters {
            for (node, login) in cluster.logins().await? {
                let OwnerLogin::Account { name, key } = login else { continue };
                let mut keys = self.clusters.iter().flat_map(ClusterAccess::keys).map(|(_, key)| key);
                let own = keys
                    .find(|it| self.credentials.keys.contains(&it.key) && key.iter().any(|own| own.contains(&it.key)));
                let (what, exception) = match own {
                    _ if self.credentials.account.as_ref() == Some(&name) => (format!("as {name}"), "account"),
                    Some(own) => (format!("with the key {}", own.fingerprint), own.fingerprint.as_str()),
                    None => continue,
                };
                let message = format!("nothing was changed: Muster logs in to {}:{node} {what}", cluster.opened.name);
                let hint = match Installation::here(context)? {
                    Some(_) => {
                        "first run `muster up` in your clone, which lets the controller use your accounts".into()
                    }
                    None => format!("give it another log-in first, or add `--except {exception}`"),
                };
                return Err(Failure::usage(message, hint));
            }
        }
        Ok(())
    }

    /// Records everything before it tells a node, so that `up` and the controller finish an interrupted command.
    pub async fn end(mut self, context: &Context) -> Result<AccessReport, Failure> {
        let person = &self.credentials.person;
        context.documents().update_json(ENDED_PEOPLE, |all: &mut BTreeSet<String>| all.insert(person.clone()))?;
        for cluster in &self.names {
            record(cluster, &self.credentials, false, context)?;
        }
        for (ca, records) in &mut self.certificates {
            ca.revoke(records, Reason::AffiliationChanged, Timestamp::now())?;
            if ca.is_restored() {
                ca.revoke_names(&self.credentials.certificates)?;
            }
        }
        let all = ControllerDir::of(&context.paths).operators();
        // Removing the caller ends this command.
        let (own, others): (Vec<_>, Vec<_>) =
            self.credentials.operators.iter().partition(|name| context.caller.as_ref() == Some(name));
        others.into_iter().try_for_each(|name| all.remove(name)).map_err(operators::failed)?;

        self.report.unreached.retain(|unreached| unreached.node.is_none());
        // Before sessions are closed, or they could be opened again.
        for (ca, _) in &self.certificates {
            self.report.unreached.extend(distribute(ca, &[Occasion::Command], context).await?);
        }
        for cluster in &self.clusters {
            Box::pin(cluster.end(&mut self.report, context)).await;
        }
        own.into_iter().try_for_each(|name| all.remove(name)).map_err(operators::failed)?;
        self.report.is_applied = true;
        Ok(self.report)
    }
}

/// Opens the accounts again, and lets configurations give the person keys. Everything else stays ended.
pub async fn allow(person: &str, context: &Context) -> Result<AccessReport, Failure> {
    let (person, mut report) = (person.to_lowercase(), AccessReport::default());
    let mut certificates = BTreeSet::new();
    for cluster in context.store()?.clusters().await? {
        if !learning::unasked(&cluster.name, context)?.is_empty() {
            Box::pin(learning::learn_endings(&context.open(Some(cluster.name.as_str())).await?, |_| true, context))
                .await?;
        }
        let Some(ending) = endings::read(&context.pki(&cluster.name))?.0.remove(&person) else { continue };
        record(&cluster.name, &ending.credentials, true, context)?;
        certificates.extend(ending.credentials.certificates);
        let detail = "open again; `muster up` gives it what the file says, and its other keys are in /var/backups/muster/removed-keys";
        report.items.push(AccessItem::new("account", &person, detail).of(&cluster.name));
        let sending = async {
            let opened = context.open(Some(cluster.name.as_str())).await?;
            people::send(&opened, &opened.nodes().await?, &std::collections::BTreeMap::new(), context).await
        };
        report.add_unreached(&cluster.name, Box::pin(sending).await);
    }
    for mut ca in authorities(context).all()? {
        if ca.allow_names(|name| is_name_of(&person, name) || certificates.contains(name))? {
            let detail = "issues certificates for SSH again; any that the restore has lost are valid again";
            report.items.push(AccessItem::new("ca", ca.name(), detail));
            report.unreached.extend(distribute(&ca, &[Occasion::Command], context).await?);
        }
    }
    if report.items.is_empty() {
        return Err(Failure::usage(
            format!("`muster access end` has not ended the access of {person}"),
            "check the name",
        ));
    }
    report.is_applied = true;
    Ok(report)
}

fn record(cluster: &ClusterName, credentials: &Credentials, is_lifted: bool, context: &Context) -> Result<(), Failure> {
    let pki = context.pki(cluster);
    let mut ending = Ending { credentials: credentials.clone(), at: Timestamp::now(), is_lifted };
    if let Some(earlier) = endings::read(&pki)?.0.remove(&credentials.person) {
        // The later decision wins, whatever the clock says.
        ending.at = ending.at.max(earlier.at + SignedDuration::from_millis(1));
        ending.credentials.operators.extend(earlier.credentials.operators);
        let closed = earlier.credentials.account.filter(|_| !earlier.is_lifted);
        // A name keeps its capitals only if there is such an account, and then sorts first.
        ending.credentials.account = closed.into_iter().chain(ending.credentials.account).min();
    }
    Ok(endings::add(&pki, &Endings([(credentials.person.clone(), ending)].into()))?)
}
