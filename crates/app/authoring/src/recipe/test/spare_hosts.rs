//! Puts the cluster of a test on existing hosts that the user has given up for it.

use muster_app::env::SUDO_PASSWORD;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::hosts::examination::{HostExamination, examine, host_names};
use muster_doc::{Span, Tree};
use muster_spec::GroupSpec;
use muster_types::shell::quote;

use super::{RecipeTest, Scenario, cluster_edits};

const LOGIN_PASSWORD: &str = "MUSTER_LOGIN_PASSWORD";

pub(super) struct SpareHosts(pub(super) HostExamination);

impl SpareHosts {
    /// `None` for a test on sandbox nodes. Changes nothing.
    pub(super) async fn prepare(
        request: &RecipeTest,
        groups: &[GroupSpec],
        context: &Context,
    ) -> Result<Option<Self>, Failure> {
        let Some(list) = &request.hosts else { return Ok(None) };
        if request.only.iter().any(|scenario| !matches!(scenario, Scenario::Create | Scenario::Units | Scenario::Edit))
        {
            return Err(Failure::usage(
                "these scenarios need machines that can be replaced",
                "on hosts, choose from create, units and edit",
            ));
        }
        let names = host_names(list)?;
        let needed: usize = groups.iter().map(size).sum();
        if names.len() < needed {
            return Err(Failure::usage(
                format!("the test of `{}` needs {needed} hosts", request.name),
                "name more with `--hosts`",
            ));
        }
        let allowed =
            request.allow_destroy.iter().map(|list| host_names(list)).collect::<Result<Vec<_>, _>>()?.concat();
        if let Some(host) = names.iter().find(|host| !allowed.contains(host)) {
            let message = format!(
                "the test may overwrite software and data on {host}, and leaves its packages, accounts and data there"
            );
            return Err(Failure::usage(
                message,
                format!("if nobody needs these hosts, add `--allow-destroy {}`", quote(list)),
            ));
        }

        let examination = examine(list, context).await?;
        if let Some(host) = examination.hosts.iter().find(|host| !host.is_free) {
            let obstacle =
                host.findings.iter().find(|it| ["log-in", "cluster"].contains(&it.topic) && it.costs.is_some());
            let reason = obstacle.map(|it| format!("{}: {}", it.topic, it.found)).unwrap_or_default();
            let hint = obstacle.and_then(|it| it.remedy.as_deref()).unwrap_or("choose another host");
            return Err(Failure::new(
                format!("the test cannot use {} ({reason})", host.host),
                hint,
                ExitStatus::FAILED,
            ));
        }
        Ok(Some(Self(examination)))
    }

    /// Gives the groups their hosts, in the order of the list.
    pub(super) fn place(&self, cluster: &Tree, groups: &[GroupSpec]) -> Tree {
        let span = cluster.span;
        let mut cluster = cluster.clone();
        let mut hosts = self.0.hosts.iter().map(|host| Tree::text(&host.host, span));
        for group in groups {
            cluster_edits::set_hosts(&mut cluster, group.name.as_str(), hosts.by_ref().take(size(group)).collect());
        }

        let mut settings = ["open_firewall", "open_all_ports"].map(|key| (key, Tree::plain("true", span))).to_vec();
        let mut secrets = Vec::new();
        for (setting, variable, _) in self.passwords() {
            let secret = format!("hosts_{setting}");
            settings.push((setting, Tree::text(&secret, span)));
            secrets.push((secret, Tree::text(format!("env:{variable}"), span)));
        }
        cluster.merged(&Tree::map(
            [
                ("ssh", Tree::map(settings, span)),
                ("secrets", Tree::map(secrets, span)),
                ("all", node_names(groups, span)),
            ],
            span,
        ))
    }

    /// The commands of the test get the passwords in their environment.
    pub(super) fn variables(&self) -> impl Iterator<Item = (&'static str, &String)> {
        self.passwords().map(|(_, variable, password)| (variable, password))
    }

    /// Each with its setting under `ssh`, and its variable.
    fn passwords(&self) -> impl Iterator<Item = (&'static str, &'static str, &String)> {
        let all = [
            ("password", LOGIN_PASSWORD, &self.0.login_password),
            ("sudo_password", SUDO_PASSWORD, &self.0.sudo_password),
        ];
        all.into_iter()
            .filter_map(|(setting, variable, password)| Some((setting, variable, password.as_ref()?.expose())))
    }
}

/// The settings that let hosts resolve the names of nodes. Tests rely on that, since sandbox nodes do.
fn node_names(groups: &[GroupSpec], span: Span) -> Tree {
    let members: Vec<String> = groups.iter().map(|group| format!("members('{}')", group.name)).collect();
    let each = Tree::text(format!("{{{{ {} }}}}", members.join(" + ")), span);
    let lines = Tree::seq(vec![Tree::text("{{ item.address }} {{ item.name }}", span)], span);
    let entry = Tree::map([("each", each), ("lines", lines)], span);
    Tree::map([("files", Tree::map([("/etc/hosts", entry)], span))], span)
}

fn size(group: &GroupSpec) -> usize {
    group.population.bounds().min as usize
}
