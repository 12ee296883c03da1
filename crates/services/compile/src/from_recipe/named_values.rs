//! Computes the entries of `let` of a recipe, for templates and for conditions.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use muster_doc::template::{Enumerator, Object, Prepared, Templates, Value, error_with_hint, to_plain_value, to_value};
use muster_doc::{Diagnostic, SourceMap, Tree, codes};
use muster_recipe::{Function, is_named_condition};

use super::conditions::{self, Verdict};
use crate::context::{Asked, noting};
use crate::render::variables::bare_names::{self, with_variables};

/// Values that use each other are computed by nested calls. Computing all others in advance limits their depth.
const ON_DEMAND_MAX: usize = 32;

pub(crate) type Entries = Arc<[(String, Prepared)]>;
/// Gets a template, and the earlier values.
type Render = dyn Fn(&Prepared, Value) -> Result<Tree, Vec<Diagnostic>> + Send + Sync;

/// `let` in templates. Only a template that uses a value waits for the nodes that it mentions, or fails with it.
#[derive(Clone)]
pub(crate) struct NamedValues {
    entries: Entries,
    results: Arc<[OnceLock<Computed>]>,
    /// A value sees only those before it.
    visible: usize,
    /// `None` if all values are computed in advance.
    render: Option<Arc<Render>>,
}

#[derive(Debug)]
struct Computed {
    result: Result<Tree, Vec<Diagnostic>>,
    asked: Asked,
}

/// Decides conditions before any node exists where it can, since they select ports, images and shared folders.
pub(crate) struct Conditions<'a> {
    pub(crate) templates: &'a mut Templates,
    pub(crate) sources: &'a SourceMap,
    pub(crate) cluster: &'a str,
    pub(crate) provider: &'a str,
}

impl NamedValues {
    /// Most templates use few of the values, and some values take time in proportion to the number of nodes.
    pub(crate) fn on_demand(entries: &Entries, render: Arc<Render>) -> Self {
        let values = Self::with_first(entries, entries.len().saturating_sub(ON_DEMAND_MAX), &*render);
        Self { render: Some(render), ..values }
    }

    /// Computes the first `count` values.
    fn with_first(
        entries: &Entries,
        count: usize,
        render: impl Fn(&Prepared, Value) -> Result<Tree, Vec<Diagnostic>>,
    ) -> Self {
        let results = entries.iter().map(|_| OnceLock::new()).collect();
        let values = Self { entries: Arc::clone(entries), results, visible: entries.len(), render: None };
        for position in 0..count {
            values.compute(position, &render);
        }
        values
    }

    fn compute(
        &self,
        position: usize,
        render: impl Fn(&Prepared, Value) -> Result<Tree, Vec<Diagnostic>>,
    ) -> &Computed {
        self.results[position].get_or_init(|| {
            let earlier = Value::from_object(Self { visible: position, ..self.clone() });
            let (result, asked) = noting(|| render(&self.entries[position].1, earlier));
            Computed { result, asked }
        })
    }

    fn get(&self, name: &str) -> Option<&Computed> {
        let position = self.entries[..self.visible].iter().rposition(|(other, _)| other == name)?;
        match &self.render {
            Some(render) => Some(self.compute(position, &**render)),
            None => self.results[position].get(),
        }
    }

    fn names(&self) -> BTreeSet<&str> {
        self.entries[..self.visible].iter().map(|(name, _)| name.as_str()).collect()
    }
}

impl fmt::Debug for NamedValues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("NamedValues").field(&self.names()).finish()
    }
}

impl Object for NamedValues {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let computed = self.get(key.as_str()?)?;
        computed.asked.repeat();
        Some(match &computed.result {
            Ok(tree) => to_value(tree),
            Err(found) => {
                let hint = found.first().map_or("correct its template", |first| &first.hint);
                Value::from(error_with_hint(format!("`let.{key}` cannot be computed: {}", reason(found)), hint))
            }
        })
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.names().into_iter().map(Value::from).collect())
    }
}

impl Conditions<'_> {
    pub(super) fn prepare(&mut self, function: &Function<'_>, out: &mut Vec<Diagnostic>) -> Entries {
        let mut entries = Vec::new();
        for (name, tree) in function.named_values() {
            match self.templates.prepare(tree, self.sources) {
                Ok(template) => entries.push((name.clone(), template)),
                Err(mut found) => out.append(&mut found),
            }
        }
        entries.into()
    }

    /// The verdict on each condition of a recipe with these variables, of which those in `late` need a node or a secret.
    pub(super) fn decide(
        &mut self,
        function: &Function<'_>,
        entries: &Entries,
        (vars, late): (&Tree, &BTreeSet<String>),
        out: &mut Vec<Diagnostic>,
    ) -> Vec<(String, Verdict)> {
        let (cluster, provider, typed) = (self.cluster, self.provider, to_value(&function.typed(vars)));
        let has_bare_names = bare_names::are_allowed(self.templates);
        let scope = |values| {
            let names = [("cluster", Value::from(cluster)), ("provider", Value::from(provider)), ("let", values)];
            with_variables(Value::from_pairs(names), typed.clone(), has_bare_names)
        };
        let values = NamedValues::with_first(entries, entries.len(), |template, earlier| {
            self.templates.render(template, &scope(earlier), self.sources)
        });

        let early: BTreeSet<&String> =
            function.parts.iter().flat_map(|part| part.early_conditions()).map(|when| &when.value).collect();
        let mut verdicts = Vec::new();
        for when in function.parts.iter().flat_map(|part| part.conditions()) {
            let mut cause = "it needs a node or a secret".to_owned();
            let mut verdict = |result: &Result<Tree, Vec<Diagnostic>>, template: Tree| match result {
                Ok(tree) => Verdict::Known(to_plain_value(tree).is_true()),
                Err(found) => {
                    reason(found).clone_into(&mut cause);
                    Verdict::ForNode(template)
                }
            };
            let template = conditions::template(when);
            let verdict = if let Some(computed) = values.get(&when.value) {
                verdict(&computed.result, Tree::text(format!("{{{{ let.{} }}}}", when.value), when.span))
            } else if let Some(known) = conditions::of_variable(when, vars, late.contains(&when.value), out) {
                known
            } else if is_named_condition(&when.value) {
                // The check of the variables reports it.
                Verdict::Known(false)
            } else if early.contains(&when.value) {
                let (scope, prepared) =
                    (scope(Value::from_object(values.clone())), self.templates.prepare(&template, self.sources));
                verdict(&prepared.and_then(|prepared| self.templates.render(&prepared, &scope, self.sources)), template)
            } else {
                Verdict::ForNode(template)
            };

            if matches!(verdict, Verdict::ForNode(_)) && early.contains(&when.value) {
                let message = format!("the condition `{}` cannot be decided: {cause}", when.value);
                let hint = "it selects ports or shared folders, so it can use only `vars`, `cluster`, `provider` and such values";
                out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(when.span, "this condition"));
            }
            verdicts.push((when.value.clone(), verdict));
        }
        verdicts
    }
}

fn reason(found: &[Diagnostic]) -> &str {
    found.first().map_or("", |first| &first.message)
}
