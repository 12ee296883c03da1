//! Renders templates by the rules of 0.1, which `docs/decisions/0032-templates.md` has replaced.
//!
//! The result is never sent to a node. It only shows which commands in the file a node has already run: they must not run
//! again just because their templates render differently today.

mod engine_results;

use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, Value};

pub use self::engine_results::restore_results_of_engine;
use super::{Prepared, SEEN, Templates, depth, is_whole_expression, new_environment, value};
use crate::{Key, Node, Scalar, Style, Tree, scalar};

impl Templates {
    /// `None` if the template cannot be rendered by those rules.
    pub fn render_as_before(&self, prepared: &Prepared, context: &Value) -> Option<Tree> {
        render(&prepared.tree, self.before.get_or_init(|| environment(self.configure)), context)
    }
}

fn environment(configure: fn(&mut Environment<'static>)) -> Environment<'static> {
    let mut syntax = SyntaxConfig::builder();
    syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true);
    let mut environment = new_environment(syntax.build().ok(), configure);
    restore_results_of_engine(&mut environment);
    environment
}

fn render(tree: &Tree, environment: &Environment<'_>, context: &Value) -> Option<Tree> {
    let is_template = |text: &str| text.contains("{{") || text.contains("{%");
    let text = |text: &str| depth::parse(environment, text).ok()?.render(context.clone()).ok();
    let node = match &tree.node {
        Node::Scalar(written) if is_template(&written.text) => {
            SEEN.with_borrow_mut(|seen| *seen = None);
            let text = text(&written.text)?;
            let seen = SEEN.with_borrow_mut(Option::take);
            let is_whole = written.style == Style::Quoted && is_whole_expression(written.text.trim());
            if let Some(tree) = seen.filter(|_| is_whole).and_then(|seen| value::to_tree(&seen, tree.span)) {
                return Some(tree);
            }
            let is_null = written.style == Style::Plain && scalar::is_null(&text);
            Node::Scalar(Scalar { text, style: if is_null { Style::Quoted } else { written.style } })
        }
        Node::Null | Node::Scalar(_) => tree.node.clone(),
        Node::Seq(items) => {
            Node::Seq(items.iter().map(|item| render(item, environment, context)).collect::<Option<_>>()?)
        }
        Node::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| {
                let name = if is_template(&key.text) { text(&key.text)? } else { key.text.clone() };
                Some((Key { text: name, span: key.span }, render(value, environment, context)?))
            });
            Node::Map(entries.collect::<Option<_>>()?)
        }
    };
    Some(Tree { node, span: tree.span })
}
