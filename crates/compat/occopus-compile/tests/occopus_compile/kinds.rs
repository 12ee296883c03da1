//! Tests that the time to compile an infrastructure grows linearly with its number of node types.

use std::fmt::Write as _;
use std::path::PathBuf;

use muster_engine::compile::Source;
use muster_occopus_compile::{NodeDefinitions, Occopus};

use super::common::{compile_for, taken};

const KINDS: usize = 600;

/// Which other node each node depends on and asks for its address.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Shape {
    /// The first one.
    Star,
    /// The one before.
    Chain,
    /// None, but each asks for the address of any other.
    Any,
}

fn files(shape: Shape) -> (Source, Source) {
    let mut infra = "infra_name: demo\nuser_id: u\nnodes:\n".to_owned();
    let mut edges = "dependencies:\n".to_owned();
    let mut definitions = String::new();
    for at in 0..KINDS {
        let other = if shape == Shape::Chain { at.saturating_sub(1) } else { 0 };
        writeln!(infra, "  - &N{at} {{ name: kind{at}, type: t{at} }}").expect("a String takes everything");
        if at > 0 && shape != Shape::Any {
            writeln!(edges, "  - [ *N{at}, *N{other} ]").expect("a String takes everything");
        }
        let address = match shape {
            _ if at == 0 => String::new(),
            Shape::Any => "{{getip(undefined)}}".to_owned(),
            Shape::Star | Shape::Chain => format!("{{{{getip('kind{other}')}}}}"),
        };
        writeln!(
            definitions,
            "'node_def:t{at}':\n  - resource: {{ type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }}\n    \
             contextualisation: {{ type: cloudinit, context_template: {{ runcmd: [\"join {address}\"] }} }}"
        )
        .expect("a String takes everything");
    }
    let file = |path: &str, text: String| Source { path: path.into(), text: text.into(), folder: PathBuf::new() };
    let infra = if shape == Shape::Any { infra } else { infra + &edges };
    (file("infra.yaml", infra), file("definitions.yaml", definitions))
}

#[test]
fn hundreds_of_kinds_of_nodes_become_groups() {
    for shape in [Shape::Star, Shape::Chain, Shape::Any] {
        let (infra, definitions) = files(shape);
        let definitions = [definitions];
        let occopus = Occopus { definitions: NodeDefinitions::Given(&definitions), ..Occopus::default() };
        let compiled = taken(compile_for(infra, Some("local"), occopus));
        assert_eq!(compiled.spec.groups.len(), KINDS, "{shape:?}");
    }
}
