//! Finds tests that can pass without running: by `return`, or because their whole body is conditional.

use anyhow::{Context as _, Result};
use syn::visit::{self, Visit};
use syn::{Expr, ItemFn, Stmt};

use super::file::File;
use crate::soaks;
use crate::soaks::marked::SOAK_ONLY;

pub(super) fn complaints(files: &[File]) -> Result<Vec<String>> {
    let mut complaints = Vec::new();
    for file in files.iter().filter(|file| file.text.contains("#[test]") || file.text.contains("::test")) {
        let (path, mut found) = (file.path.display(), Offenders::default());
        found.visit_file(&syn::parse_file(&file.text).with_context(|| format!("cannot parse {path}"))?);
        let advice = "can pass without running; call `skipped` or `require_nodes`, or mark it for a soak";
        complaints.extend(found.0.iter().map(|name| format!("{path}: the test `{name}` {advice}")));
    }
    complaints.extend(unknown_soaks(files));
    Ok(complaints)
}

/// A test for a soak that does not exist runs nowhere.
fn unknown_soaks(files: &[File]) -> Vec<String> {
    let unknown = files.iter().flat_map(|file| {
        let names = file.text.lines().filter_map(|line| line.trim().strip_prefix(SOAK_ONLY)?.split('"').next());
        let unknown = names.filter(|name| soaks::find(name).is_none());
        unknown.map(|name| format!("{}: there is no soak `{name}`", file.path.display()))
    });
    unknown.collect()
}

#[derive(Default)]
struct Offenders(Vec<String>);

impl Visit<'_> for Offenders {
    fn visit_item_fn(&mut self, function: &ItemFn) {
        let mut attributes = function.attrs.iter().filter_map(|attribute| attribute.path().segments.last());
        if attributes.any(|name| name.ident == "test") && can_pass_early(&function.block) {
            self.0.push(function.sig.ident.to_string());
        }
    }

    /// The tests that a macro defines cannot be parsed.
    fn visit_item_macro(&mut self, item: &syn::ItemMacro) {
        let text = item.mac.tokens.to_string();
        let has_word =
            |word| text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').any(|found| found == word);
        if let Some(name) = item.ident.as_ref().filter(|_| has_word("test") && has_word("return")) {
            self.0.push(format!("{name}!"));
        }
    }
}

fn can_pass_early(body: &syn::Block) -> bool {
    match body.stmts.as_slice() {
        [before @ .., Stmt::Expr(Expr::If(only), _)]
            if only.else_branch.is_none() && before.iter().all(|line| matches!(line, Stmt::Local(_))) =>
        {
            true
        }
        // A search, which returns when it succeeds.
        [before @ .., Stmt::Expr(Expr::ForLoop(_), _), Stmt::Macro(last)] if last.mac.path.is_ident("panic") => {
            returns(before)
        }
        all => returns(all),
    }
}

fn returns(statements: &[Stmt]) -> bool {
    let mut found = Returns(false);
    for statement in statements {
        found.visit_stmt(statement);
    }
    found.0
}

struct Returns(bool);

impl Visit<'_> for Returns {
    fn visit_expr(&mut self, expression: &Expr) {
        match expression {
            Expr::Return(_) => self.0 = true,
            Expr::Closure(_) | Expr::Async(_) => {}
            Expr::If(branch) if selects_child_process(&branch.cond) => {}
            _ => visit::visit_expr(self, expression),
        }
    }

    fn visit_item(&mut self, _: &syn::Item) {}
}

/// A test that starts itself as a child process gives the child its work with `if let … = child_path()` or `var_os(CHILD)`.
fn selects_child_process(condition: &Expr) -> bool {
    match condition {
        Expr::Let(binding) => selects_child_process(&binding.expr),
        Expr::Call(call) => selects_child_process(&call.func) || call.args.iter().any(selects_child_process),
        Expr::Path(name) => name.path.is_ident("child_path") || name.path.is_ident("CHILD"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_reported(body: &str) -> bool {
        let text = format!("mod tests {{ #[tokio::test] async fn a() {{ {body} }} }}");
        !complaints(&[File { path: "a.rs".into(), text }]).unwrap().is_empty()
    }

    #[test]
    fn ways_to_pass_without_running_are_reported() {
        for body in ["if a() { return; } b();", "let Some(a) = a() else { return };", "let a = a(); if a { b(); }"] {
            assert!(is_reported(body), "{body}");
        }
        let text = "macro_rules! a { ($a:ident) => { #[test] fn $a() { if b() { return; } } }; }".to_owned();
        assert_eq!(complaints(&[File { path: "a.rs".into(), text }]).unwrap().len(), 1);
    }

    #[test]
    fn other_returns_are_accepted() {
        for body in [
            "a(|| return 1);",
            "fn a() { return; }",
            "for a in b { return; } panic!();",
            "if let Some(a) = child_path() { return b(a); } c();",
        ] {
            assert!(!is_reported(body), "{body}");
        }
    }
}
