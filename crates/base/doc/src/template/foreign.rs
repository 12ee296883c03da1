//! Distinguishes Muster's templates from those of other programs, which must reach the node unchanged.
//!
//! A cloud-config written for cloud-init may contain templates of Docker, Grafana or Ansible. They must reach the node
//! unchanged, while `{{ vars.name }}` in the same file is ours.

use std::collections::HashSet;

use minijinja::Environment;

use super::code::{is_name, tokens, without_slices};
use super::depth;
use super::tags::{DELIMITERS, Kind, source, tags};
use crate::suggest;

/// The names that are defined in our templates.
#[derive(Debug, Clone, Copy)]
pub struct Names {
    /// Names that are strings by themselves.
    pub texts: &'static [&'static str],
    /// Names with members, and functions: `vars`, `node`, `getip`.
    pub others: &'static [&'static str],
}

/// Which program a template belongs to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Ours,
    /// Ours judging by its names, but they may also be those of another program.
    Unclear(String),
    Theirs,
    /// It uses a member of a name that is similar to one of ours.
    Misspelt {
        name: String,
        meant: &'static str,
    },
}

/// What the templates in the value of a variable refer to.
pub(super) enum VariableText {
    Ours,
    Theirs,
    /// With the first name that may be a variable of Ansible or a label of Grafana.
    Unknown(String),
    Invalid,
}

/// The variables that a template uses, or `None` if it is invalid. With `has_members`, they are paths such as `vars.port`.
fn variables(text: &str, environment: &Environment<'_>, has_members: bool) -> Option<HashSet<String>> {
    let whole = source(text).text;
    depth::check(&whole, DELIMITERS).ok()?;

    // `minijinja` overlooks the variables that are sliced.
    let sliced =
        tags(text).into_iter().map(|tag| tag.code(text)).filter(|code| code.contains('[') && code.contains(':'));
    let whole = sliced.fold(whole, |whole, code| whole.replace(code, &without_slices(code)));
    let list = || Ok(environment.template_from_named_str("text", &whole)?.undeclared_variables(has_members));
    depth::parsing(&whole, DELIMITERS, list).ok()
}

impl Names {
    /// `is_variable` accepts the names that stand for other variables.
    pub(super) fn in_variable(
        &self,
        text: &str,
        is_variable: &dyn Fn(&str) -> bool,
        environment: &Environment<'_>,
    ) -> VariableText {
        let parsed = variables(text, environment, false);
        let is_named = tags(text).iter().any(|tag| tag.kind != Kind::Comment && self.is_named(tag.code(text)));
        let Some(used) = parsed else { return if is_named { VariableText::Invalid } else { VariableText::Theirs } };

        // Ansible has `groups`, too.
        let is_named =
            is_named && used.iter().any(|name| name != "groups") || used.iter().any(|name| is_variable(name));
        let is_ours =
            |name: &str| is_named && (self.others.contains(&name) || self.texts.contains(&name) || is_variable(name));
        let unknown =
            used.into_iter().filter(|name| !is_ours(name) && environment.globals().all(|(known, _)| known != name));
        match unknown.min() {
            Some(name) => VariableText::Unknown(name),
            None if is_named || text.starts_with("{% raw %}") => VariableText::Ours,
            None => VariableText::Theirs,
        }
    }

    pub(super) fn owner(&self, text: &str, environment: &Environment<'_>) -> Owner {
        let tags = tags(text);
        if tags.iter().all(|tag| tag.kind == Kind::Comment) {
            return Owner::Theirs;
        }
        let Some(template) = variables(text, environment, true) else {
            // If it contains one of our names, the syntax error must be reported.
            let is_ours = tags.iter().any(|tag| self.is_named(tag.code(text)));
            return if is_ours { Owner::Ours } else { Owner::Theirs };
        };
        // Nobody prints a whole node, but `node` is a common label in Grafana.
        let bare: HashSet<&str> = tags
            .iter()
            .filter(|tag| tag.kind == Kind::Expression)
            .map(|tag| tag.code(text).trim_matches(|c: char| c.is_whitespace() || matches!(c, '-' | '+')))
            .collect();
        let root = |name: &str| name.split('.').next().unwrap_or_default().to_owned();
        let is_used = |name: &String| name.contains('.') || !bare.contains(name.as_str());
        if template.iter().any(|name| self.others.contains(&root(name).as_str()) && is_used(name)) {
            return Owner::Ours;
        }
        let is_global = |name: &str| environment.globals().any(|(known, _)| known == name);
        let unknown = template.iter().filter(|name| !self.texts.contains(&name.as_str()) && !is_global(&root(name)));
        let unknown: Vec<&String> = unknown.collect();
        if unknown.is_empty() {
            return template
                .iter()
                .find(|name| self.texts.contains(&name.as_str()))
                .map_or(Owner::Ours, |name| Owner::Unclear(name.clone()));
        }
        let misspelt = unknown.iter().filter(|name| name.contains('.')).find_map(|name| {
            let meant = suggest::closest(&root(name), self.others.iter().copied())?;
            Some(Owner::Misspelt { name: (*name).clone(), meant })
        });
        misspelt.unwrap_or(Owner::Theirs)
    }

    /// Whether the code uses a member of one of our names, or calls it.
    fn is_named(&self, code: &str) -> bool {
        let all: Vec<&str> = tokens(code).filter(|token| !token.trim().is_empty()).collect();
        all.windows(2).enumerate().any(|(index, pair)| {
            let is_free = index == 0 || !matches!(all[index - 1], "." | "$");
            is_free && is_name(pair[0]) && self.others.contains(&pair[0]) && matches!(pair[1], "." | "[" | "(")
        })
    }
}
