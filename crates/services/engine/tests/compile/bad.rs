//! Tests that every file in `tests/bad` is rejected, with snapshots of the messages. To accept an intended change, run
//! with `INSTA_UPDATE=always` and read the difference.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_doc::{Diagnostic, SourceMap, codes, documents, report};
use muster_engine::compile::{Options, Source, compile};
use muster_files::Disk;
use muster_provider::Factory;

use super::common::{Named, compile_in};

const WIDTH: usize = 100;

fn check(found: &Diagnostic, sources: &SourceMap, file: &str) {
    let text = report(std::slice::from_ref(found), sources, false, WIDTH);
    assert!(codes::explanation(found.code).is_some(), "{}: no explanation of {}", file, found.code);
    assert!(text.contains(found.code), "{file}: no code in\n{text}");
    let span = found.span.unwrap_or_else(|| panic!("{file}: no place: {found:?}"));
    let (line, column) = sources.line_column(span);
    let place = format!("{}:{line}:{column}", sources.name(span.source));
    assert!(text.contains(&place), "{file}: `{place}` is not in\n{text}");
    assert!(text.contains("help: "), "{file}: no hint in\n{text}");
    assert!(!found.hint.trim().is_empty() && !found.message.trim().is_empty(), "{file}: {found:?}");
    // An underline, with its words below it.
    assert!(text.contains('┬') || text.contains("▲"), "{file}: no underline in\n{text}");
    let label = found.label.split_whitespace().next().unwrap_or_else(|| panic!("{file}: no label: {found:?}"));
    assert!(text.lines().any(|line| line.contains('╰') && line.contains(label)), "{file}: no label in\n{text}");
    let document = &documents(std::slice::from_ref(found), sources)[0];
    assert_eq!((document.line, document.column, document.hint), (Some(line), Some(column), found.hint.as_str()));
}

#[test]
fn bad_files_are_refused_with_a_place_and_a_hint() {
    let mut files = 0;
    insta::glob!("../bad", "*.yaml", |path| {
        let file = path.file_name().expect("a file").to_string_lossy().into_owned();
        let text = fs_err::read(path).expect("the fixture can be read");
        let folder = path.parent().unwrap_or(Path::new("/"));
        let Err(rejected) = compile_in(folder, &file, &text, None, &["local"]) else { panic!("{file} was taken") };
        for found in &rejected.diagnostics {
            check(found, &rejected.sources, &file);
        }
        let text = report(&rejected.diagnostics, &rejected.sources, false, WIDTH);
        insta::assert_snapshot!(text);
        files += 1;
    });
    assert!(files >= 35, "only {files} files");
}

/// What is on this machine cannot be seen from elsewhere.
#[test]
fn ports_and_folders_need_machines_that_are_here() {
    let text = b"cluster: demo\ngroups:\n  web: { publish: [8080], mounts: { /srv: . } }\n";
    let rejected = compile_in(Path::new("/"), "far.yaml", text, Some("cloud"), &["cloud"]).expect_err("it is refused");
    let hints: Vec<&str> = rejected.diagnostics.iter().map(|found| found.hint.as_str()).collect();
    assert!(hints.len() == 2 && hints[0].contains("muster forward") && hints[1].contains("`files`"), "{hints:?}");
    assert!(rejected.diagnostics.iter().all(|found| found.code == codes::UNSUPPORTED));
}

#[test]
fn nodes_without_agents_are_refused_wherever_that_is_set() {
    let factories: [Arc<dyn Factory>; 1] = [Arc::new(Named("local"))];
    let compile_with = |text: &str, agent| {
        let source = Source { path: "cluster.yaml".into(), text: text.into(), folder: PathBuf::new() };
        compile(
            source,
            &Options {
                provider: None,
                image: None,
                name: None,
                agent,
                profiles: &[],
                factories: &factories,
                files: &Disk::within(None),
            },
        )
    };
    let (plain, without) = ("cluster: a\ngroups: { web: {} }\n", "cluster: a\ngroups: { web: { agent: false } }\n");
    for (text, agent) in [(plain, None), (plain, Some(true)), (without, Some(true))] {
        assert!(compile_with(text, agent).is_ok(), "{text} {agent:?}");
    }
    for (text, agent) in [(plain, Some(false)), (without, None)] {
        let rejected = compile_with(text, agent).expect_err("refused");
        let reported = &rejected.diagnostics[0].message;
        assert!(
            reported.contains("`web` has `agent: false`, but `local` does not support nodes without an agent yet"),
            "{reported}"
        );
    }
}
