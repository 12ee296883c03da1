//! Renders the configuration of one node when the addresses that its templates use are known.

pub(crate) mod addresses;
pub(crate) mod backups;
mod certificates;
pub(crate) mod copies;
mod data;
pub(crate) mod derived;
pub(crate) mod dry;
pub(crate) mod early;
pub(crate) mod hooks;
pub(crate) mod objections;
mod open_ports;
mod origins;
mod packages;
pub(crate) mod parts;
pub(crate) mod private_files;
pub(crate) mod reloads;
pub(crate) mod rules;
mod steps;
pub(crate) mod survey;
mod users;
pub(crate) mod variables;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{Check, CheckKind, MysqlLogin, Origins};
use muster_cloudinit::Document;
use muster_doc::read::Findings;
use muster_doc::template::{Prepared, Value, check_rendered_bytes, recording};
use muster_doc::{Diagnostic, Key, Node, Tree, codes};
use muster_recipe::System;
use muster_spec::{HealthSpec, MysqlDatabase, OutsideSpec, read_health};
use muster_types::NodeName;

use super::context::{Asked, ClusterView, GroupFrame, NodeValue, Scope, noting};
use super::desired::ids::cluster_id;
use super::desired::volumes;
use super::from_recipe::named_values::NamedValues;
use super::group::{Group, Part, PreparedRecipe};
use super::{Compiled, ExternalChecks, Members, RenderFault, Rendered, merge};

/// The configuration of one node before it is serialised.
#[derive(Debug)]
pub struct NodeConfig {
    /// The cloud-config.
    pub config: Tree,
    /// Checks that run on the node.
    pub checks: Vec<Check>,
    /// The original user-data, if it differs from `config`.
    pub user_data: Option<String>,
    /// Checks that run on the owner's machine.
    pub outside: Option<ExternalChecks>,
    pub warnings: Vec<Diagnostic>,
    pub origins: Origins,
}

/// The values for templates of health checks.
struct CheckScopes<'a> {
    /// Without secrets.
    plain: Value,
    /// For database logins.
    logins: Value,
    view: &'a ClusterView,
}

impl Compiled {
    /// Renders the configuration of a node. The same members give the same result, byte for byte.
    pub fn render(&self, node: &NodeName, members: &Members) -> Result<Rendered, RenderFault> {
        if let Some(earlier) = self.earlier.get(node) {
            return Ok(earlier.clone());
        }
        let (result, Asked { missing, follows, left_out }) = noting(|| self.render_in(node, &self.view(members)));
        if !missing.is_empty() {
            return Err(RenderFault::Waiting(missing));
        }
        let mut rendered = result.map_err(|found| RenderFault::Bad(self.without_secrets(found)))?;
        self.leave_out_excused(node, &mut rendered.checks);
        Ok(Rendered { left_out, follows, ..rendered })
    }

    /// Removes the checks that need a server which is off.
    pub fn leave_out_excused(&self, node: &NodeName, checks: &mut Vec<muster_api::Check>) {
        if let Some(excused) = self.excused.get(node) {
            checks.retain(|check| !excused.contains(&check.kind));
        }
    }

    /// Derived from the name, unless an id was given.
    fn cluster_id(&self) -> String {
        let given = self.renderer.as_ref().map(|renderer| renderer.cluster_id().to_owned());
        given.unwrap_or_else(|| cluster_id(&self.spec.name.value))
    }

    pub(crate) fn view(&self, members: &Members) -> Arc<ClusterView> {
        self.last_view.get(members, || self.new_view(members))
    }

    fn new_view(&self, members: &Members) -> ClusterView {
        let groups = self.spec.groups.iter().filter_map(|spec| {
            let Group { ports, listening, for_owner, .. } = self.groups.get(&spec.name)?;
            let first = self.reading.first_nodes.get(&spec.name);
            Some(GroupFrame { spec, first, ports, listening, volumes: &for_owner.volumes })
        });
        let hosts = self.groups.values().flat_map(|group| group.names.iter().zip(&group.host_values));
        let hosts = hosts.filter_map(|(name, values)| Some((name.clone()?, values.clone()))).collect();
        ClusterView::new(groups, members, &self.cluster_id(), self.spec.section(), hosts)
    }

    fn render_in(&self, name: &NodeName, view: &Arc<ClusterView>) -> Result<Rendered, Vec<Diagnostic>> {
        let NodeConfig { config, checks, user_data, outside, mut origins, .. } = self.node_config(name, view)?;
        origins.left_earlier = self.left_earlier.get(name).cloned().unwrap_or_default();
        let document = Document::of(&config)?;
        Ok(Rendered { document, checks, user_data, outside, left_out: BTreeSet::new(), follows: false, origins })
    }

    pub(crate) fn node_config<'g>(
        &'g self,
        name: &NodeName,
        view: &Arc<ClusterView>,
    ) -> Result<NodeConfig, Vec<Diagnostic>> {
        let Some((node, group)) = view.node(name.as_str()).and_then(|node| {
            let group = self.groups.get(&node.group)?;
            Some((Arc::clone(node), group))
        }) else {
            let message = format!("`{name}` is not a node of this cluster");
            return Err(vec![Diagnostic::error(codes::GROUP_UNKNOWN, message, "name a node of the cluster file")]);
        };
        if let Some(renderer) = &self.renderer {
            return self.foreign_config(renderer.as_ref(), &node, view, false);
        }
        let scope = |recipe| self.scope(Arc::clone(&node), group, recipe, view);
        let scopes: Vec<Value> = (0..group.recipes.len()).map(|recipe| Value::from_object(scope(recipe))).collect();
        let mut out = Vec::new();
        let index = group.index_of(name);
        let mut origins = self.declared_origins(&node, group, view, &mut out);
        let mut unit_checks = vec![Vec::new(); group.recipes.len()];
        let mut user_lists = Vec::new();
        let mut units = data::Units::started(&origins);
        let render = |part: &'g Part| {
            let trees = self.noting_derived(view, || self.render_part(part, &scopes[part.recipe]))?;
            for (part, tree) in &trees {
                origins::add_part(&mut origins, group, part, tree);
                units.add_part(group, part, tree);
                user_lists.extend(tree.get("users").cloned());
                unit_checks[part.recipe].extend(steps::step_of(tree).and_then(|step| steps::check_of(&step)));
            }
            Ok(trees)
        };
        let mut config = self.config(name, group, render, &mut out);
        origins.data = self.lasting_data(group, index, scope, &units, &mut out);
        if let Some(target) = self.backup_target() {
            let data = self.backup_definitions(group, name, scope, &origins.data, &mut out).covered;
            for lasting in &mut origins.data {
                lasting.has_backup = data.iter().any(|data| data.key == lasting.key);
            }
            if let Some(part) = self.backup_part(&target, (&node, view), data, &config) {
                config = merge::merge(config, part, &mut out);
            }
        }
        let closed_ports = self.add_port_filter((&node, view), group, &mut config, &mut out);
        origins.joined_users = users::join(&mut config, &user_lists);
        origins.commands = origins::commands(&config, &self.sources);
        origins.edits_in_place = group.host(index).is_some();
        origins.rules = rules::extract(&mut config, group, index, &mut out);
        steps::add_version(&mut config);
        let (mut checks, mut outside): (Vec<Check>, Option<ExternalChecks>) = (Vec::new(), None);
        for (at, (recipe, logins)) in group.recipes.iter().zip(scopes).enumerate() {
            // No secrets, since checks are shown to users, and commands are visible in process lists.
            let plain = Value::from_object(scope(at).without_secrets());
            let (mut own, own_outside) =
                self.checks(recipe, &unit_checks[at], &CheckScopes { plain, logins, view }, &mut out);
            own.retain(|check| !checks.iter().any(|known| known.kind == check.kind));
            checks.append(&mut own);
            outside = outside.into_iter().chain(own_outside).reduce(ExternalChecks::and);
        }
        open_ports::move_checks_inside(&closed_ports, outside.as_mut(), &mut checks);
        checks.extend(volumes::checks(&group.for_owner.volumes, name));
        if out.iter().any(Diagnostic::is_error) {
            return Err(out);
        }
        Ok(NodeConfig { config, checks, user_data: None, outside, warnings: out, origins })
    }

    /// Runs a rendering, and hides what it computes from secrets from now on.
    fn noting_derived<T>(&self, view: &ClusterView, render: impl Fn() -> T) -> T {
        let Some(derived) = &self.derived else { return render() };
        let (result, inserted) = recording::record(&render);
        let is_public =
            |text: &str| view.node(text).is_some() || self.sources.iter().any(|(_, source)| source.contains(text));
        derived.examine(inserted, is_public, || drop(noting(&render)));
        result
    }

    /// `recipe`: a position in the group's list of recipes.
    pub(crate) fn scope(&self, node: Arc<NodeValue>, group: &Group, recipe: usize, view: &Arc<ClusterView>) -> Scope {
        let (origin, index) = (group.recipes[recipe].origin.clone(), group.index_of(&node.name));
        let scope = Scope {
            cluster: Value::from(self.spec.name.value.as_str()),
            provider: group.provider.clone(),
            vars: group.vars(recipe, index),
            late_vars: group.late_vars(recipe, index),
            named_values: Value::UNDEFINED,
            image_system: group.choice(index).image.as_deref().and_then(System::of_image),
            secrets: self.secrets_of(origin.as_ref()),
            has_secrets: true,
            has_bare_names: variables::bare_names::are_allowed(&self.templates),
            origin,
            group: view.group(node.group.as_str()).cloned(),
            node: Some(node),
            view: Arc::clone(view),
        };

        // Named values get no secrets, since checks and hooks can use them.
        let plain = scope.clone().without_secrets();
        let (templates, sources) = (Arc::clone(&self.templates), self.sources.clone());
        let render = move |template: &Prepared, named_values| {
            let scope = Value::from_object(Scope { named_values, ..plain.clone() });
            // They are computed only once, so a comparison of two renderings must not see what they insert.
            recording::record(|| templates.render(template, &scope, &sources)).0
        };
        let values = NamedValues::on_demand(&group.recipes[recipe].named_values, Arc::new(render));
        Scope { named_values: Value::from_object(values), ..scope }
    }

    /// Renders the group's cloud-configs for one node and merges them.
    pub(crate) fn config<'g>(
        &self,
        name: &NodeName,
        group: &'g Group,
        mut render: impl FnMut(&'g Part) -> Result<Vec<parts::Config<'g>>, Vec<Diagnostic>>,
        out: &mut Vec<Diagnostic>,
    ) -> Tree {
        let span = self.spec.name.span;
        let mut merged = super::document_defaults(span);
        if let Some(part) = group.kept_defaults.document_part(span) {
            merged = merge::merge(merged, part, out);
        }
        let index = group.index_of(name);
        let mut parts = Vec::new();
        let mut bytes = 0;
        for part in group.parts(index) {
            let trees = render(part).map_err(|found| out.extend(found)).unwrap_or_default();
            bytes += trees.iter().map(|(_, tree)| parts::bytes_of(tree)).sum::<usize>();
            if let Err(found) = check_rendered_bytes(bytes, trees.last().map_or(span, |(_, tree)| tree.span)) {
                out.push(found);
                parts.clear();
                break;
            }
            parts.extend(trees);
        }
        self.place_copies(&mut parts, out);
        let mut merger = merge::Merger::default();
        for (_, tree) in parts {
            merged = merger.merge(merged, tree, out);
        }
        reloads::forget(&mut merged, &group.left_out(index));
        if self.is_sandbox_copy() {
            super::hosts::sandbox_copy::replace_mounts(&mut merged);
        }
        if let Node::Map(entries) = &mut merged.node {
            let is_named = entries.iter().any(|(key, _)| key.text == "hostname" || key.text == "fqdn");
            let is_existing = group.host(index).is_some();
            if !is_existing && !is_named {
                entries.insert(0, (Key { text: "hostname".to_owned(), span }, Tree::text(name.as_str(), span)));
            } else if is_existing && is_named {
                // Existing machines keep their host names.
                entries.retain(|(key, _)| key.text != "preserve_hostname");
                entries.push((Key { text: "preserve_hostname".to_owned(), span }, Tree::plain("true", span)));
            }
        }
        merged
    }

    /// Renders the health checks; only database logins can use secrets.
    fn checks(
        &self,
        recipe: &PreparedRecipe,
        units: &[CheckKind],
        scopes: &CheckScopes<'_>,
        out: &mut Vec<Diagnostic>,
    ) -> (Vec<Check>, Option<ExternalChecks>) {
        let render = |prepared: &Prepared, scope| self.templates.render(prepared, scope, &self.sources);
        let health = match &recipe.health {
            None => HealthSpec::default(),
            Some(prepared) => match render(prepared, &scopes.plain).and_then(|tree| match &recipe.logins {
                Some(logins) => Ok(tree.merged(&self.noting_derived(scopes.view, || render(logins, &scopes.logins))?)),
                None => Ok(tree),
            }) {
                Ok(tree) => {
                    let mut findings = Findings::default();
                    let health = read_health(&tree, &mut findings);
                    out.append(&mut findings.diagnostics);
                    health.unwrap_or_default()
                }
                Err(mut found) => {
                    out.append(&mut found);
                    return (Vec::new(), None);
                }
            },
        };
        // Their URLs may be those of the real hosts.
        let outside = health.outside.clone().filter(|_| !self.is_sandbox_copy()).map(ExternalChecks::from);
        (checks(health, units), outside)
    }
}

impl ExternalChecks {
    /// The checks of two recipes.
    fn and(self, other: Self) -> Self {
        Self {
            ping: self.ping || other.ping,
            ports: [self.ports, other.ports].concat(),
            urls: [self.urls, other.urls].concat(),
            databases: [self.databases, other.databases].concat(),
            timeout: self.timeout.max(other.timeout),
            stable: self.stable.max(other.stable),
        }
    }
}

impl From<OutsideSpec> for ExternalChecks {
    fn from(OutsideSpec { ping, ports, urls, databases, timeout, stable }: OutsideSpec) -> Self {
        Self { ping, ports, urls, databases: databases.into_iter().map(login).collect(), timeout, stable }
    }
}

fn login(MysqlDatabase { name, user, password, .. }: MysqlDatabase) -> MysqlLogin {
    MysqlLogin { database: name, user, password }
}

/// The checks in the order in which they run: cheap ones, and those with the clearest reasons, first.
fn checks(health: HealthSpec, units: &[CheckKind]) -> Vec<Check> {
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (timeout_ms, stable_ms) = (milliseconds(health.timeout), milliseconds(health.stable));
    let kinds = health
        .agent
        .then_some(CheckKind::Agent)
        .into_iter()
        .chain(health.ping.then_some(CheckKind::Ping))
        .chain(units.iter().cloned())
        .chain(health.ports.into_iter().map(|port| CheckKind::Port { port }))
        .chain(health.urls.into_iter().map(|url| CheckKind::Url { url }))
        .chain(health.commands.into_iter().map(|command| CheckKind::Command { command }))
        .chain(health.databases.into_iter().map(|database| CheckKind::Mysql(login(database))));
    kinds.map(|kind| Check { kind, timeout_ms, stable_ms }).collect()
}
