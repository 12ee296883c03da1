//! Decides the conditions of `when`: before any node exists if they name a value that is known then, and otherwise for each node.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::template::{to_plain_value, to_value};
use muster_doc::{Diagnostic, Spanned, Tree};

use crate::functions::collection_filters::is_negative_word;
use crate::render::variables::true_text_warning;

/// The conditions of a recipe, by their texts. Those of the group itself are among the ones of its first recipe.
#[derive(Debug, Default)]
pub(crate) struct Decisions {
    /// For each kind of node, those that hold or that the node's rendering decides.
    holding: Vec<BTreeSet<String>>,
    /// The templates of the latter.
    for_nodes: BTreeMap<String, Tree>,
}

/// What is known about a condition before any node exists.
pub(crate) enum Verdict {
    Known(bool),
    /// With its template.
    ForNode(Tree),
}

impl Decisions {
    /// `kind` is the position of a kind of node.
    pub(crate) fn add(&mut self, kind: usize, condition: String, verdict: Verdict) {
        if self.holding.len() <= kind {
            self.holding.resize_with(kind + 1, BTreeSet::new);
        }
        match verdict {
            Verdict::Known(false) => return,
            Verdict::Known(true) => {}
            Verdict::ForNode(template) => drop(self.for_nodes.insert(condition.clone(), template)),
        }
        self.holding[kind].insert(condition);
    }

    /// The last kind stands for all later ones.
    pub(crate) fn may_hold(&self, kind: usize, condition: &str) -> bool {
        self.holding.get(kind).or(self.holding.last()).is_some_and(|holding| holding.contains(condition))
    }

    pub(crate) fn for_nodes(&self, condition: &str) -> Option<&Tree> {
        self.for_nodes.get(condition)
    }
}

/// `None` unless the condition names one of these variables. `is_late`: that one needs a node or a secret.
pub(crate) fn of_variable(
    when: &Spanned<String>,
    vars: &Tree,
    is_late: bool,
    out: &mut Vec<Diagnostic>,
) -> Option<Verdict> {
    let value = vars.get(&when.value)?;
    let is_secret = |text: &str| {
        text.trim_matches(['{', '}', ' ']).strip_prefix("secrets.").is_some_and(|name| !name.contains([' ', '|', '=']))
    };
    // Any other template gives a text or a list that is not empty.
    if is_late && value.as_str().is_some_and(|text| text.starts_with('{') && !is_secret(text)) {
        return Some(Verdict::ForNode(Tree::text(format!("{{{{ vars['{}'] }}}}", when.value), when.span)));
    }
    let word = value.as_str().filter(|text| is_negative_word(text) && to_value(value).is_true());
    out.extend(word.map(|text| true_text_warning(&when.value, text, value.span)));
    Some(Verdict::Known(to_plain_value(value).is_true()))
}

pub(crate) fn template(when: &Spanned<String>) -> Tree {
    Tree::text(format!("{{{{ {} }}}}", when.value), when.span)
}

/// For a rendered condition. An inventory has only texts, so `no` and `0` are false.
pub(crate) fn holds(result: &Tree) -> bool {
    to_plain_value(result).is_true() && !result.as_str().is_some_and(|text| is_negative_word(text) || text == "0")
}
