//! The codes of failures on the command line, and the facts that earlier versions gave only as sentences.

use muster_api::{EventBody, Frame, FrameKind, OrderingProcess, sentences};
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_client::operation::OperationError;
use muster_testkit::scenarios;
use serde_json::{Value, json};

scenarios! {
    "errors.scenarios.md":
    failures_with_the_same_exit_code_have_different_causes,
    a_relay_reports_its_failure_as_a_document_outside_its_stream,
}

#[test]
fn a_full_disk_is_found_below_other_errors() {
    let error = fs_err::write("/dev/full", "text").unwrap_err();
    let source = Box::new(muster_store::StoreError::Io { operation: "write", source: Box::new(error) });
    let failure = Failure::from(muster_engine::EngineError::Store { operation: "record a node", source });
    assert_eq!((failure.code(), failure.cause()), (ErrorCode::Failed, ErrorCode::DiskFull));
}

#[test]
fn the_error_of_an_earlier_version_has_no_cause() {
    let stored = json!({ "code": "failed", "message": "", "hint": "", "mistakes": [], "excerpt": null });
    let error: OperationError = serde_json::from_value(stored).unwrap();
    assert_eq!(muster_client::Error::Operation { id: String::new(), error: Box::new(error) }.cause_code(), "failed");
}

#[test]
fn the_manual_lists_exactly_the_codes_that_exist() {
    let page = include_str!("../../../../docs/reference/errors.md");
    let (_, tables) = page.split_once("## General codes").unwrap();
    let names = tables.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let listed: Vec<&str> = names.filter(|name| !["code", "cause"].contains(name)).collect();
    assert_eq!(listed, ErrorCode::ALL.iter().map(|code| code.as_str()).collect::<Vec<_>>());
}

#[test]
fn an_order_names_its_process_in_a_field_that_earlier_versions_lack() {
    let process = |event: Value| serde_json::from_value::<EventBody>(event).unwrap().ordering_process();
    let expected = Some(OrderingProcess { pid: 7, command: "muster serve".to_owned() });
    assert_eq!(process(json!({ "type": "ordered", "by": "ada", "plan": "", "process": expected })), expected);
    assert_eq!(process(json!({ "type": "ordered", "by": "ada", "plan": "" })), None);
}

#[test]
fn the_warning_of_an_agent_names_the_file_that_a_command_has_changed() {
    let warning = "write_files[/etc/a]: a command has changed the result of this step; the change is kept";
    assert_eq!(sentences::file_changed_by_command(warning), Some("/etc/a"));
    assert_eq!(sentences::file_changed_by_command(&sentences::changed_by_command("users[ada]")), None);
}

#[test]
fn prompts_and_the_output_of_stored_removal_scripts_are_understood() {
    let prompt = |text: &'static str| sentences::Prompt::of(&Frame::new(FrameKind::Stderr, text));
    assert_eq!(prompt("Remove it? [y/N] "), Some(sentences::Prompt::YesOrNo));
    assert_eq!(prompt("Password (input is hidden): "), Some(sentences::Prompt::Hidden));
    assert_eq!(prompt("Remove it? [y/N] y"), None);
    assert_eq!(sentences::remaining_path("/home/a: other nodes may use it"), Some("/home/a"));
}
