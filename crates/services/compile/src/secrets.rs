//! Determines the secrets that a file needs, and provides them to templates.

use std::collections::BTreeMap;
use std::path::Path;

use muster_doc::template::Value;
use muster_doc::{Diagnostic, codes, suggest};
use muster_pki::{SecretForm, SecretShape, Secrets};
use muster_recipe::Recipe;
use muster_spec::SecretSpec;
use muster_types::{GroupName, Redacted};

use super::Compiled;
use super::context::Origin;
use super::group::Group;
use super::render::derived::DerivedSecrets;
use crate::redact::{MARK, Redactor};

impl Compiled {
    /// The secrets that the file's recipes declare, as `recipe/name`.
    pub fn wanted_secrets(&self) -> &BTreeMap<String, SecretShape> {
        &self.wanted_secrets
    }

    /// Sets the secrets for templates. For a missing secret, templates get a placeholder of the same form.
    pub fn give_secrets(&mut self, secrets: Secrets) {
        self.secrets = secrets;
    }

    /// From now on, renderings add what they compute from secrets to this redactor.
    pub fn hide_derived_secrets(&mut self, redactor: Redactor) {
        self.derived = Some(DerivedSecrets::new(redactor));
    }

    /// Those that templates see.
    pub fn given_secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// The secrets for which the file names a source, each with the folder to which a path in it is relative. A sandbox copy
    /// generates them instead.
    pub fn brought_secrets(&self) -> impl Iterator<Item = (&SecretSpec, &Path)> {
        self.spec
            .secrets
            .iter()
            .filter(|_| !self.is_sandbox_copy())
            .map(|secret| (secret, self.folders.of(secret.span)))
    }

    /// The values of all secrets that templates use, so that they can be redacted.
    pub fn secrets(&self) -> Vec<Redacted<String>> {
        let brought = self.spec.secrets.iter().map(|secret| &secret.name.value);
        self.wanted_secrets.keys().chain(brought).filter_map(|name| self.secrets.get(name)).cloned().collect()
    }

    pub(crate) fn secrets_of(&self, origin: Option<&Origin>) -> Value {
        let names = origin.into_iter().flat_map(|origin| origin.secrets.iter().map(|name| (&origin.recipe, name)));
        let of_recipe = names.filter_map(|(recipe, name)| {
            let full = full_name(recipe, name);
            let given = self.secrets.get(&full).map(|secret| secret.expose().clone());
            let value = given.or_else(|| Some(self.wanted_secrets.get(&full)?.placeholder()))?;
            Some((name.clone(), value))
        });
        // Secrets of the file come first, so that a recipe's own secrets override them in its templates.
        let own = self.spec.secrets.iter().map(|secret| &secret.name.value).filter(|name| !name.contains('/'));
        let own = own.map(|name| {
            let given = self.secrets.get(name).map(|secret| secret.expose().clone());
            (name.clone(), given.unwrap_or_else(|| format!("<secret {name}>")))
        });
        let all: BTreeMap<String, String> = own.chain(of_recipe).collect();
        Value::from_pairs(all)
    }

    /// Removes secrets from messages, which may quote the output of a template.
    pub(crate) fn without_secrets(&self, found: Vec<Diagnostic>) -> Vec<Diagnostic> {
        let secrets = self.secrets();
        let clean = |mut text: String| {
            if let Some(derived) = &self.derived {
                derived.redactor.clean(&mut text);
            }
            secrets.iter().fold(text, |text, secret| text.replace(secret.expose().as_str(), MARK))
        };
        let clean = |found: Diagnostic| Diagnostic { message: clean(found.message), hint: clean(found.hint), ..found };
        found.into_iter().map(clean).collect()
    }
}

/// Reports secrets that are set for a recipe but that no recipe of the file declares.
pub(crate) fn unknown(brought: &[SecretSpec], wanted: &BTreeMap<String, SecretShape>) -> Vec<Diagnostic> {
    let names: Vec<&str> = wanted.keys().map(String::as_str).collect();
    let unknown = brought.iter().map(|secret| &secret.name);
    let unknown = unknown.filter(|name| name.value.contains('/') && !wanted.contains_key(&name.value));
    let found = unknown.map(|name| {
        let message = format!("no recipe of the file has a secret `{}`", name.value);
        let hint = suggest::hint(&name.value, &names, "secret");
        Diagnostic::error(codes::SECRET_UNKNOWN, message, hint).at(name.span, "unused")
    });
    let is_brought = |full: &str| brought.iter().any(|secret| secret.name.value == full);
    let hidden = brought.iter().filter_map(|SecretSpec { name, .. }| {
        let full = names.iter().find(|full| full.ends_with(&format!("/{}", name.value)) && !is_brought(full))?;
        let message =
            format!("a recipe has its own secret `{}`, and generates it instead of using this one", name.value);
        let hint = format!("to give it to the recipe, write `{full}`; otherwise rename it");
        Some(Diagnostic::warning(codes::SECRET_UNKNOWN, message, hint).at(name.span, "not the recipe's"))
    });
    found.chain(hidden).collect()
}

fn full_name(recipe: &str, name: &str) -> String {
    format!("{recipe}/{name}")
}

/// Leaves out secrets whose `when` holds for no node.
pub(crate) fn wanted(recipe: &Recipe, groups: &BTreeMap<GroupName, Group>) -> Vec<(String, SecretShape)> {
    let is_set = |group: &Group, var: &str| {
        let is_own = |at: &usize| group.recipes[*at].origin.as_ref().is_some_and(|origin| origin.recipe == recipe.name);
        let is_true = |at, index| group.plain_vars(at, index).get_attr(var).is_ok_and(|value| value.is_true());
        (0..group.recipes.len()).filter(is_own).any(|at| (1..=group.distinct()).any(|index| is_true(at, index)))
    };
    let needed = recipe.secrets().into_iter().filter(|(_, secret)| {
        secret.when.as_ref().is_none_or(|var| groups.values().any(|group| is_set(group, &var.value)))
    });
    needed.map(|(name, secret)| (full_name(&recipe.name, name), shape(secret))).collect()
}

fn shape(secret: &muster_recipe::SecretSpec) -> SecretShape {
    let form = match secret.form {
        muster_recipe::SecretForm::Base64 => SecretForm::Base64,
        muster_recipe::SecretForm::Hex => SecretForm::Hex,
        muster_recipe::SecretForm::Text => SecretForm::Text,
        muster_recipe::SecretForm::SshKey => SecretForm::SshKey,
        muster_recipe::SecretForm::Authority => SecretForm::Authority,
    };
    SecretShape { bytes: secret.bytes, form }
}
