//! The functions of Occopus' templates.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::sync::Arc;

use muster_doc::suggest;
use muster_doc::template::{Kwargs, Rest, TemplateError, Value, ValueKind, error_with_hint};
use parking_lot::Mutex;

use crate::lookup::{Instance, Instances, Lookup, Missing, PLACEHOLDER};
use crate::model::Infrastructure;
use crate::resolve::Target;
use crate::scalar::to_value;

/// The data that the functions use.
#[derive(Debug)]
pub(crate) struct FunctionData {
    pub(crate) lookup: Arc<dyn Lookup>,
    pub(crate) missing: Missing,
    infrastructure: Arc<Infrastructure>,
    /// Index of the node whose templates are rendered.
    node: usize,
    /// The instance whose templates are rendered; an undefined name never stands for it.
    node_id: String,
    infra_id: String,
    commands: Mutex<BTreeSet<String>>,
}

impl FunctionData {
    pub(crate) fn new(target: &Target<'_>, lookup: Arc<dyn Lookup>) -> Arc<Self> {
        Arc::new(Self {
            lookup,
            missing: Missing::default(),
            infrastructure: Arc::clone(target.infrastructure),
            node: target.node,
            node_id: target.node_id.to_owned(),
            infra_id: target.infra_id.to_owned(),
            commands: Mutex::default(),
        })
    }

    /// The instances of a named node, at least one. An undefined name stands for any node except the current one.
    fn find(&self, name: &Value) -> Result<Peekable<Instances<'_>>, TemplateError> {
        if !name.is_true() {
            let nodes = self.infrastructure.before(self.node);
            let all = nodes.flat_map(|node| self.lookup.instances(&node.name.value));
            let others: Instances<'_> = Box::new(all.filter(|instance| instance.node_id != self.node_id));
            return some(others, || {
                let message = "a function needs the name of a node, and there is no other node";
                error_with_hint(message, "put quotes around the name")
            });
        }
        let Some(text) = name.as_str() else {
            return Err(error_with_hint("this function takes the name of a node", "put quotes around it"));
        };
        if self.infrastructure.node(text).is_none() {
            let names: Vec<&str> = self.infrastructure.nodes.iter().map(|node| node.name.value.as_str()).collect();
            let hint = suggest::hint(text, &names, "node");
            return Err(error_with_hint(format!("there is no node `{text}`"), hint));
        }
        some(self.lookup.instances(text), || {
            error_with_hint(format!("the node `{text}` has no instance"), "add one, or use another node")
        })
    }

    fn first(&self, name: &Value) -> Result<Instance, TemplateError> {
        self.find(name).map(|mut found| found.next().expect("`find` returns at least one instance"))
    }

    fn address(&self, instance: &Instance) -> String {
        instance.addresses.first().cloned().unwrap_or_else(|| self.placeholder(instance))
    }

    /// If no address is marked as private, the last one: providers with several addresses list the public ones first.
    fn private_address(&self, instance: &Instance) -> String {
        let address = instance.private_address.as_ref().or(instance.addresses.last());
        address.cloned().unwrap_or_else(|| self.placeholder(instance))
    }

    fn placeholder(&self, instance: &Instance) -> String {
        self.missing.note(instance);
        PLACEHOLDER.to_owned()
    }

    /// An instance in the format of Occopus' records.
    pub(crate) fn record(&self, instance: &Instance) -> Value {
        let own = [
            ("node_id", instance.node_id.as_str()),
            ("instance_id", instance.instance_id.as_str()),
            ("infra_id", &self.infra_id),
            ("infra_name", self.infra_name()),
            ("name", instance.node.as_str()),
            ("state", instance.state.as_str()),
        ];
        let resource = instance.resource.iter().map(|tree| ("resource", to_value(tree)));
        Value::from_pairs(own.into_iter().map(|(name, text)| (name, Value::from(text))).chain(resource))
    }

    fn infra_name(&self) -> &str {
        &self.infrastructure.name.value
    }

    fn command(&self, command: &str) -> Result<String, TemplateError> {
        self.commands.lock().insert(command.to_owned());
        self.lookup.command(command).map_err(|reason| {
            error_with_hint(
                format!("`cmd` cannot run `{command}`: {reason}"),
                "write its output into a variable instead",
            )
        })
    }

    /// The commands that templates requested by `cmd`.
    pub(crate) fn commands(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.commands.lock())
    }

    /// Queries of the information broker that are useful in templates.
    fn ask(&self, key: &str, given: &[Value], named: &Kwargs) -> Result<Value, TemplateError> {
        const KEYS: [&str; 7] = [
            "node.find",
            "node.find_one",
            "node.resource.address",
            "node.resource.ip_address",
            "node.resource.state",
            "node.state",
            "infrastructure.name",
        ];
        let name = || named.peek::<Value>("name").unwrap_or_default();
        match key {
            "node.find" => Ok(self.find(&name())?.map(|instance| self.record(&instance)).collect()),
            "node.find_one" => Ok(self.record(&self.first(&name())?)),
            "infrastructure.name" => Ok(Value::from(self.infra_name())),
            key if KEYS.contains(&key) => {
                let id = given.first().and_then(|record| record.get_attr("node_id").ok());
                let id = id.filter(|id| !id.is_undefined()).or_else(|| named.peek::<Value>("node_id").ok());
                let found = id.as_ref().and_then(Value::as_str).and_then(|id| self.lookup.instance(id));
                let Some(instance) = found else {
                    return Err(error_with_hint(
                        format!("`{key}` needs an instance"),
                        "pass the result of `find_node_id`",
                    ));
                };
                Ok(match key {
                    "node.resource.address" if instance.addresses.len() > 1 => {
                        instance.addresses.iter().map(String::as_str).map(Value::from).collect()
                    }
                    "node.resource.address" => Value::from(self.address(&instance)),
                    "node.resource.ip_address" => Value::from(self.private_address(&instance)),
                    _ => Value::from(instance.state.as_str()),
                })
            }
            _ => Err(error_with_hint(format!("`ibget` does not know `{key}`"), suggest::hint(key, &KEYS, "key"))),
        }
    }
}

/// The instances, or an error if there are none.
fn some(
    instances: Instances<'_>,
    error: impl FnOnce() -> TemplateError,
) -> Result<Peekable<Instances<'_>>, TemplateError> {
    let mut instances = instances.peekable();
    if instances.peek().is_none() { Err(error()) } else { Ok(instances) }
}

/// The functions that a resolver provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Set {
    CloudInit,
    Docker,
    Basic,
    Health,
}

/// All functions.
pub(crate) const FUNCTIONS: [&str; 7] = ["getip", "getprivip", "getipall", "cut", "find_node_id", "ibget", "cmd"];

/// The functions of a resolver, by name.
pub(crate) fn functions(world: &Arc<FunctionData>, set: Set) -> Vec<(String, Value)> {
    let names: &[&str] = match set {
        Set::CloudInit => &FUNCTIONS,
        Set::Docker => &["ibget", "find_node_id", "getip", "getipall", "cut"],
        Set::Basic => &["ibget", "find_node_id", "getip"],
        Set::Health => &["ibget"],
    };
    names.iter().map(|name| ((*name).to_owned(), function(name, Arc::clone(world)))).collect()
}

fn function(name: &str, world: Arc<FunctionData>) -> Value {
    match name {
        "getip" => Value::from_function(move |name: Value| world.first(&name).map(|instance| world.address(&instance))),
        "getprivip" => {
            Value::from_function(move |name: Value| world.first(&name).map(|instance| world.private_address(&instance)))
        }
        "getipall" => Value::from_function(move |name: Value| {
            let found = world.find(&name)?;
            Ok::<Value, TemplateError>(found.map(|instance| Value::from(world.address(&instance))).collect())
        }),
        "find_node_id" => Value::from_function(move |name: Value, all: Option<Value>, named: Kwargs| {
            let all = all.or_else(|| named.get::<Value>("allnodes").ok()).is_some_and(|all| all.is_true());
            named.assert_all_used()?;
            Ok::<Value, TemplateError>(if all {
                world.find(&name)?.map(|instance| world.record(&instance)).collect()
            } else {
                world.record(&world.first(&name)?)
            })
        }),
        "cmd" => Value::from_function(move |command: &str| world.command(command)),
        "ibget" => {
            Value::from_function(move |key: &str, given: Rest<Value>, named: Kwargs| world.ask(key, &given, &named))
        }
        _ => Value::from_function(cut),
    }
}

/// Python's `of[start:end]`.
fn cut(of: &Value, start: &Value, end: &Value) -> Result<Value, TemplateError> {
    let bound = |value: &Value, default: i64, length: i64| match i64::try_from(value.clone()) {
        Ok(value) if value < 0 => Ok((length + value).max(0)),
        Ok(value) => Ok(value.min(length)),
        Err(_) if value.is_none() => Ok(default),
        Err(_) => Err(error_with_hint("`cut` takes a text and two whole numbers", "write cut(text, 0, 4)")),
    };
    let place = |at: i64| usize::try_from(at).unwrap_or_default();
    if of.kind() == ValueKind::Seq {
        let items: Vec<Value> = of.try_iter()?.collect();
        let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
        let (start, end) = (bound(start, 0, length)?, bound(end, length, length)?);
        return Ok(items.into_iter().skip(place(start)).take(place(end - start)).collect());
    }
    let Some(text) = of.as_str() else {
        return Err(error_with_hint("`cut` takes a text and two whole numbers", "write cut(text, 0, 4)"));
    };
    let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    let (start, end) = (bound(start, 0, length)?, bound(end, length, length)?);
    Ok(Value::from(text.chars().skip(place(start)).take(place(end - start)).collect::<String>()))
}
