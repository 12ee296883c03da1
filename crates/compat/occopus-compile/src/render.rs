//! Renders the configuration of one infrastructure node: the result of Occopus, converted for an agent.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use muster_api::{Check, MysqlLogin};
use muster_doc::{Diagnostic, Key, Node, Scalar, SourceMap, Span, Style, Tree, codes, emit};
use muster_engine::compile::{ExternalChecks, NodeConfig, NodeRenderer, NodeRequest, RenderFault, document_defaults};
use muster_occopus::{
    Context, Contextualisation, Fault, HealthCheck, Implementation, Resolved, Target, resolve, resolve_health,
};
use muster_types::{GroupName, NodeName, Redacted};

use crate::cluster::{InstanceDefinition, OccopusParts};
use crate::lookup::Seen;
use crate::{container, user_data};

impl NodeRenderer for OccopusParts {
    fn cluster_id(&self) -> &str {
        &self.infra_id
    }

    fn render(&self, request: &NodeRequest<'_>) -> Result<NodeConfig, RenderFault> {
        let node = request.node;
        let Some(InstanceDefinition { node: at, implementation: way, is_container }) = self.way(node) else {
            return Err(RenderFault::Bad(Vec::new()));
        };
        let node_id = self.node_id(&node.name);
        let infrastructure = &self.infrastructure;
        let target =
            Target { infrastructure, node: at, implementation: way, infra_id: &self.infra_id, node_id: &node_id };
        let seen = Arc::new(Seen::new(self, request));
        // The output of templates is added as temporary sources, which users never see.
        let mut sources = request.sources.clone();
        let resolved = resolve(&target, Arc::<Seen>::clone(&seen), &mut sources);
        let health = resolve_health(&target, seen, &sources);
        let mut faults = Faults::default();
        let resolved = faults.keep(resolved);
        let health = faults.keep(health);
        let missing: BTreeSet<NodeName> = faults.missing.iter().filter_map(|id| self.ids.node(id)).collect();
        if !missing.is_empty() {
            return Err(RenderFault::Waiting(missing));
        }
        let mut found = faults.found;
        let kind = Kind { group: &node.group, way, is_container };
        let config = resolved.zip(health).map(|(resolved, health)| {
            let config = node_config(kind, &node.name, resolved, &mut found);
            NodeConfig { outside: Some(outside(health, &mut found)), ..config }
        });
        let places = Places::new(way, request.sources, &sources);
        for found in &mut found {
            found.span = found.span.map(|span| places.of(span));
            found.related.iter_mut().for_each(|(span, _)| *span = places.of(*span));
        }
        match config {
            Some(config) if !found.iter().any(Diagnostic::is_error) => {
                let document = user_data::placed(config.config, &|span| places.of(span));
                Ok(NodeConfig { config: document, warnings: found, ..config })
            }
            _ => Err(RenderFault::Bad(found)),
        }
    }
}

/// Why parts of a node could not be rendered.
#[derive(Default)]
struct Faults {
    /// Ids of nodes whose addresses are not known yet.
    missing: BTreeSet<String>,
    found: Vec<Diagnostic>,
}

impl Faults {
    fn keep<T>(&mut self, result: Result<T, Fault>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(Fault::Waiting(mut ids)) => self.missing.append(&mut ids),
            Err(Fault::Bad(mut errors)) => self.found.append(&mut errors),
        }
        None
    }
}

/// A group, and the implementation of one of its nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kind<'a> {
    pub(crate) group: &'a GroupName,
    pub(crate) way: &'a Implementation,
    /// Whether its machines are containers of its image.
    pub(crate) is_container: bool,
}

/// Maps lines of a template's output to their position in the user's file.
struct Places<'a> {
    own: &'a SourceMap,
    rendered: &'a SourceMap,
    lines: HashMap<&'a str, Span>,
    /// For lines that are not in the template: its first line.
    otherwise: Span,
}

impl<'a> Places<'a> {
    fn new(way: &Implementation, own: &'a SourceMap, rendered: &'a SourceMap) -> Self {
        let template = match &way.contextualisation {
            Contextualisation::CloudInit { template, .. } if template.as_map().is_none() => template.span,
            _ => way.span,
        };
        let text = &own.text(template.source)[template.start..template.end];
        let mut lines = HashMap::new();
        let mut start = template.start;
        for line in text.split_inclusive('\n') {
            let indent = line.len() - line.trim_start().len();
            let (begin, words) = (start + indent, line.trim());
            lines.entry(words).or_insert(Span { source: template.source, start: begin, end: begin + words.len() });
            start += line.len();
        }
        let first = text.lines().next().unwrap_or_default().len();
        Self { own, rendered, lines, otherwise: Span { end: template.start + first, ..template } }
    }

    fn of(&self, span: Span) -> Span {
        if self.own.get(span.source).is_some() {
            return span;
        }
        let text = self.rendered.get(span.source).unwrap_or_default();
        let start = text.get(..span.start).and_then(|before| before.rfind('\n')).map_or(0, |at| at + 1);
        let line = text[start..].lines().next().unwrap_or_default();
        self.lines.get(line.trim()).copied().unwrap_or(self.otherwise)
    }
}

/// The configuration of a node without the checks that run on the owner's machine.
fn node_config(kind: Kind<'_>, name: &NodeName, resolved: Resolved, out: &mut Vec<Diagnostic>) -> NodeConfig {
    let Resolved { context, mut warnings, commands, .. } = resolved;
    let Kind { group, way, is_container } = kind;
    out.append(&mut warnings);
    out.extend(commands.iter().map(|command| run_here(command, way)));
    let name = name.as_str();
    let mut checks: Vec<Check> = Vec::new();
    let config = config(&context, name, kind, out);
    let user_data = match &context {
        Context::Container { env, command } => {
            let given = container::Given { env, command: command.as_ref(), node: name, group, way, is_container };
            checks.extend(container::check(&given));
            Some(container::shown(&given))
        }
        Context::Nothing => Some(String::new()),
        _ => context.user_data(),
    };
    let mut config = document_defaults(way.span).merged(&config);
    host_name(&mut config, name, way);
    NodeConfig {
        config,
        checks,
        user_data,
        outside: None,
        warnings: Vec::new(),
        origins: muster_api::Origins::default(),
    }
}

fn run_here(command: &str, way: &Implementation) -> Diagnostic {
    let message = format!("a template runs `{command}` on this machine when the cluster is created");
    let hint = "it runs once, and its output is kept; commands that only read the file do not run it";
    Diagnostic::warning(codes::OCCOPUS_COMMAND, message, hint).at(way.span, "this implementation")
}

/// The cloud-config for an agent, which replaces the user-data that Occopus gives the machine.
pub(crate) fn config(context: &Context, node: &str, kind: Kind<'_>, out: &mut Vec<Diagnostic>) -> Tree {
    let Kind { group, way, is_container } = kind;
    match context {
        Context::CloudConfig(tree) | Context::Text { cloud_config: Some(tree), .. } => keep_going(tree.clone()),
        Context::Text { text, cloud_config: None } => keep_going(user_data::config(text, kind, out)),
        Context::Container { env, command } => {
            container::config(&container::Given { env, command: command.as_ref(), node, group, way, is_container }, out)
        }
        Context::Nothing => Tree { node: Node::Map(Vec::new()), span: way.span },
    }
}

/// Continues after failed commands, as cloud-init does for Occopus, unless the document sets `keep_going` itself.
fn keep_going(config: Tree) -> Tree {
    let span = config.span;
    if !["bootcmd", "runcmd"].iter().any(|key| config.get(key).is_some_and(|list| !list.is_null())) {
        return config;
    }
    let yes = Tree { node: Node::Scalar(Scalar { text: "true".to_owned(), style: Style::Plain }), span };
    Tree::map([("muster", Tree::map([("keep_going", yes)], span))], span).merged(&config)
}

/// Sets the host name to the node's name, unless the document sets one, since nodes find each other by name.
fn host_name(config: &mut Tree, name: &str, way: &Implementation) {
    let Node::Map(entries) = &mut config.node else { return };
    if !entries.iter().any(|(key, _)| key.text == "hostname" || key.text == "fqdn") {
        let key = Key { text: "hostname".to_owned(), span: way.span };
        entries.insert(0, (key, Tree::text(name, way.span)));
    }
}

/// The checks that run on the owner's machine.
fn outside(health: HealthCheck, out: &mut Vec<Diagnostic>) -> ExternalChecks {
    let mut urls = Vec::new();
    for url in &health.urls {
        let text = url.as_str().map_or_else(|| emit(url).trim().to_owned(), str::to_owned);
        if text.starts_with("http://") || text.starts_with("https://") {
            urls.push(text);
        } else {
            let message = format!("`{text}` is not an HTTP URL");
            let hint = "write the full URL, as in \"http://{{ip}}:8080/\"";
            out.push(Diagnostic::error(codes::HEALTH, message, hint).at(url.span, "not http:// or https://"));
        }
    }
    let databases = health.databases.iter().map(|database| {
        let text = |key: &str| database.get(key).and_then(Tree::as_str).unwrap_or_default().to_owned();
        MysqlLogin { database: text("name"), user: text("user"), password: Redacted::new(text("pass")) }
    });
    let databases = databases.collect();
    // At least one second, so that a service that has just started is checked a second time.
    let timeout = health.timeout.max(Duration::from_secs(1));
    ExternalChecks { ping: health.ping, ports: health.ports, urls, databases, timeout, stable: Duration::ZERO }
}
