//! Computes the entries of `let` of a recipe, for templates and for conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_doc::template::{Enumerator, Object, Prepared, Templates, Value, error_with_hint, to_plain_value, to_value};
use muster_doc::{Diagnostic, SourceMap, Tree, codes};
use muster_recipe::Function;

use crate::compile::context::{Asked, noting};

/// `let` in templates. Only a template that uses a value waits for the nodes that it mentions, or fails with it.
#[derive(Debug, Clone, Default)]
pub(in crate::compile) struct NamedValues(BTreeMap<String, Arc<Computed>>);

#[derive(Debug)]
struct Computed {
    result: Result<Tree, Vec<Diagnostic>>,
    asked: Asked,
}

/// Decides conditions before any node exists, since they select ports, images and shared folders.
pub(in crate::compile) struct Conditions<'a> {
    pub(in crate::compile) templates: &'a mut Templates,
    pub(in crate::compile) sources: &'a SourceMap,
    pub(in crate::compile) cluster: &'a str,
    pub(in crate::compile) provider: &'a str,
}

impl NamedValues {
    /// `render` gets a template, and the earlier values.
    pub(in crate::compile) fn compute(
        entries: &[(String, Prepared)],
        render: impl Fn(&Prepared, Value) -> Result<Tree, Vec<Diagnostic>>,
    ) -> Self {
        let mut values = Self::default();
        for (name, template) in entries {
            let (result, asked) = noting(|| render(template, Value::from_object(values.clone())));
            values.0.insert(name.clone(), Arc::new(Computed { result, asked }));
        }
        values
    }
}

impl Object for NamedValues {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let computed = self.0.get(key.as_str()?)?;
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
        Enumerator::Values(self.0.keys().map(|name| Value::from(name.as_str())).collect())
    }
}

impl Conditions<'_> {
    pub(super) fn prepare(&mut self, function: &Function<'_>, out: &mut Vec<Diagnostic>) -> Vec<(String, Prepared)> {
        let mut entries = Vec::new();
        for (name, tree) in function.named_values() {
            match self.templates.prepare(tree, self.sources) {
                Ok(template) => entries.push((name.clone(), template)),
                Err(mut found) => out.append(&mut found),
            }
        }
        entries
    }

    /// The names of the conditions that hold with these variables: those that are not false, empty, zero or null.
    pub(super) fn holding(
        &self,
        function: &Function<'_>,
        entries: &[(String, Prepared)],
        vars: &Tree,
        out: &mut Vec<Diagnostic>,
    ) -> BTreeSet<String> {
        let values = NamedValues::compute(entries, |template, earlier| {
            let scope = Value::from_pairs([
                ("cluster", Value::from(self.cluster)),
                ("provider", Value::from(self.provider)),
                ("vars", to_value(&function.typed(vars))),
                ("let", earlier),
            ]);
            self.templates.render(template, &scope, self.sources)
        });

        let mut holding = BTreeSet::new();
        for when in function.parts.iter().flat_map(|part| part.conditions()) {
            let value = match values.0.get(&when.value).map(|computed| &computed.result) {
                None => vars.get(&when.value),
                Some(Ok(tree)) => Some(tree),
                Some(Err(found)) => {
                    let message = format!("the condition `{}` cannot be decided: {}", when.value, reason(found));
                    let hint = "a condition can use only `vars`, `cluster`, `provider` and earlier values of that kind";
                    out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(when.span, "this condition"));
                    None
                }
            };
            if value.is_some_and(|tree| to_plain_value(tree).is_true()) {
                holding.insert(when.value.clone());
            }
        }
        holding
    }
}

fn reason(found: &[Diagnostic]) -> &str {
    found.first().map_or("", |first| &first.message)
}
