//! Renders templates in a small context, and checks any template against `docs/concepts/templates.md`. Used by tests and fuzz targets.

use muster_doc::template::{Templates, Value, is_template, to_value};
use muster_doc::{Diagnostic, SourceId, SourceMap, Span, Tree, emit, parse};

const CONTEXT: &str = "vars:\n  name: web\n  port: 8080\n  mode: 0644\n  half: 0.5\n  on: true\n  none: null\n  list: [1, two]\n  \
                       map: { a: 1, b: [x] }\n";

const NOWHERE: Span = Span { source: SourceId(0), start: 0, end: 0 };

pub(crate) fn render(text: &str) -> (SourceMap, Result<Tree, Vec<Diagnostic>>) {
    let mut sources = SourceMap::default();
    let (context, found) = parse(&mut sources, "context", CONTEXT);
    assert_eq!(found, Vec::new());
    let context: Value = to_value(&context.expect("a context"));
    let (tree, found) = parse(&mut sources, "t.yaml", text);
    assert_eq!(found, Vec::new());
    let mut templates = Templates::new(|_| ());
    let result = templates
        .prepare(&tree.expect("a document"), &sources)
        .and_then(|prepared| templates.render(&prepared, &context, &sources));
    (sources, result)
}

/// Renders a template as the value of a document's only key.
fn render_value(template: &str) -> (SourceMap, Result<Tree, Vec<Diagnostic>>) {
    render(&emit(&Tree::map([("a", Tree::text(template, NOWHERE))], NOWHERE)))
}

/// Renders a template that produces a string.
pub(crate) fn text(template: &str) -> String {
    let tree = render_value(template).1.unwrap_or_else(|found| panic!("{template:?}: {found:?}"));
    tree.get("a").and_then(Tree::as_str).expect("a text").to_owned()
}

/// Checks that a string without tags stays unchanged, and any other is rendered or has errors with valid spans and hints.
pub(crate) fn check_template(template: &str) {
    match render_value(template) {
        (_, Ok(tree)) => {
            let yields = tree.get("a").expect("the key stays");
            assert!(is_template(template) || yields.as_str() == Some(template), "{template:?} became {yields:?}");
        }
        (sources, Err(found)) => {
            for found in found {
                assert!(!found.hint.is_empty(), "{template:?}: {found:?}");
                let span = found.span.expect("a place");
                assert!(sources.text(span.source).get(span.start..span.end).is_some(), "{template:?}: {found:?}");
            }
        }
    }
}

/// Parts of a template line, and what each renders to; `None` for blocks and comments.
const ATOMS: [(&str, Option<&str>); 15] = [
    ("word", Some("word")),
    ("  ", Some("  ")),
    ("\t", Some("\t")),
    ("${#n[@]}", Some("${#n[@]}")),
    ("${!#}", Some("${!#}")),
    ("'{%s}'", Some("'{%s}'")),
    ("é%}", Some("é%}")),
    ("}}", Some("}}")),
    ("{{ vars.name }}", Some("web")),
    ("{{ vars.port + 1 }}", Some("8081")),
    ("{% raw %}{{ x }}{% endraw %}", Some("{{ x }}")),
    ("{% set x = 1 %}", None),
    ("{% if vars.on %}{% endif %}", None),
    ("{# ${#x} #}", None),
    ("", Some("")),
];

/// Builds lines from `ATOMS`, one for each byte, and checks that only lines of nothing but blocks are removed. Bytes without
/// an atom end the line.
pub(crate) fn check_layout(bytes: &[u8]) {
    let (mut template, mut expected) = (String::new(), String::new());
    for line in bytes.split(|byte| usize::from(byte % 20) >= ATOMS.len()) {
        let atoms = || line.iter().map(|byte| ATOMS[usize::from(byte % 20)]);
        template.extend(atoms().map(|(text, _)| text));
        template.push('\n');
        let is_blank = |yields: Option<&str>| yields.is_none_or(|text| text.trim_matches([' ', '\t']).is_empty());
        let vanishes = atoms().all(|(_, yields)| is_blank(yields)) && atoms().any(|(_, yields)| yields.is_none());
        if !vanishes {
            expected.extend(atoms().filter_map(|(_, yields)| yields));
            expected.push('\n');
        }
    }
    if !template.trim().is_empty() {
        assert_eq!(text(&template), expected, "{template:?}");
    }
}
