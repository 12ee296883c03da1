//! Provides the lists and mappings that a template changes with `append`, `extend` and `update`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::value::{Enumerator, Object, ObjectRepr, Value, ValueKind};
use minijinja::{Error, ErrorKind, State};

use super::fault::error_with_hint;

pub(super) const METHODS: [&str; 3] = ["append", "extend", "update"];
const ITEMS_MAX: usize = 100_000;
const DEPTH_MAX: usize = 32;

#[derive(Debug)]
struct Mutable {
    is_list: bool,
    /// The keys and the values. A list has no keys.
    content: Mutex<(Vec<Value>, Vec<Value>)>,
}

/// Other values than lists and mappings stay as they are.
pub(super) fn copy_of(value: &Value) -> Result<Value, Error> {
    let is_list = matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable);
    if !is_list && value.kind() != ValueKind::Map {
        return Ok(value.clone());
    }
    let copy = Mutable { is_list, content: Mutex::default() };
    copy.add_all(value)?;
    Ok(Value::from_object(copy))
}

impl Mutable {
    fn content(&self) -> MutexGuard<'_, (Vec<Value>, Vec<Value>)> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add_all(&self, more: &Value) -> Result<(), Error> {
        let items: Vec<Value> = more.try_iter()?.take(ITEMS_MAX + 1).collect();
        items.into_iter().try_for_each(|item| {
            if self.is_list { self.add(None, item) } else { self.add(Some(item.clone()), more.get_item(&item)?) }
        })
    }

    fn add(&self, key: Option<Value>, value: Value) -> Result<(), Error> {
        if self.is_within(&value, DEPTH_MAX) {
            return Err(error_with_hint("a list or mapping cannot contain itself", "add another value"));
        }
        let (keys, values) = &mut *self.content();
        match key.as_ref().and_then(|key| keys.iter().position(|known| known == key)) {
            Some(at) => values[at] = value,
            None if values.len() < ITEMS_MAX => {
                keys.extend(key);
                values.push(value);
            }
            None => return Err(error_with_hint(format!("a value has more than {ITEMS_MAX} items"), "use fewer items")),
        }
        Ok(())
    }

    /// A value that is nested too deeply counts as containing it.
    fn is_within(&self, value: &Value, levels: usize) -> bool {
        let is_inside = |inner: Value| levels == 0 || self.is_within(&inner, levels - 1);
        let mut items = value.try_iter().into_iter().flatten();
        value.downcast_object_ref::<Self>().is_some_and(|other| std::ptr::eq(self, other))
            || match value.kind() {
                ValueKind::Seq | ValueKind::Iterable => items.any(is_inside),
                ValueKind::Map => items.filter_map(|key| value.get_item(&key).ok()).any(is_inside),
                _ => false,
            }
    }
}

impl Object for Mutable {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        if self.is_list { ObjectRepr::Seq } else { ObjectRepr::Map }
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let (keys, values) = &*self.content();
        let at = if self.is_list { key.as_usize() } else { keys.iter().position(|known| known == key) };
        values.get(at?).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        let (keys, values) = &*self.content();
        if self.is_list { Enumerator::Seq(values.len()) } else { Enumerator::Values(keys.clone()) }
    }

    fn call_method(self: &Arc<Self>, _: &mut State<'_, '_>, method: &str, arguments: &[Value]) -> Result<Value, Error> {
        match (method, arguments) {
            (_, [undefined]) if undefined.is_undefined() => return Err(ErrorKind::UndefinedError.into()),
            ("append", [item]) if self.is_list => self.add(None, item.clone())?,
            ("extend", [items]) if self.is_list => self.add_all(items)?,
            ("update", all) if !self.is_list && all.iter().all(|more| more.kind() == ValueKind::Map) => {
                all.iter().try_for_each(|more| self.add_all(more))?;
            }
            _ => return Err(ErrorKind::UnknownMethod.into()),
        }
        Ok(Value::from(()))
    }
}
