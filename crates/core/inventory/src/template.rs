//! Evaluates the templates in variables. `ansible-inventory` prints them unevaluated, and Ansible's lookups can run programs.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use muster_doc::template::{
    Environment, Object, TemplateError, TemplateErrorKind, UndefinedBehavior, Value, is_template, parse,
};

use crate::model::{Inventory, VAULT};
use crate::variables::Ranking;

/// The maximum depth of templates in variables that templates refer to.
const DEPTH_MAX: usize = 10;
const FUEL: u64 = 10_000;

/// What variables need from outside the inventory. The errors are messages.
pub trait Surroundings: Debug + Send + Sync {
    /// `inventory_dir`.
    fn folder(&self) -> Result<String, String>;

    /// Empty if it is not set.
    fn environment_variable(&self, name: &str) -> Result<String, String>;

    /// For a value that Ansible Vault has encrypted.
    fn decrypt(&self, text: &str) -> Result<String, String>;
}

#[derive(Debug)]
pub(crate) struct Evaluator {
    inventory: Inventory,
    ranking: Ranking,
    surroundings: Arc<dyn Surroundings>,
    environment: Environment<'static>,
    /// The first error within a variable, which `default` must not hide.
    failure: OnceLock<String>,
}

/// The variables of a host; without one, `hostvars`.
#[derive(Debug, Clone)]
struct Scope {
    evaluator: Arc<Evaluator>,
    host: Option<usize>,
    depth: usize,
}

impl Evaluator {
    pub(crate) fn new(inventory: &Inventory, surroundings: Arc<dyn Surroundings>) -> Arc<Self> {
        let mut environment = Environment::new();
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_fuel(Some(FUEL));
        let outside = Arc::clone(&surroundings);
        environment.add_function("lookup", move |plugin: String, name: String| {
            let found = match plugin.trim_start_matches("ansible.builtin.") {
                "env" => outside.environment_variable(&name),
                other => Err(format!("the lookup `{other}` is not supported")),
            };
            found.map_err(|message| TemplateError::new(TemplateErrorKind::InvalidOperation, message))
        });
        let (ranking, failure) = (inventory.ranking(), OnceLock::new());
        Arc::new(Self { inventory: inventory.clone(), ranking, surroundings, environment, failure })
    }

    pub(crate) fn fill(self: &Arc<Self>, host: usize, text: &str) -> Result<String, String> {
        Scope { evaluator: Arc::clone(self), host: Some(host), depth: 0 }.fill(text)
    }
}

impl Scope {
    fn fill(&self, text: &str) -> Result<String, String> {
        let Evaluator { surroundings, environment, failure, .. } = &*self.evaluator;
        match text {
            _ if text.starts_with(VAULT) => surroundings.decrypt(text),
            _ if !is_template(text) => Ok(text.to_owned()),
            _ if self.depth == DEPTH_MAX || failure.get().is_some() => Err(format!("`{text}` refers to itself")),
            _ => {
                let scope = Value::from_object(Self { depth: self.depth + 1, ..self.clone() });
                let filled = parse(environment, text).and_then(|template| template.render(scope));
                let filled = filled.map_err(|error| {
                    format!(
                        "cannot evaluate `{text:.200}`: {}",
                        error.detail().map_or_else(|| error.kind().to_string(), str::to_owned)
                    )
                });
                failure.get().map_or(filled, |message| Err(message.clone()))
            }
        }
    }

    fn variable(&self, host: usize, name: &str) -> Result<Option<Value>, String> {
        let Evaluator { inventory, ranking, surroundings, .. } = &*self.evaluator;
        let name_of = |host: usize| inventory.hosts[host].name.as_str();
        Ok(Some(match name {
            "inventory_hostname" => name_of(host).into(),
            "inventory_hostname_short" => name_of(host).split('.').next().unwrap_or_default().into(),
            "inventory_dir" => surroundings.folder()?.into(),
            "hostvars" => Value::from_object(Self { host: None, ..self.clone() }),
            "groups" => Value::from_pairs(
                inventory
                    .group_names()
                    .enumerate()
                    .map(|(group, name)| (name, inventory.members(group).into_iter().map(name_of).collect::<Value>())),
            ),
            _ => match inventory.variables(host, ranking).remove(name).map(|variable| variable.text) {
                Some(Some(text)) => typed(self.fill(&text)?),
                Some(None) => return Err(format!("`{name}` is null, a list or a mapping, which is not supported")),
                None => return Ok(None),
            },
        }))
    }
}

/// For conditions and arithmetic.
pub(crate) fn typed(text: String) -> Value {
    match (text.as_str(), text.parse::<i64>()) {
        ("true" | "True" | "yes", _) => true.into(),
        ("false" | "False" | "no", _) => false.into(),
        (_, Ok(number)) if number.to_string() == text => number.into(),
        _ => text.into(),
    }
}

impl Object for Scope {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let name = key.as_str()?;
        let Some(host) = self.host else {
            return Some(Value::from_object(Self {
                host: Some(self.evaluator.inventory.find_host(name)?),
                ..Self::clone(self)
            }));
        };
        self.variable(host, name).map_err(|message| self.evaluator.failure.get_or_init(|| message)).ok()?
    }
}
