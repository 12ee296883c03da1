//! Gives a version that a release up to 0.5 has stored the results that its templates had then. Today's are those of Ansible.

use std::borrow::Cow;
use std::sync::Arc;

use muster_doc::template::migrations::restore_results_of_engine;
use muster_doc::template::{Configure, Environment, Kwargs, Value, to_value};
use muster_provider::Factory;
use muster_store::ProviderChoice;

use crate::functions::pattern_filters::{self, Dialect};
use crate::functions::{filters, format_filters, text_filters, yaml_filters};
use crate::kept_defaults::ANSIBLE_RESULTS;
use crate::render::variables::bare_names;
use crate::{Compiled, KeptDefaults, Options, compile_retaining};

/// The filters of a file with these kept defaults.
pub(crate) fn filters_for(kept: &KeptDefaults) -> Configure {
    if kept.contains_key(ANSIBLE_RESULTS) { add_former } else { filters::add }
}

pub(super) fn add_former(environment: &mut Environment<'static>) {
    filters::add(environment);
    restore_results_of_engine(environment);
    environment.add_global(bare_names::SWITCHED_OFF, true);
    pattern_filters::add(environment, Dialect::Rust);
    format_filters::add_comment(environment, true);
    yaml_filters::add_writers(environment, false);
    environment.add_filter("from_yaml", |text: &str| yaml_filters::parse(text).map(|tree| to_value(&tree)));
    environment.add_filter("to_json", |value: &Value, named: Kwargs| format_filters::to_json(value, &named, true));
    environment.add_filter("hash", |text: Cow<'_, str>, kind: Option<String>| {
        filters::hash(&text, kind.as_deref().or(Some("sha256")))
    });
    environment.add_filter("bool", |value: &Value| {
        text_filters::truth(value).or_else(|error| if value.is_true() { Ok(true) } else { Err(error) })
    });
}

impl Compiled {
    /// Whether this file is the first after the version `applied` to have today's results.
    pub fn ends_former_results(&self, applied: &Self) -> bool {
        applied.kept_defaults.contains_key(ANSIBLE_RESULTS) && !self.kept_defaults.contains_key(ANSIBLE_RESULTS)
    }

    /// This file with the former results and with today's. If it needs today's to compile, the version `applied` stands in.
    pub fn with_both_results(&self, applied: &Self, factories: &[Arc<dyn Factory>]) -> Option<[Self; 2]> {
        let mut former = self.kept_defaults.clone();
        former.insert(ANSIBLE_RESULTS.to_owned(), "false".to_owned());
        let both = |file| {
            Some([
                self.compile_like(file, &former, factories)?,
                self.compile_like(file, &self.kept_defaults, factories)?,
            ])
        };
        both(self).or_else(|| both(applied))
    }

    /// Compiles a file again, for the nodes and with the secrets of this one.
    fn compile_like(&self, file: &Self, kept: &KeptDefaults, factories: &[Arc<dyn Factory>]) -> Option<Self> {
        let reading = &file.reading;
        let options = Options {
            provider: if let ProviderChoice::Given(name) = &reading.provider { Some(name) } else { None },
            image: reading.image.as_deref(),
            name: reading.name.as_ref(),
            agent: None,
            profiles: &reading.profiles,
            factories,
            files: &file.content_source(),
        };
        let mut again = compile_retaining(file.source.clone()?, &options, &file.retained, kept).ok()?;
        again.keep_recorded(&self.reading);
        again.give_secrets(self.secrets.clone());
        Some(again)
    }
}
