//! Finds all access of a person in a state, ends it, and allows it again.

use std::collections::BTreeSet;

use muster_api::OwnerLogin;
use muster_api::access::{Credentials, Ending, Endings, is_name_of};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller_dir::{ControllerDir, operators};
use muster_cluster::resources::{learning, people};
use muster_engine::certificates::Occasion;
use muster_engine::endings;
use muster_pki::named::{Kind, NamedCa, Reason, Record, ssh_fingerprint};
use muster_types::{ClusterName, SignedDuration, Timestamp};

use super::of_cluster::ClusterAccess;
use super::report::{AccessItem, AccessReport};
use crate::ca::authorities;
use crate::ca::changes::distribute;

pub struct PersonRequest {
    pub person: String,
    /// Names and fingerprints of items that are somebody else's, `account` and `login`.
    pub except: Vec<String>,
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
}

impl PersonRequest {
    fn excepts(&self, name: &str) -> bool {
        self.except.iter().any(|other| other.eq_ignore_ascii_case(name))
    }

    fn means(&self, name: &str, owner: Option<&str>) -> bool {
        let is_own = owner.map_or_else(|| is_name_of(&self.person, name), |it| it.eq_ignore_ascii_case(&self.person));
        is_own && !self.excepts(name)
    }
}

/// Changes nothing.
pub async fn find(request: &PersonRequest, context: &Context) -> Result<PersonAccess, Failure> {
    let person = request.person.to_lowercase();
    let account = (!request.excepts("account")).then(|| request.person.clone());
    let credentials =
        Credentials { person, account, spares_logins: request.excepts("login"), ..Credentials::default() };
    let (report, certificates, clusters, names) = Default::default();
    let mut access = PersonAccess { report, credentials, certificates, clusters, names };
    access.find_operators(request, context)?;
    let shared = access.find_certificates(request, context)?;

    for record in context.store()?.clusters().await? {
        let opened = Box::pin(ClusterAccess::open(&record, context)).await;
        let earlier = endings::read(&context.pki(&record.name))?;
        for earlier in earlier.in_force().filter(|earlier| earlier.person == request.person.to_lowercase()) {
            let is_meant = |key: &&String| !ssh_fingerprint(key).is_some_and(|it| request.excepts(&it));
            access.credentials.keys.extend(earlier.keys.iter().filter(is_meant).cloned());
            access.credentials.certificates.extend(earlier.certificates.clone());
        }
        match opened {
            Ok(cluster) => access.clusters.push(cluster),
            Err(failure) => access.report.add_unreached(&record.name, Err::<Vec<_>, _>(failure)),
        }
        access.names.push(record.name);
    }
    access.find_keys(request).await?;
    if access.credentials.account.as_ref().is_some_and(|account| *account != access.credentials.person)
        && !access.clusters.iter().any(ClusterAccess::has_account)
    {
        access.credentials.account = Some(access.credentials.person.clone());
        access.find_keys(request).await?;
    }
    for cluster in &mut access.clusters {
        // A key from one node may be in a shared account of another.
        cluster.ask(&access.credentials).await?;
        cluster.add_profiles(|name, owner| request.means(name, owner), &mut access.report)?;
        cluster.add_findings(&access.credentials, &shared, request.all_sessions, &mut access.report);
    }
    Ok(access)
}

impl PersonAccess {
    fn find_operators(&mut self, request: &PersonRequest, context: &Context) -> Result<(), Failure> {
        for operator in ControllerDir::of(&context.paths).operators().all().map_err(operators::failed)? {
            if request.means(&operator.name, operator.terms.person.as_deref()) {
                let detail = format!("a {} for the controller, with the role {}", operator.shows(), operator.role);
                self.report.items.push(AccessItem::new("operator", &operator.name, &detail));
                self.credentials.operators.insert(operator.name);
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
            records.retain(|record| {
                let addresses = record.names.iter().filter(|_| record.kind == Kind::User);
                let is_named = addresses.chain([&record.name]).any(|name| request.means(name, None));
                is_named && !request.excepts(&record.name) && !matches!(record.kind, Kind::Host | Kind::SshHost)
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

    async fn find_keys(&mut self, request: &PersonRequest) -> Result<(), Failure> {
        for cluster in &mut self.clusters {
            cluster.ask(&self.credentials).await?;
            if cluster.has_system_account() {
                let message = format!("`{}` is an account of the system in {}", request.person, cluster.opened.name);
                return Err(Failure::usage(message, "name a person, or add `--except account`"));
            }
            let keys = cluster.keys().filter(|key| !request.excepts(&key.fingerprint));
            self.credentials.keys.extend(keys.map(|key| key.key.clone()));
        }
        Ok(())
    }

    /// Fails if the owner logs in to a host with this account, or with one of these keys.
    pub async fn refuse_lockout(&self) -> Result<(), Failure> {
        for cluster in &self.clusters {
            for (node, login) in cluster.logins().await? {
                let OwnerLogin::Account { name, key } = login else { continue };
                let mut keys = self.clusters.iter().flat_map(ClusterAccess::keys);
                let own = keys
                    .find(|it| self.credentials.keys.contains(&it.key) && key.iter().any(|own| own.contains(&it.key)));
                let (what, exception) = match own {
                    _ if self.credentials.account.as_ref() == Some(&name) => (format!("as {name}"), "account"),
                    Some(own) => (format!("with the key {}", own.fingerprint), own.fingerprint.as_str()),
                    None => continue,
                };
                let message = format!("nothing was changed: Muster logs in to {}:{node} {what}", cluster.opened.name);
                return Err(Failure::usage(
                    message,
                    format!("give it another log-in first, or add `--except {exception}`"),
                ));
            }
        }
        Ok(())
    }

    /// Records everything before it tells a node, so that `up` and the controller finish an interrupted command.
    pub async fn end(mut self, context: &Context) -> Result<AccessReport, Failure> {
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
    for cluster in context.store()?.clusters().await? {
        if !learning::unasked(&cluster.name, context)?.is_empty() {
            Box::pin(learning::learn_endings(&context.open(Some(cluster.name.as_str())).await?, |_| true, context))
                .await?;
        }
        let Some(ending) = endings::read(&context.pki(&cluster.name))?.0.remove(&person) else { continue };
        record(&cluster.name, &ending.credentials, true, context)?;
        let detail = "open again; `muster up` gives it what the file says, and its other keys are in /var/backups/muster/removed-keys";
        report.items.push(AccessItem::new("account", &person, detail).of(&cluster.name));
        let sending = async {
            let opened = context.open(Some(cluster.name.as_str())).await?;
            people::send(&opened, &opened.nodes().await?, &std::collections::BTreeMap::new(), context).await
        };
        report.add_unreached(&cluster.name, Box::pin(sending).await);
    }
    for mut ca in authorities(context).all()? {
        if ca.allow_names(|name| is_name_of(&person, name))? {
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
