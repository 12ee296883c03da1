//! Restores the results that releases up to 0.5 had from the engine, and that differ from those of Python.

use minijinja::value::Kwargs;
use minijinja::{Environment, Value, filters, tests};

use crate::template::comparisons::{CHECKS, SORTERS, TESTS};
use crate::template::{numbers, print, quote};

pub fn restore_results_of_engine(environment: &mut Environment<'static>) {
    environment.set_formatter(|out, state, value| print(out, state, value, true));
    environment.add_filter("indent", filters::indent);
    environment.add_test("sequence", tests::is_sequence);
    environment.add_test("number", numbers::is_number);
    environment.add_filter("tojson", |value: &Value, indent: Option<Value>, named: Kwargs| {
        filters::tojson(&numbers::converted(value, true), indent, named)
    });
    environment.add_filter("urlencode", |value: &Value, safe: Option<String>, named: Kwargs| {
        if safe.is_none() && !named.has("safe") { filters::urlencode(value) } else { quote::url(value, safe, named) }
    });
    for name in ["escape", "e"] {
        environment.add_filter(name, filters::escape);
    }
    for name in CHECKS {
        environment.add_filter(name, |value: &Value| value.clone());
    }
    for (names, compare) in TESTS {
        for name in names {
            environment.add_test(*name, compare);
        }
    }
    for (name, sorter) in SORTERS {
        environment.add_filter(name, sorter);
    }
}
