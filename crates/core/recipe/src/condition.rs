//! Reads `when`: the name of a variable, or an expression.

use muster_doc::read::{Field, Findings};
use muster_doc::template::is_name;
use muster_doc::{Spanned, Tree};

/// Words that mean something in each expression.
const WORDS: [&str; 5] = ["item", "true", "false", "True", "False"];

/// All conditions of a list must hold. Braces around an expression are left out.
pub fn read_condition(tree: &Tree, out: &mut Findings) -> Option<Spanned<String>> {
    let items = tree.as_seq().unwrap_or(std::slice::from_ref(tree));
    let parts: Option<Vec<&str>> = items.iter().map(|item| item.as_str().and_then(expression)).collect();
    let value = match parts.as_deref() {
        Some([only]) => (*only).to_owned(),
        Some(several @ [_, ..]) => format!("({})", several.join(") and (")),
        Some([]) | None => {
            let hint = "write a variable or an expression without braces, as in `when: node.facts.cpus > 8`";
            Field::new("when", tree).wrong("a condition", hint, out);
            return None;
        }
    };
    Some(Spanned { value, span: tree.span })
}

/// Whether a condition can only be the name of a variable or of an entry of `let`.
pub fn is_named_condition(text: &str) -> bool {
    is_name(text) && text.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '-') && !WORDS.contains(&text)
}

fn expression(text: &str) -> Option<&str> {
    let text = text.trim();
    let inner = text.strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}")).map_or(text, str::trim);
    (!inner.is_empty() && !inner.contains("{{")).then_some(inner)
}
