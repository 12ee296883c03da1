//! Provides Ansible's filters for lists and mappings. Results keep the order of their inputs.

#![expect(clippy::needless_pass_by_value, reason = "the template engine passes named arguments by value")]

use std::borrow::Cow;
use std::collections::BTreeSet;

use muster_doc::template::{
    self, Environment, Kwargs, Rest, TemplateError, TemplateState, Value, ValueKind, ValueOrKwargs, error_with_hint,
};

type Pairs = Vec<(Value, Value)>;

/// Limits the result of `product`.
const ITEMS_MAX: usize = 100_000;

/// The test of `selectattr` and `rejectattr` if they are given none.
const SWITCHED_ON: &str = "switched_on";

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_test(SWITCHED_ON, |value: &Value| value.is_true() && !is_negative_word(&value.to_string()));
    environment.add_filter("selectattr", selectattr);
    environment.add_filter("rejectattr", rejectattr);
    environment.add_filter("combine", combine);
    environment.add_filter("dict2items", |mapping: &Value, named: Kwargs| -> Result<Value, TemplateError> {
        let names = key_names(&named)?;
        Ok(pairs(mapping)?
            .into_iter()
            .map(|(key, value)| Value::from_pairs(names.into_iter().zip([key, value])))
            .collect())
    });
    environment.add_filter("items2dict", |items: Vec<Value>, named: Kwargs| -> Result<Value, TemplateError> {
        let [key, value] = key_names(&named)?;
        items
            .iter()
            .map(|item| Ok((item.get_attr(key)?, item.get_attr(value)?)))
            .collect::<Result<Pairs, _>>()
            .map(Value::from_pairs)
    });
    environment.add_filter("extract", |key: &Value, container: &Value, more: Option<Value>| {
        flatten(Vec::from_iter(more), 1).iter().try_fold(container.get_item(key)?, |value, key| value.get_item(key))
    });
    environment.add_filter(
        "flatten",
        |items: Vec<Value>, levels: Option<u8>, named: Kwargs| -> Result<Vec<Value>, TemplateError> {
            let levels = named.get::<Option<u8>>("levels")?.or(levels).unwrap_or(u8::MAX);
            named.assert_all_used().map(|()| flatten(items, levels))
        },
    );
    environment.add_filter("product", |first: Vec<Value>, second: Vec<Value>| {
        if first.len().saturating_mul(second.len()) > ITEMS_MAX {
            return Err(error_with_hint(format!("the product has more than {ITEMS_MAX} items"), "use shorter lists"));
        }
        Ok(first
            .iter()
            .flat_map(|one| second.iter().map(move |other| vec![one.clone(), other.clone()]))
            .collect::<Value>())
    });
    environment.add_filter("subelements", subelements);
    environment.add_filter("union", |one: Vec<Value>, other: Vec<Value>| distinct([one, other].concat(), Vec::new()));
    environment.add_filter("difference", distinct);
    environment
        .add_filter("intersect", |one: Vec<Value>, other: Vec<Value>| distinct(one.clone(), distinct(one, other)));
    environment.add_test("contains", |whole: &Value, part: &Value| match whole.as_str() {
        Some(text) => text.contains(&part.to_string()),
        None => whole.try_iter().is_ok_and(|mut items| items.any(|item| item == *part)),
    });
}

/// Whether YAML 1.1, which Ansible reads, has this word for false.
pub(crate) fn is_negative_word(text: &str) -> bool {
    ["no", "off", "false"].iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

fn selectattr(
    state: &mut TemplateState<'_, '_>,
    items: Value,
    attribute: Cow<'_, str>,
    test: Option<Cow<'_, str>>,
    arguments: Rest<ValueOrKwargs>,
) -> Result<Vec<Value>, TemplateError> {
    template::selectattr(state, items, attribute, test.or(Some(SWITCHED_ON.into())), arguments)
}

fn rejectattr(
    state: &mut TemplateState<'_, '_>,
    items: Value,
    attribute: Cow<'_, str>,
    test: Option<Cow<'_, str>>,
    arguments: Rest<ValueOrKwargs>,
) -> Result<Vec<Value>, TemplateError> {
    template::rejectattr(state, items, attribute, test.or(Some(SWITCHED_ON.into())), arguments)
}

/// A pair of each item with each entry of its list under this path.
fn subelements(
    items: Value,
    path: &str,
    skips_missing: Option<bool>,
    named: Kwargs,
) -> Result<Vec<Value>, TemplateError> {
    let skips_missing = named.get::<Option<bool>>("skip_missing")?.or(skips_missing).unwrap_or(false);
    named.assert_all_used()?;
    let items = if is_list(&items) {
        items.try_iter()?.collect()
    } else {
        pairs(&items)?.into_iter().map(|it| it.1).collect::<Vec<_>>()
    };

    let mut all = Vec::new();
    for item in items {
        let list = path.split('.').try_fold(item.clone(), |value, key| value.get_attr(key)).unwrap_or_default();
        if list.is_undefined() && skips_missing {
            continue;
        }
        if !is_list(&list) {
            return Err(error_with_hint(
                format!("an item has no list `{path}`"),
                "add it, or write `skip_missing=true`",
            ));
        }
        all.extend(list.try_iter()?.map(|entry| Value::from(vec![item.clone(), entry])));
    }
    Ok(all)
}

/// Each item once, without the `excluded` ones.
fn distinct(mut items: Vec<Value>, excluded: Vec<Value>) -> Vec<Value> {
    let mut seen = BTreeSet::from_iter(excluded);
    items.retain(|item| seen.insert(item.clone()));
    items
}

pub(super) fn is_list(value: &Value) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable)
}

fn flatten(items: Vec<Value>, levels: u8) -> Vec<Value> {
    let inner = |item: Value| {
        if levels > 0 && is_list(&item) {
            flatten(item.try_iter().into_iter().flatten().collect(), levels - 1)
        } else {
            vec![item]
        }
    };
    items.into_iter().filter(|item| !item.is_none()).flat_map(inner).collect()
}

fn key_names(named: &Kwargs) -> Result<[&str; 2], TemplateError> {
    let names = [
        named.get::<Option<&str>>("key_name")?.unwrap_or("key"),
        named.get::<Option<&str>>("value_name")?.unwrap_or("value"),
    ];
    named.assert_all_used().map(|()| names)
}

pub(super) fn pairs(mapping: &Value) -> Result<Pairs, TemplateError> {
    if mapping.kind() != ValueKind::Map {
        return Err(error_with_hint(
            format!("a value of the type {} is no mapping", mapping.kind()),
            "give this filter a mapping",
        ));
    }
    mapping.try_iter()?.map(|key| Ok((key.clone(), mapping.get_item(&key)?))).collect()
}

fn combine(first: Value, Rest(others): Rest<Value>, named: Kwargs) -> Result<Value, TemplateError> {
    let is_recursive = named.get::<Option<bool>>("recursive")?.unwrap_or(false);
    let lists = named.get::<Option<&str>>("list_merge")?.unwrap_or("replace");
    named.assert_all_used()?;
    let all = flatten([vec![first], others].concat(), 1);
    all.iter().try_fold(Value::from_pairs(Pairs::new()), |base, over| merge(&base, over, is_recursive, lists))
}

fn merge(base: &Value, over: &Value, is_recursive: bool, lists: &str) -> Result<Value, TemplateError> {
    // A later pair replaces the value of an earlier one, in its place.
    let mut all = pairs(base)?;
    for (key, new) in pairs(over)? {
        let old = base.get_item(&key)?;
        let value = match lists {
            _ if is_recursive && [&old, &new].iter().all(|value| value.kind() == ValueKind::Map) => {
                merge(&old, &new, true, lists)?
            }
            _ if lists == "replace" || !is_list(&old) || !is_list(&new) => new,
            "keep" => old,
            "append" => old.try_iter()?.chain(new.try_iter()?).collect(),
            "prepend" => new.try_iter()?.chain(old.try_iter()?).collect(),
            other => {
                return Err(error_with_hint(
                    format!("`list_merge` cannot be `{other}`"),
                    "write replace, keep, append or prepend",
                ));
            }
        };
        all.push((key, value));
    }
    Ok(Value::from_pairs(all))
}
