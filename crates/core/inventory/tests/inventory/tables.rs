//! Tests tables of machines, as spreadsheets save them.

use muster_inventory::Table;

fn read(bytes: &[u8], group: Option<&str>) -> Result<Vec<String>, String> {
    let rows = Table::read("rack.csv", bytes).and_then(|mut table| table.select(group));
    let rows = rows.map_err(|error| error.to_string())?;
    Ok(rows.into_iter().map(|row| row.into_values().collect::<Vec<_>>().join(" ")).collect())
}

#[test]
fn all_ways_to_save_a_list_give_the_same_machines() {
    let plain = "mac,bmc,note\n52:54:00:00:00:0a,ipmi://b1,\n52:54:00:00:00:0b,,\"a, b\"\n";
    let wide: Vec<u8> = "\u{feff}MAC\tBMC\r\n5254.0000.000A\tipmi://b1\r\n52540000000B\t\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let files: [&[u8]; 5] = [
        plain.as_bytes(),
        b"\xef\xbb\xbfsep=;\r\nRack 4;;\r\nNote;MAC Address; BMC \r\n;;\r\nK\xc3\xbcche;52-54-00-00-00-0A;ipmi://b1\r\n\r\nx;52-54-00-00-00-0B\r\n",
        b"mac_address;bmc;Raum\r52:54:0:0:0:a;ipmi://b1;K\xc3\xbcche\r# spare\r52:54:0:0:0:b;;\r;;only a note",
        b"\"mac\", \"bmc\"\n\"52:54:00:00:00:0a\", \"ipmi://b1\"\n\n\n52:54:00:00:00:0b",
        &wide,
    ];
    for file in files {
        assert_eq!(read(file, None).unwrap(), ["ipmi://b1 52:54:00:00:00:0a", "52:54:00:00:00:0b"]);
    }
}

#[test]
fn a_list_in_latin_1_is_refused_with_the_place() {
    let error = read(b"mac,room\r\n52:54:00:00:00:0a,K\xfcche\r\n", None).unwrap_err();
    assert_eq!(error, "rack.csv:2: it is not UTF-8 in column 20; save the file as UTF-8");
}

#[test]
fn a_group_selects_rows() {
    let file = b"group,mac\nHead,52:54:00:00:00:01\ncompute,52:54:00:00:00:02\n,52:54:00:00:00:03\n";
    assert_eq!(read(file, Some("head")).unwrap(), ["52:54:00:00:00:01"]);
    assert_eq!(read(file, Some("gpu")).unwrap_err(), "rack.csv: no row has the group `gpu`");
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let error = |file: &str| read(file.as_bytes(), None).unwrap_err();
    assert!(error("52:54:00:00:00:01\n").contains("needs titles"));
    assert!(
        error("mac;bmc\n\n5,254E+11;x\n").starts_with("rack.csv:3: `5,254E+11` is not a MAC address: the spreadsheet")
    );
    assert_eq!(error("mac,bmc\n,ipmi://b\n"), "rack.csv:2: the column `mac` is empty");
    assert!(error("mac,ip,address\n").contains("two columns mean `address`"));
}

#[test]
fn every_row_and_column_is_used_or_reported() {
    let skipped = |text: &str| {
        let text = text.replace('@', "52:54:00:00:00:0");
        let mut table = Table::read("t.csv", text.as_bytes()).unwrap();
        table.select(Some("a")).unwrap();
        table.skipped()
    };
    assert_eq!(skipped("Rack 4\ngroup;mac;note\n# upper half\na;@1;\n;;\"two\nlines\""), []);

    for (text, line, words, is_error) in [
        ("group;mac\na;@1\n;@2", 3, "02 is left out, since its group is empty", false),
        ("group;mac\na;@1\n;5,2E+11", 3, "line 3 is left out", false),
        ("group;mac\na;@1\nb;@2", 3, "the group `b`", false),
        ("mac;group\n@1;a\n#@2;a", 3, "starts with `#`", false),
        ("a;@2\ngroup;mac\na;@1", 1, "above the titles", false),
        ("group;mac\na;@1\na,@2", 3, "not in the column `mac`", false),
        ("group;mac;IPv4\na;@1;10.0.0.1", 1, "the column `IPv4`", false),
        ("group;mac\na;@1;10.0.0.1", 1, "the column `3`", false),
        ("group;mac;disk\na;@1;\"\na;@2;x\n", 2, "not closed", true),
        ("group;mac;disk\na;@1;\"\na;@2;\"\na;@3;", 2, "02 part of a cell", true),
    ] {
        let found = skipped(text);
        assert!(found.len() == 1 && found[0].message.contains(words), "{text}: {found:?}");
        assert_eq!(found[0].place, format!("t.csv:{line}"), "{text}");
        assert_eq!(found[0].is_error, is_error, "{text}");
    }
}
