//! Gives an installed controller access to hosts: logs in with the person's own key, and adds that of the controller.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::{join_all, try_join_all};
use muster_api::SentFile;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::logins::{self, Checked, HostView, Introduction, REMOVE_LINES};
use muster_cluster::controller::own_key::SENT_KEYS;
use muster_cluster::handover::orders::Order;
use muster_engine::compile::Compiled;
use muster_provider::{HostLogin, MACHINE_KEY};
use muster_ssh::{Client, Session, Settings, SshError, Target};
use muster_transport::ControllerClient;
use muster_types::fold_names;
use muster_types::shell::quote;

use crate::connect;
use crate::hosting::host::Host;
use crate::over_ssh::{settings, ssh_failure};

/// The controller tries the hosts of one request at once.
const HOSTS_AT_ONCE: usize = 32;
/// A host that is off delays the command by this.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The way to the controller.
#[derive(Clone, Copy)]
pub enum Receiver<'a> {
    Running(&'a ControllerClient),
    /// As root on its host, also before its start.
    Host(&'a Host),
}

/// Introduces hosts to one controller.
pub struct Introducer<'a> {
    pub receiver: Receiver<'a>,
    /// The text of the key of a lost controller, which is removed on the way.
    pub former_key: Option<&'a str>,
    pub context: &'a Context,
}

/// A host that the person has tried to log in to.
struct Visit {
    introduction: Introduction,
    session: Result<Session, SshError>,
}

/// The existing hosts of a file that are reached by SSH.
pub fn logins_of(compiled: &Compiled, context: &Context) -> Result<Vec<HostLogin>, Failure> {
    let hosts = compiled.hosts().into_iter().filter_map(|host| host.machine.settings);
    let hosts: Vec<_> = hosts.filter(|settings| settings.get(MACHINE_KEY).is_none()).collect();
    if hosts.is_empty() {
        return Ok(Vec::new());
    }
    let mut logins = Vec::new();
    for factory in context.factories()? {
        let block = compiled.spec.blocks.get(factory.name());
        logins.extend(hosts.iter().filter_map(|host| factory.host_login(block, host)));
    }
    Ok(logins)
}

/// The public keys with which the person logs in to a host, so that the controller refuses an edit that drops them.
pub async fn personal_keys(login: &HostLogin, context: &Context) -> Result<SentFile, Failure> {
    let (client, target) = (Client::new(settings(login.config.clone(), &context.paths))?, Target::of_login(login));
    let keys = match client.resolve(&target).await {
        Ok(resolved) => resolved.usable_keys(&target).await,
        // The controller may know the host all the same.
        Err(_) => Vec::new(),
    };
    let lines: Vec<String> = keys.into_iter().map(|key| key.line).collect();
    Ok(SentFile { path: std::path::Path::new("/").join(SENT_KEYS), content: BASE64_STANDARD.encode(lines.join("\n")) })
}

impl Receiver<'_> {
    async fn check(self, views: &[HostView]) -> Result<Checked, Failure> {
        match self {
            Self::Running(client) => {
                client.post_repeatable("the hosts", "/api/v1/host/logins/check", views).await.map_err(connect::failure)
            }
            Self::Host(host) => host.order(&Order::CheckLogins(views.to_vec())).await,
        }
    }

    async fn add(self, all: Vec<Introduction>) -> Result<Vec<Option<String>>, Failure> {
        match self {
            Self::Running(client) => {
                client.post_repeatable("the hosts", "/api/v1/host/logins", &all).await.map_err(connect::failure)
            }
            Self::Host(host) => host.order(&Order::AddLogins(all)).await,
        }
    }
}

impl Introducer<'_> {
    /// Says which hosts the controller cannot log in to. Changes nothing.
    pub async fn name_unknown(&self, hosts: &[HostLogin]) -> Result<(), Failure> {
        let mut places = Vec::new();
        for part in hosts.chunks(HOSTS_AT_ONCE) {
            let Some((_, views)) = self.views(part).await? else { continue };
            let unknown = self.receiver.check(&views).await?.unknown.into_iter().filter(|it| it.host_keys.is_none());
            places.extend(unknown.filter_map(|it| views.get(it.index)).map(HostView::place));
        }
        if !places.is_empty() {
            let names = fold_names(places.iter().map(String::as_str));
            let notice =
                format!("The controller cannot log in to {names}; `muster up` adds its SSH key there with yours.");
            self.context.reporter.notice(&notice);
        }
        Ok(())
    }

    /// Hosts that fail get a warning, and are tried again next time.
    pub async fn introduce(&self, hosts: &[HostLogin]) -> Result<(), Failure> {
        for same_settings in hosts.chunk_by(|one, other| one.config == other.config) {
            for part in same_settings.chunks(HOSTS_AT_ONCE) {
                Box::pin(self.introduce_part(part)).await?;
            }
        }
        Ok(())
    }

    /// `None` if this computer lacks the settings that the file names. The controller has its own.
    async fn views(&self, hosts: &[HostLogin]) -> Result<Option<(Client, Vec<HostView>)>, Failure> {
        let config = hosts.first().and_then(|login| login.config.clone());
        let client =
            Client::new(Settings { connect_timeout: CONNECT_TIMEOUT, ..settings(config, &self.context.paths) })?;
        let views = hosts.iter().map(async |login| {
            let resolved = client.resolve(&Target::of_login(login)).await?;
            Ok::<_, SshError>(HostView {
                host: login.host.clone(),
                listed_port: login.port,
                host_keys: resolved.known_host_keys().await,
                host_name: resolved.host,
                port: resolved.port,
                account: resolved.user,
                is_account_named: login.user.is_some(),
            })
        });
        match try_join_all(views).await {
            Ok(views) => Ok(Some((client, views))),
            Err(error) if matches!(self.receiver, Receiver::Host(_)) => Err(ssh_failure(&error)),
            Err(error) => {
                self.context.reporter.warning(&format!("you cannot give the controller access to new hosts: {error}"));
                Ok(None)
            }
        }
    }

    async fn introduce_part(&self, hosts: &[HostLogin]) -> Result<(), Failure> {
        let Some((client, views)) = self.views(hosts).await? else { return Ok(()) };
        let Checked { public_key, unknown } = self.receiver.check(&views).await?;
        let unknown: Vec<_> = unknown.into_iter().filter(|it| it.index < views.len()).collect();
        if unknown.is_empty() {
            return Ok(());
        }

        let targets: Vec<Target> = unknown.iter().map(|it| Target::of_login(&hosts[it.index])).collect();
        let sessions = self.log_in(&client, &targets).await?;
        let mut visits = Vec::new();
        // One after the other, since hosts may share a home.
        for (unknown, session) in unknown.into_iter().zip(sessions) {
            let view = views[unknown.index].clone();
            visits.push(Box::pin(self.visit(view, unknown.host_keys, session, &public_key)).await);
        }
        let changed = visits.iter().filter(|visit| visit.introduction.has_key).map(|visit| &visit.introduction.view);
        let changed: Vec<String> = changed.map(|view| format!("{}@{}", view.account, view.place())).collect();
        if !changed.is_empty() {
            self.context.reporter.notice(&format!("The controller's SSH key was added for {}.", changed.join(", ")));
        }

        let problems = self.receiver.add(visits.iter().map(|visit| visit.introduction.clone()).collect()).await?;
        for (visit, problem) in visits.into_iter().zip(problems) {
            Box::pin(self.finish(visit, problem, &client, &public_key)).await?;
        }
        Ok(())
    }

    async fn log_in(&self, client: &Client, targets: &[Target]) -> Result<Vec<Result<Session, SshError>>, Failure> {
        let connect = || join_all(targets.iter().map(|target| Box::pin(client.connect(target))));
        let sessions = connect().await;
        let lacking =
            sessions.iter().filter_map(|it| it.as_ref().err()).find(|error| error.password_method().is_some());
        let reporter = &self.context.reporter;
        let Some(lacking) = lacking.filter(|_| reporter.is_interactive()) else { return Ok(sessions) };
        let password = reporter.password(&format!("Password to log in to {} and the other hosts", lacking.host))?;
        if password.expose().is_empty() {
            return Ok(sessions);
        }
        client.set_password(password);
        Ok(connect().await)
    }

    /// `known_keys` are those of the host that the controller reaches under this name.
    async fn visit(
        &self,
        view: HostView,
        known_keys: Option<BTreeSet<String>>,
        session: Result<Session, SshError>,
        public_key: &str,
    ) -> Visit {
        let mut introduction = Introduction {
            is_known: known_keys.is_some(),
            has_key: false,
            host_keys: BTreeSet::new(),
            address: session.as_ref().ok().and_then(Session::address),
            jump: None,
            view,
        };
        let adding = async {
            let session = session?;
            introduction.host_keys = session.host_keys().await?;
            if known_keys.is_some_and(|known| known.is_disjoint(&introduction.host_keys)) {
                let host = session.target();
                self.context.reporter.warning(&format!("{host} is another machine for you than for the controller"));
                return Ok(session);
            }
            session.authorize(&logins::key_line(public_key, &introduction.view.place())).await?;
            introduction.has_key = true;
            if let Some(former) = self.former_key.filter(|former| !public_key.contains(former)) {
                session.run(&format!("{REMOVE_LINES}remove_lines -F {}", quote(former))).await?.text()?;
            }
            Ok(session)
        };
        let session = adding.await;
        Visit { introduction, session }
    }

    /// The controller uses the person's jump host only if it has no other way.
    async fn finish(
        &self,
        visit: Visit,
        problem: Option<String>,
        client: &Client,
        public_key: &str,
    ) -> Result<(), Failure> {
        let Visit { introduction, session } = visit;
        let reporter = &self.context.reporter;
        let (session, mut problem) = match (session, problem) {
            (Err(error), _) if !introduction.is_known => {
                let hint = error.problem.hint().replace("HOST", &error.host);
                reporter.problem(&format!("cannot give the controller access to {error}"), &hint);
                return Ok(());
            }
            (Ok(session), Some(problem)) => (session, problem),
            _ => return Ok(()),
        };

        if let Some(jump) = session.jump() {
            let login = jump.target().clone().into_login(client.settings().config.clone());
            let jump = Some(logins::place(&login.host, login.port));
            Box::pin(self.introduce_part(&[login])).await?;
            match self.receiver.add(vec![Introduction { jump, ..introduction }]).await?.pop().flatten() {
                Some(again) => problem = again,
                None => return Ok(()),
            }
        }
        let hint = format!("the host must accept connections from the controller's host, and this key: {public_key}");
        reporter.problem(&format!("the controller cannot log in to {problem}"), &hint);
        Ok(())
    }
}
