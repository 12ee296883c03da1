//! Renders the templates in the values of variables. Each is rendered once, from the text of the file, so no text from a node
//! or a secret is ever evaluated.

pub(crate) mod bare_names;
pub(super) mod empty;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_doc::template::{
    Configure, Enumerator, Object, Prepared, Templates, Value, error_with_hint, holds_template, to_value,
};
use muster_doc::{Diagnostic, Node, SourceMap, Span, Tree, codes};
use parking_lot::Mutex;

use crate::functions::filters::NAMES;

/// The longest chain of variables that use each other.
const DEPTH_MAX: usize = 20;

/// What is known before any node exists.
#[derive(Clone, Copy)]
pub(crate) struct Early<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) group: Option<&'a str>,
    pub(crate) sources: &'a SourceMap,
    pub(crate) filters: Configure,
}

/// The variables that need a node or a secret.
#[derive(Debug, Clone, Default)]
pub(crate) struct LateVariables(Option<Arc<Parsed>>);

#[derive(Debug)]
struct Parsed {
    templates: Templates,
    sources: SourceMap,
    variables: BTreeMap<String, Prepared>,
}

/// `vars` in templates.
#[derive(Debug, Clone)]
struct OnDemand {
    parsed: Arc<Parsed>,
    /// All variables as they are written.
    written: Value,
    /// All other names.
    scope: Value,
    /// The variables whose values wait for this one.
    waiting: Vec<String>,
    results: Arc<Mutex<Results>>,
}

#[derive(Debug, Default)]
struct Results {
    /// The errors are messages.
    values: BTreeMap<String, Result<Tree, String>>,
    /// Each begins and ends with the same name.
    cycles: Vec<Vec<String>>,
}

/// A scope with one more name.
#[derive(Debug)]
pub(crate) struct WithName {
    pub(crate) scope: Value,
    pub(crate) name: &'static str,
    pub(crate) value: Value,
}

/// Every name is an error, which `default` and `is defined` do not hide.
#[derive(Debug)]
struct NotYetKnown;

/// Returns the variables with all templates rendered that need nothing but `early`, and the names of the others.
pub(crate) fn resolve(vars: &Tree, early: Early<'_>, out: &mut Vec<Diagnostic>) -> (Tree, BTreeSet<String>) {
    let mut resolved = vars.clone();
    let mut late = BTreeSet::new();
    let Some(parsed) = Parsed::new(vars, |_| true, early, out) else { return (resolved, late) };
    let unknown = || Value::from_object(NotYetKnown);
    let group = early.group.map_or_else(unknown, |name| {
        Value::from_object(WithName { scope: unknown(), name: "name", value: name.into() })
    });
    let others = NAMES.texts.iter().chain(NAMES.others).map(|name| (*name, NotYetKnown::error(name)));
    let scope = Value::from_pairs(
        others.chain([("cluster", early.cluster.into()), ("group", group)]).collect::<BTreeMap<_, _>>(),
    );
    let values = OnDemand { parsed, written: to_value(vars), scope, waiting: Vec::new(), results: Arc::default() };

    if let Node::Map(entries) = &mut resolved.node {
        for (key, value) in entries {
            match values.compute(&key.text) {
                Some(Ok(rendered)) => *value = rendered,
                Some(Err(_)) => drop(late.insert(key.text.clone())),
                None => {}
            }
        }
    }
    for cycle in &values.results.lock().cycles {
        let span = vars.get(&cycle[0]).map_or(vars.span, |value| value.span);
        out.push(
            Diagnostic::error(codes::TEMPLATE_FAILED, describe(cycle), "give one of them a value of its own")
                .at(span, "in this cycle"),
        );
    }
    (resolved, late)
}

fn describe(cycle: &[String]) -> String {
    format!("variables use each other in a cycle: {}", cycle.join(" → "))
}

pub(crate) fn true_text_warning(name: &str, text: &str, span: Span) -> Diagnostic {
    let message = format!("`{name}` is the text `{text}`, which counts as true in a condition");
    let hint = "write `false` without quotes; in a template, the filter `bool` also reads such words";
    Diagnostic::warning(codes::READ_BOOL, message, hint).at(span, "true here")
}

/// Warns of the variables of recipes that a host has only in its inventory.
pub(crate) fn only_in_inventory(
    declared: &BTreeSet<String>,
    vars: &Tree,
    inventory: &Value,
    span: Span,
) -> Vec<Diagnostic> {
    let is_set =
        |name: &str| vars.as_map().unwrap_or_default().iter().any(|(key, _)| key.text.rsplit('/').next() == Some(name));
    let names = inventory.try_iter().into_iter().flatten().map(|name| name.to_string());
    let warning = |name| {
        let message = format!("the inventory sets `{name}`, but the recipe's variable of that name keeps its default");
        let hint = format!(
            "set it under `vars`; to use the inventory's text, write `{name}: \"{{{{ node.inventory.{name} }}}}\"`"
        );
        Diagnostic::warning(codes::RECIPE_VAR_UNKNOWN, message, hint).at(span, "this inventory")
    };
    names.filter(|name| declared.contains(name) && !is_set(name)).map(warning).collect()
}

impl LateVariables {
    pub(crate) fn new(vars: &Tree, names: &BTreeSet<String>, early: Early<'_>) -> Self {
        Self(Parsed::new(vars, |name| names.contains(name), early, &mut Vec::new()))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.as_ref().is_some_and(|parsed| parsed.variables.contains_key(name))
    }

    /// The value of `vars` in this scope.
    pub(crate) fn over(&self, written: Value, scope: Value) -> Value {
        let Some(parsed) = self.0.clone() else { return written };
        Value::from_object(OnDemand { parsed, written, scope, waiting: Vec::new(), results: Arc::default() })
    }
}

impl Parsed {
    fn new(
        vars: &Tree,
        is_chosen: impl Fn(&str) -> bool,
        Early { sources, filters, .. }: Early<'_>,
        out: &mut Vec<Diagnostic>,
    ) -> Option<Arc<Self>> {
        // Ansible renders its own settings.
        let chosen = vars
            .as_map()?
            .iter()
            .filter(|(key, value)| is_chosen(&key.text) && !key.text.starts_with("ansible_") && holds_template(value));
        let mut chosen = chosen.peekable();
        chosen.peek()?;
        let mut templates = Templates::new(filters);
        let has_bare_names = bare_names::are_allowed(&templates);
        let variables = chosen
            .filter_map(|(key, value)| {
                let is_sibling = |name: &str| {
                    has_bare_names && name != key.text && bare_names::is_free(name) && vars.get(name).is_some()
                };
                Some((key.text.clone(), templates.prepare_variable(value, (&NAMES, &is_sibling), sources, out)?))
            })
            .collect();
        Some(Arc::new(Self { templates, sources: sources.clone(), variables }))
    }
}

impl OnDemand {
    /// `None` if the variable has no template.
    fn compute(&self, name: &str) -> Option<Result<Tree, String>> {
        let Parsed { templates, sources, variables } = &*self.parsed;
        let template = variables.get(name)?;
        if let Some(known) = self.results.lock().values.get(name) {
            return Some(known.clone());
        }
        let waiting = [&self.waiting[..], &[name.to_owned()]].concat();
        if let Some(first) = self.waiting.iter().position(|other| other == name) {
            self.results.lock().cycles.push(waiting[first..].to_vec());
            return Some(Err(describe(&waiting[first..])));
        }
        if waiting.len() > DEPTH_MAX {
            return Some(Err(format!("more than {DEPTH_MAX} variables use each other")));
        }

        let value = Value::from_object(Self { waiting, ..self.clone() });
        let scope = bare_names::with_variables(self.scope.clone(), value, bare_names::are_allowed(templates));
        let result = templates
            .render(template, &scope, sources)
            .map_err(|found| found.into_iter().take(1).map(|error| error.message).collect());
        self.results.lock().values.insert(name.to_owned(), result.clone());
        Some(result)
    }
}

impl Object for OnDemand {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        match self.compute(key.as_str()?) {
            None => self.written.get_item(key).ok().filter(|value| !value.is_undefined()),
            Some(Ok(tree)) => Some(to_value(&tree)),
            Some(Err(reason)) => {
                let hint = "correct its value; a variable can use only what the template that reads it can use";
                Some(error_with_hint(format!("`vars.{key}` cannot be computed: {reason}"), hint).into())
            }
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.written.try_iter().into_iter().flatten().collect())
    }
}

impl Object for WithName {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        if key.as_str() == Some(self.name) { Some(self.value.clone()) } else { self.scope.as_object()?.get_value(key) }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.scope.try_iter().into_iter().flatten().chain([self.name.into()]).collect())
    }
}

impl NotYetKnown {
    fn error(name: &str) -> Value {
        error_with_hint(format!("`{name}` is not known yet"), "").into()
    }
}

impl Object for NotYetKnown {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        Some(Self::error(key.as_str()?))
    }
}
