//! Tests the serialised forms that are sent over the network and stored in files.

use super::*;

fn spec(json: &str) -> Result<TaskSpec, serde_json::Error> {
    serde_json::from_str(json)
}

#[test]
fn a_task_is_short_in_json() {
    let small = spec(r#"{"command": ["true"]}"#).unwrap();
    assert_eq!(small.check(), Ok(()));
    assert_eq!(serde_json::to_string(&small).unwrap(), r#"{"command":["true"]}"#);
    assert!(spec(r#"{"comand": ["true"]}"#).unwrap_err().to_string().contains("comand"));

    let text = r#"{"command":["echo","{{.}}"],"items":{"first":1,"last":10,"step":4},"after":["5:ended","group:render"],"retry":[{"on":"exit:75","times":5,"pause_ms":1000,"pause_ms_max":300000}]}"#;
    let array = spec(text).unwrap();
    assert_eq!(serde_json::to_string(&array).unwrap(), text);
    assert_eq!(array.count(), 3);
    let items = array.items.unwrap();
    assert_eq!((items.value(2), items.value(3)), (Some("9".into()), None));
}

#[test]
fn what_cannot_run_is_refused() {
    let check = |json: &str| spec(json).unwrap().check();
    assert_eq!(check("{}"), Err(SpecError::NoCommand));
    assert_eq!(check(r#"{"command":["a"],"items":[]}"#), Err(SpecError::NoItems));
    assert_eq!(check(r#"{"command":["a"],"items":{"first":2,"last":1}}"#), Err(SpecError::NoItems));
    assert_eq!(check(r#"{"command":["a"],"batch":{"first":1,"last":2}}"#), Err(SpecError::NoMark));
    assert_eq!(check(r#"{"command":["a"],"limit":{"name":"x"}}"#), Err(SpecError::Limit));
    assert_eq!(check(r#"{"command":["a"],"group":""}"#), Err(SpecError::Name { field: "group" }));
    // Templates of other programs are reported at submission, and only where they would be mistaken for ours.
    let docker = r#"{"command":["docker","ps","--format","{{.Names}}"]"#;
    assert_eq!(check(&format!("{docker}}}")), Ok(()));
    let refused = check(&format!(r#"{docker},"items":["a"]}}"#)).unwrap_err().to_string();
    assert!(refused.contains("`{{.Names}}` requires a JSON object") && refused.contains(r#"`{{"{{"}}`"#), "{refused}");
    assert_eq!(check(r#"{"command":["a","{{printf \"%d\" .}}","{{\"{{\"}}.Names}}"],"items":["x"]}"#), Ok(()));
    assert_eq!(
        check(r#"{"command":["a"],"items":{"first":-9223372036854775808,"last":9223372036854775807}}"#),
        Err(SpecError::ManyItems { count: u64::MAX })
    );
}

#[test]
fn an_item_is_filled_into_every_field() {
    let mut task = spec(
        r#"{"command":["run","{{.n}}"],"env":{"SEED":"{{.n}}","PASSWORD":"a{{b"},"directory":"/d/{{.name}}",
            "inputs":[{"url":"dav://h/{{.name}}","path":"{{.name}}"}]}"#,
    )
    .unwrap();
    task.fill_in(r#"{"n":7,"name":"x#1"}"#).unwrap();
    let filled = r#"{"command":["run","7"],"env":{"SEED":"7","PASSWORD":"a{{b"},"directory":"/d/x#1",
                     "inputs":[{"url":"dav://h/x%231","path":"x#1"}]}"#;
    assert_eq!(task, spec(filled).unwrap());
}

#[test]
fn items_that_would_spoil_results_are_refused() {
    let refusal = |items: &str, rest: &str| {
        let checked = spec(&format!(r#"{{"command":["a"],"items":{items},{rest}}}"#)).unwrap().check_items();
        checked.err().map(|error| error.to_string()).unwrap_or_default()
    };
    let own_url = r#""outputs":[{"url":"s3://b/{{.}}","path":"out"}]"#;
    let own_name = r#""outputs":[{"url":"s3://b/","path":"{{.}}"}]"#;
    let shared_input = r#""directory":"/d","inputs":[{"url":"s3://b/genome","path":"in"}]"#;
    let own_input = r#""directory":"/d","inputs":[{"url":"s3://b/{{.}}","path":"in"}]"#;
    for (items, rest, expected) in [
        (r#"["a","b","./a"]"#, own_url, "the items 1 and 3 would store `out` at the same URL"),
        (r#"["x/a","y/a"]"#, own_name, "the items 1 and 2 would store `y/a`"),
        (r#"["a","x/../a"]"#, own_url, "item 2: `x/../a` contains `..`"),
        (r#"["a/sub","ab","a"]"#, own_url, "item 1 would store an output within that of item 3"),
        (r#"["a",""]"#, own_url, "item 2: it is empty"),
        (r#"["a","../b"]"#, own_name, "item 2: `../b` is not a path below"),
        (r#"{"first":5,"last":9}"#, own_input, "the items 5 and 6 would both write `in`"),
        (r#"["a","b"]"#, &format!(r#""directory":"/d",{own_url}"#), "the items 1 and 2 would both write `out`"),
    ] {
        assert!(refusal(items, rest).starts_with(expected), "{}", refusal(items, rest));
    }
    for rest in [own_url, own_name, shared_input, &format!(r#""directory":"/d/{{{{.}}}}",{own_url}"#)] {
        assert_eq!(refusal(r#"["a","b"]"#, rest), "");
    }
}

#[test]
fn a_variable_can_escape_braces() {
    let mut task = spec(r#"{"command":["a"],"env":{"FORMAT":"{{\"{{\"}}.Names}}"}}"#).unwrap();
    task.fill_in("1").unwrap();
    assert_eq!(task.env["FORMAT"].expose(), "{{.Names}}");
}

#[test]
fn the_values_of_a_json_list_keep_their_numbers() {
    let items =
        crate::Items::of_json(r#"[1.10, "a\tb", {"x \" \\": 123456789012345678901234567890, "y": [ ]}]"#).unwrap();
    let expected = ["1.10", "a\tb", r#"{"x \" \\":123456789012345678901234567890,"y":[]}"#];
    assert_eq!(items, crate::Items::Values(expected.map(str::to_owned).to_vec()));
}

#[test]
fn sent_files_are_checked() {
    let check = |files| TaskSpec { files, ..TaskSpec::new(&["a"]) }.check();
    let file = |path: &str, bytes| BundledFile::new(path, vec![0; bytes]);
    assert_eq!(check(vec![file("a", 1), file("lib/b", 1000)]), Ok(()));
    assert_eq!(check(vec![file("a", BundledFile::BYTES_MAX)]), Err(DataError::TooLarge.into()));
    assert_eq!(check(vec![file("a", 1), file("./a", 1)]), Err(DataError::Twice("./a".to_owned()).into()));
    assert_eq!(check(vec![file("../a", 1)]), Err(DataError::Path("../a".to_owned()).into()));
    let shown = BundledFile { content: None, ..file("a", 1) };
    assert_eq!(check(vec![shown]), Err(DataError::NoContent("a".to_owned()).into()));
}

#[test]
fn output_is_text_where_it_is_text() {
    for (bytes, json) in [(&b"a\n"[..], r#""a\n""#), (&[0xff, 0], r#"{"base64":"/wA="}"#)] {
        let output = Output(bytes.to_owned());
        assert_eq!(serde_json::to_string(&output).unwrap(), json);
        assert_eq!(serde_json::from_str::<Output>(json).unwrap(), output);
    }
}

#[test]
fn output_is_short_on_connections_and_a_cut_letter_is_known() {
    let chunk = |data: &[u8]| {
        let run = RunId { task: TaskId(1), item: 0, attempt: 1 };
        let chunk = OutputChunk { run, stream: Stream::Stdout, offset: 0, data: Output(data.to_owned()) };
        let json = serde_json::to_string(&chunk).unwrap();
        assert_eq!(serde_json::from_str::<OutputChunk>(&json).unwrap(), chunk);
        json
    };
    assert!(
        chunk(&[0; 3000]).len() < 4100 && chunk(b"\x1b[1mtext that is bold\x1b[0m\n").contains("text that is bold")
    );
    let cut = |bytes: &[u8]| Output(bytes.to_owned()).bytes_of_cut_letter();
    assert_eq!([cut("é".as_bytes()), cut(b"a\xc3"), cut(b"a\xe2\x82"), cut(b"\xff\xc3"), cut(b"")], [0, 1, 2, 0, 0]);
}

#[test]
fn rules_cover_classes_of_failure() {
    let rule: RetryRule = "exit:75=5".parse().unwrap();
    assert!(rule.times == 5 && rule.on.covers(Failure::Exit(75)) && !rule.on.covers(Failure::Exit(1)));
    let rule: RetryRule = "3".parse().unwrap();
    assert!(rule.on.covers(Failure::Lost) && rule.on.covers(Failure::Memory));
    for bad in ["", "exit", "exit:x=1", "lots=2", "exit=-1"] {
        assert!(bad.parse::<RetryRule>().is_err(), "{bad}");
    }
    assert_eq!(Outcome::Signalled { signal: 9 }.failure(), Some(Failure::Signal(9)));
    assert_eq!(Outcome::Returned.failure(), None);
}

#[test]
fn sets_of_tasks_are_short() {
    let set: TaskSet = "7,1,3,5-8,4".parse().unwrap();
    assert_eq!((set.to_string().as_str(), set.count()), ("1,3-8", 7));
    assert!(set.contains(TaskId(8)) && !set.contains(TaskId(2)));
    let many: TaskSet = (5..=1_000_004).map(TaskId).collect();
    assert_eq!(many.to_string(), "5-1000004");
    for bad in ["", "0", "8-5", "x", "1,,2", "99999999999999999999"] {
        assert!(bad.parse::<TaskSet>().is_err(), "{bad}");
    }
}
