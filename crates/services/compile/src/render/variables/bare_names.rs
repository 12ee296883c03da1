//! Lets templates write `port` for `vars.port`, unless that name has another meaning.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use muster_doc::template::{Enumerator, Environment, Object, Templates, Value};

use crate::functions::filters::{self, NAMES};

/// The names that some templates have besides `NAMES`.
const LOCAL_NAMES: [&str; 4] = ["item", "let", "surveyed", "system"];

/// An environment with a value of this name has no bare names.
pub(crate) const SWITCHED_OFF: &str = "_without_bare_names";

static TAKEN: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let mut environment = Environment::new();
    filters::add(&mut environment);
    let own = NAMES.texts.iter().chain(NAMES.others).chain(&LOCAL_NAMES).copied();
    own.chain(environment.globals().map(|(name, _)| name)).map(str::to_owned).collect()
});

/// A scope with `vars`, and with each variable by its name.
#[derive(Debug)]
pub(crate) struct WithVariables {
    scope: Value,
    vars: Value,
    has_bare_names: bool,
}

pub(crate) fn with_variables(scope: Value, vars: Value, has_bare_names: bool) -> Value {
    Value::from_object(WithVariables { scope, vars, has_bare_names })
}

pub(crate) fn are_allowed(templates: &Templates) -> bool {
    !templates.has_global(SWITCHED_OFF)
}

/// Whether a variable with this name can be written without `vars.`.
pub(crate) fn is_free(name: &str) -> bool {
    !TAKEN.contains(name)
}

/// The entry of a mapping that such a name stands for.
pub(crate) fn look_up(mapping: &Value, name: &str) -> Option<Value> {
    mapping.as_object().filter(|_| is_free(name))?.get_value(&name.into())
}

impl Object for WithVariables {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        match key.as_str()? {
            "vars" => Some(self.vars.clone()),
            name if self.has_bare_names
                && let Some(value) = look_up(&self.vars, name) =>
            {
                Some(value)
            }
            _ => self.scope.as_object()?.get_value(key),
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        let names = self.scope.try_iter().into_iter().flatten().filter(|name| name.as_str() != Some("vars"));
        Enumerator::Values(names.chain(["vars".into()]).collect())
    }
}
