//! Tests templates in trees: what they render to, and where their errors are shown.

#[path = "common/render.rs"]
mod common;

use muster_doc::template::jinja::Jinja;
use muster_doc::template::{Templates, Value, included, to_value};
use muster_doc::{Node, SourceMap, emit, parse};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use common::{check_layout, check_template, render, text};

fn rendered(text: &str) -> String {
    emit(&render(text).1.expect("it renders"))
}

#[test]
fn values_keep_their_types_and_texts_stay_texts() {
    assert_eq!(rendered("a: \"{{ vars.port }}\"\n"), "a: 8080\n");
    assert_eq!(rendered("a: \"{{ vars.on }}\"\n"), "a: true\n");
    assert_eq!(rendered("a: \"{{ vars.half }}\"\n"), "a: 0.5\n");
    assert_eq!(rendered("a: \"{{ vars.none }}\"\n"), "a: null\n");
    assert_eq!(rendered("a: \"{{ vars.mode }}\"\n"), "a: \"0644\"\n");
    assert_eq!(rendered("a: \"{{ vars.list }}\"\n"), "a:\n  - 1\n  - two\n");
    assert_eq!(rendered("a: \"{{ vars.map }}\"\n"), "a:\n  a: 1\n  b:\n    - x\n");
    assert_eq!(rendered("a: \"{{ vars.port }}{{ vars.port }}\"\n"), "a: \"80808080\"\n");
    assert_eq!(rendered("a: port {{ vars.list }}\n"), "a: port [1, 'two']\n");
    assert_eq!(rendered("a: |\n  {{ vars.port }}\n"), "a: |\n  8080\n");
    assert_eq!(rendered("a: x{{ vars.none }}\n"), "a: x\n");
    assert_eq!(rendered("a: \"{{ 'null' }}\"\nb: \"{{ '' }}\"\n"), "a: \"null\"\nb: \"\"\n");
}

#[test]
fn what_a_template_yields_never_changes_the_shape() {
    let text = "a: \"{{ 'x\\\\n  b: injected\\\\n- c: d # e' }}\"\nb: fixed\n";
    let tree = render(text).1.unwrap();
    assert_eq!(tree.get("a").unwrap().as_str(), Some("x\n  b: injected\n- c: d # e"));
    let mut sources = SourceMap::default();
    let (again, found) = parse(&mut sources, "again", &emit(&tree));
    assert_eq!((found.len(), again.unwrap().same(&tree)), (0, true));
}

#[test]
fn blocks_vanish_from_texts_and_keys_are_templates_too() {
    let text = "\"/etc/{{ vars.name }}\": |\n  {% for item in vars.list %}\n  item {{ item }}\n  {% endfor %}\n  end\n";
    assert_eq!(rendered(text), "/etc/web: |\n  item 1\n  item two\n  end\n");
    let (_, result) = render("web: 1\n\"{{ vars.name }}\": 2\n");
    assert_eq!(result.unwrap_err()[0].code, "M0103");
}

#[test]
fn what_holds_no_template_is_left_alone() {
    let script = "a: |\n  echo ${#name} %}\n  awk '{print $1}'\nb: \"{% raw %}{{ .Go }}{% endraw %}\"\n";
    assert_eq!(rendered(script), "a: |\n  echo ${#name} %}\n  awk '{print $1}'\nb: \"{{ .Go }}\"\n");
}

#[test]
fn mistakes_are_shown_where_they_stand() {
    for (text, code, underlined, hint) in [
        ("a: see {{ vars.nam }}\n", "M0402", "vars.nam", "did you mean `vars.name`?"),
        ("a: \"{{ nope }}\"\n", "M0402", "nope", "known here: vars"),
        ("a: |\n    one\n      two {{ vars.map.c.d }}\n", "M0402", ".c.d", ""),
        ("a: >-\n    folded\n    {{ vars.lost }} over\n", "M0402", "vars.lost", ""),
        ("a: 'it''s {{ 1 + vars.list }}'\n", "M0403", "1 + vars.list", ""),
        ("a: \"tab\\t{{ vars.gone }}\"\n", "M0402", "\"tab\\t{{ vars.gone }}\"", ""),
        ("a: \"{{ vars.name\"\n", "M0401", "name", ""),
        ("a: \"{% if vars.on %}\"\n", "M0401", "%}", ""),
        ("a: \"{{ vars.name | lowr }}\"\n", "M0404", "lowr", ""),
        ("a: \"{{ launch() }}\"\n", "M0404", "launch()", ""),
        ("a: \"{% include 'x' %}\"\n", "M0403", "include 'x'", ""),
    ] {
        let (sources, result) = render(text);
        let found = result.expect_err(text).remove(0);
        let span = found.span.expect("a place");
        assert_eq!((found.code, &sources.text(span.source)[span.start..span.end]), (code, underlined), "{text}");
        assert!(found.hint.contains(hint) && !found.hint.is_empty(), "{text}: {}", found.hint);
    }
}

#[test]
fn each_leaf_is_reported_and_endless_ones_end() {
    let (_, result) = render("a: \"{{ x }}\"\nb: [\"{{ y }}\", ok]\n\"{{ z }}\": 1\n");
    assert_eq!(result.unwrap_err().len(), 3);
    let loops = "{% for i in range(90000) %}".repeat(4) + "x" + &"{% endfor %}".repeat(4);
    assert_eq!(render(&format!("a: \"{loops}\"\n")).1.unwrap_err()[0].code, "M0405");
    let large = format!("a: \"{{% for i in range(2000) %}}{}{{% endfor %}}\"\n", "x".repeat(8000));
    assert_eq!(render(&large).1.unwrap_err()[0].code, "M0405");
}

#[test]
fn trees_become_values_as_yaml_has_them() {
    let (_, result) = render("a: \"{{ vars.map.b[0] ~ vars.half ~ vars.list | length }}\"\n");
    let tree = result.unwrap();
    assert!(matches!(&tree.get("a").unwrap().node, Node::Scalar(scalar) if scalar.text == "x0.52"));
}

#[test]
fn only_lines_of_nothing_but_blocks_vanish() {
    for (template, yields) in [
        ("a {% if vars.on %}yes{% else %}no{% endif %}\nb\n", "a yes\nb\n"),
        ("a{% for i in vars.list %} {{ i }}{% endfor %}\nb", "a 1 two\nb"),
        ("{{ vars.name }}\n", "web\n"),
        ("  {{ vars.name }}", "  web"),
        ("  {# c #}\n{% set x = 1 %} {# d #}\t\n  x{{ x }}\n", "  x1\n"),
        ("{%+ if vars.on +%}\na\n  {%- endif %}\nb", "\nab"),
        ("{% set x = [\n  1,\n] %}\r\n{{ x[0] }}\n", "1\n"),
        ("  {% raw %}\n  {{ .Names }}\n  {% endraw %}\n{{ vars.name }}", "  {{ .Names }}\nweb"),
        ("{{ '}}' ~ \"{%\" }}", "}}{%"),
    ] {
        assert_eq!(text(template), yields, "{template:?}");
    }
}

#[test]
fn what_belongs_to_a_shell_stays() {
    let script = "n=(\"$@\")\necho ${#n[@]} of {{ vars.name }}\ntest ${!#} = \"${x#}\"\nprintf '{%s} {%-9s}\\n' {#1}\n";
    assert_eq!(text(script), script.replace("{{ vars.name }}", "web"));
    assert_eq!(text("{# a comment alone #}Port 22"), "Port 22");
}

#[test]
fn numbers_are_put_into_texts_as_they_were_written() {
    let file = "v: { a: 1.30, b: 1e10, c: +361, d: 0x1F, e: .5, f: 0755, g: 2020-01-02, h: 0.70, l: [3.10, 3.9, x] }\n";
    let mut sources = SourceMap::default();
    let context = to_value(&parse(&mut sources, "context", file).0.expect("a context"));
    let yields = |template: &str| {
        let (tree, found) = parse(&mut SourceMap::default(), "t", template);
        assert_eq!(found, Vec::new());
        let mut templates = Templates::new(|_| ());
        let prepared = templates.prepare(&tree.expect("a tree"), &sources).expect("a template");
        emit(&templates.render(&prepared, &context, &sources).unwrap_or_else(|found| panic!("{template}: {found:?}")))
    };
    for (template, expected) in [
        (
            "x {{ v.a }} {{ v.b }} {{ v.c }} {{ v.d }} {{ v.e }} {{ v.f }} {{ v.g }}",
            "x 1.30 1e10 +361 0x1F .5 0755 2020-01-02",
        ),
        (
            "x {{ v.l | join(',') }} {{ v.l }} {% for i in v.l %}{{ i }};{% endfor %}",
            "x 3.10,3.9,x [3.10, 3.9, 'x'] 3.10;3.9;x;",
        ),
        (
            "x {{ (v.h * 100) | int }} {{ v.h > 0.5 }} {{ 1 + v.d }} {{ v.a == 1.3 }} {{ v.a == '1.30' }}",
            "x 70 True 32 True True",
        ),
        ("x {{ [v.h, 0.9] | max }} {{ v.h | float }} {{ v.a is number }} {{ v.a.split('.')[1] }}", "x 0.9 0.7 True 30"),
        ("x {{ v.l | tojson }} {{ v.a | to_json }}", "x [3.1, 3.9, \"x\"] 1.3"),
        ("\"{{ v.a }}\"", "1.30"),
    ] {
        assert_eq!(yields(template), format!("{expected}\n"), "{template}");
    }
}

#[test]
fn names_with_dashes_are_explained() {
    let context = "vars: { http-proxy: x, a: 1 }\ngroups: { big-data: { count: 2 } }\n";
    let mut sources = SourceMap::default();
    let context = to_value(&parse(&mut sources, "context", context).0.expect("a context"));
    for (template, written) in [
        ("{{ vars.http-proxy }}", "`vars[\"http-proxy\"]`"),
        ("x {{ groups.big-data.count }}", "`groups[\"big-data\"].count`"),
        ("x {{ vars.a-vars.http-proxy }}", "`vars[\"http-proxy\"]`"),
    ] {
        let tree = parse(&mut sources, "t", &format!("a: \"{template}\"")).0.expect("a tree");
        let mut templates = Templates::new(|_| ());
        let prepared = templates.prepare(&tree, &sources).expect("a template");
        let found = templates.render(&prepared, &context, &sources).expect_err(template);
        assert!(found[0].hint.contains(written), "{template}: {found:?}");
    }
}

#[test]
fn tags_that_nothing_closes_take_time_by_their_number() {
    // Regression test: searching all of the text for each closing tag would take minutes here.
    for tag in ["{% raw %}\n", "{# {{ 1 }}\n"] {
        check_template(&tag.repeat(20_000));
    }
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(32), failure_persistence: None, ..Config::with_cases(400) })]

    #[test]
    fn layout_is_that_of_the_page_whatever_stands_on_the_lines(atoms in vec(any::<u8>(), 1..20)) {
        check_layout(&atoms);
    }

    #[test]
    fn any_text_is_rendered_or_has_mistakes_with_places(
        text in "(\\{\\{|\\}\\}|\\{%|%\\}|\\{#|#\\}| (if|for|raw|endraw|set|x|vars.name|in) |[-+ |'=()]|\n|\\PC){0,16}"
    ) {
        check_template(&text);
    }
}

/// Templates with a chain of this length, of each kind on which the engine recurses.
fn chains(length: usize) -> Vec<String> {
    let chain = |first: &str, link: &str, last: &str| format!("{first}{}{last}", link.repeat(length));
    vec![
        chain("{{ 1", " + 1", " }}"),
        chain("{{ vars", " ~ 'a'", " }}"),
        chain("{{ 1", "or 1", " }}"),
        chain("{{ ", "not ", "1 }}"),
        chain("{{ ", "- ", "1 }}"),
        chain("{{ 1", " if 1", " }}"),
        chain("{{ 1", " if 0 else 1", " }}"),
        chain("{{ 1", " is defined", " }}"),
        chain("{% if 0 %}", "{%elif(0)%}{% if 1 %}{% endif %}", "{% endif %}"),
        chain("{% for ", "(", "a") + &chain("", ")", " in [] %}{% endfor %}"),
    ]
}

#[test]
fn a_template_that_is_nested_too_deeply_is_refused_at_its_place() {
    let jinja = Jinja::new(|_| ());
    let mut templates = chains(10_001);
    templates.extend([" | string", ".a", "[0]", "()"].map(|link| format!("{{{{ vars{} }}}}", link.repeat(501))));
    templates.push(format!("{{{{ {}", format!("{}(", "not ".repeat(400)).repeat(70)));
    templates.push(format!("{{{{ {}1{} }}}}", "(".repeat(70), format!("{})", " + 1".repeat(400)).repeat(70)));
    for template in templates {
        let (sources, result) = render(&format!("a: |\n  first\n  {template}\n"));
        let found = &result.unwrap_err()[0];
        assert!(found.message.contains("nested too deeply"), "{template:.40}: {}", found.message);
        let span = found.span.unwrap();
        assert!(span.start > 500 && span.end <= sources.text(span.source).len(), "{template:.40}");

        let error = jinja.render(&format!("first\n{template}"), &Value::UNDEFINED).unwrap_err();
        assert!(error.to_string().contains("in line 2, the template is nested too deeply"), "{template:.40}");
    }
}

#[test]
fn long_chains_below_the_limit_need_no_large_stack_of_the_caller() {
    let jinja = Jinja::new(|_| ());
    for template in chains(9_990) {
        jinja.render(&template, &Value::UNDEFINED).unwrap();
    }
}

#[test]
fn lists_texts_and_comments_of_any_length_are_not_nested() {
    let sum = " + 1".repeat(10_001);
    assert_eq!(text(&format!("{{{{ [{}] | length }}}}.", "-1, ".repeat(10_001))), "10001.");
    assert_eq!(text(&format!("{{{{ '{sum}' | length }}}}{{# {{{{ {sum} #}}")), "40004");
    assert_eq!(text(&format!("{{% raw %}}{{{{{sum}{{% endraw %}}")), format!("{{{{{sum}"));
    assert_eq!(text(&format!("{}.", "{% if 0 %}{% elif 0 %}{% endif %}".repeat(10_001))), ".");
}

#[test]
fn an_included_file_that_is_nested_too_deeply_is_named() {
    let jinja = Jinja::new(|environment| {
        environment.set_loader(|name| {
            let (kind, length) = name.split_once(' ').unwrap();
            included(name, chains(length.parse().unwrap()).swap_remove(kind.parse().unwrap())).map(Some)
        });
    });
    for kind in 0..chains(0).len() {
        let include = |length| jinja.render(&format!("{{% include '{kind} {length}' %}}"), &Value::UNDEFINED);
        include(490).unwrap();
        assert!(include(501).unwrap_err().to_string().contains(&format!("line 1 of the included file `{kind} 501`")));
    }
}
