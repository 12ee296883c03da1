//! The entries for a chosen path.

use crate::{ChosenPath, PathEntry, PathType, path_entries};

fn entries(found: &[PathType]) -> Vec<PathEntry> {
    let chosen = |(index, found): (usize, &PathType)| {
        let chosen = ChosenPath { found: found.clone(), mode: 0o640, owner: "root:adm".to_owned() };
        (format!("a{}", index + 1).parse().unwrap(), chosen)
    };
    path_entries("/etc/app.conf", found.iter().enumerate().map(chosen).collect(), &|text| text.contains("hunter2"))
}

#[test]
fn equal_hosts_share_an_entry() {
    let text = PathType::PublicText("a {\n\n\tb;\n}\n".to_owned());
    let entries = entries(&[text.clone(), PathType::Absent, text]);

    let expected = "files:\n  \"/etc/app.conf\":\n    mode: \"0640\"\n    owner: \"root:adm\"\n    content: |\n      a {\n\n      \tb;\n      }\n";
    assert_eq!((entries[0].nodes.len(), entries[0].text.as_str()), (2, expected));
    assert_eq!(entries[1].text, "files:\n  \"/etc/app.conf\":\n    absent: true\n");
}

#[test]
fn a_text_that_a_block_would_change_is_quoted() {
    for (text, quoted) in [("", r#""""#), ("no end", r#""no end""#), (" a\n", r#"" a\n""#), ("a\n\n", r#""a\n\n""#)] {
        let entries = entries(&[PathType::PublicText(text.to_owned())]);
        assert!(entries[0].text.ends_with(&format!("content: {quoted}\n")), "{entries:?}");
    }
}

#[test]
fn private_files_secrets_and_templates_are_fetched_instead() {
    let texts = ["password hunter2\n", "{{ name }}\n", "a\r\n"].map(|text| PathType::PublicText(text.to_owned()));
    for found in texts.into_iter().chain([PathType::File("0123abcd".to_owned())]) {
        let entries = entries(&[found]);
        assert!(
            entries[0].text.ends_with("    owner: \"root:adm\"\n    source: \"files/etc/app.conf\"\n"),
            "{entries:?}"
        );
        assert_eq!(
            entries[0].fetch.as_deref(),
            Some("mkdir -p 'files/etc' && muster copy 'a1:/etc/app.conf' 'files/etc/app.conf'")
        );
    }
}
