//! Reads lists of physical machines as spreadsheets save them: text with commas, semicolons or tabs, below a row of titles.

use std::collections::BTreeMap;

use muster_types::Mac;

use crate::InventoryError;

/// The keys of a host in a cluster file, each with the titles that mean it: in lower case, and only their letters.
const COLUMNS: [(&str, &[&str]); 6] = [
    ("mac", &["mac", "macaddress", "hardwareaddress"]),
    ("address", &["address", "ip", "ipaddress"]),
    ("bmc", &["bmc", "bmcaddress", "bmcurl"]),
    ("disk", &["disk", "diskserial", "diskserialnumber"]),
    ("loader", &["loader"]),
    (GROUP, &["group"]),
];
const GROUP: &str = "group";
const TITLES: &str = "the first row needs titles such as `mac,bmc,address,disk,group`; only `mac` is required";

/// One machine: its values by their keys in a cluster file.
type Row = BTreeMap<String, String>;

/// Whether a file is such a list, by its name.
pub fn is_table(file: &str) -> bool {
    file.rsplit_once('.').is_some_and(|(_, ending)| ["csv", "tsv"].iter().any(|own| ending.eq_ignore_ascii_case(own)))
}

/// The machines of a group, or all, in their order. Columns with other titles are left out.
pub fn read_table(file: &str, bytes: &[u8], group: Option<&str>) -> Result<Vec<Row>, InventoryError> {
    // Only notes have other letters than ASCII, so any encoding with one byte for each will do.
    let text = muster_doc::decode(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes));
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let failed = |line, message: String| InventoryError::new(file, line, message);
    let Table { keys, rows } = b",;\t|"
        .iter()
        .find_map(|separator| Table::read(&text, *separator))
        .ok_or_else(|| failed(None, TITLES.to_owned()))?;
    if let Some((key, _)) = COLUMNS.iter().find(|(key, _)| keys.iter().filter(|own| **own == Some(key)).count() > 1) {
        return Err(failed(None, format!("two columns mean `{key}`; rename one")));
    }
    if group.is_some() && !keys.contains(&Some(GROUP)) {
        return Err(failed(None, "`group` needs a column with that title".to_owned()));
    }
    let mut machines = Vec::new();
    for (line, cells) in rows {
        let filled = keys.iter().zip(cells).filter(|(_, cell)| !cell.is_empty());
        let mut row: Row = filled.filter_map(|(key, cell)| Some(((*key)?.to_owned(), cell))).collect();
        let own = row.remove(GROUP);
        if row.is_empty() || group.is_some_and(|group| own.is_none_or(|own| !own.eq_ignore_ascii_case(group))) {
            continue;
        }
        let mac = row.get("mac").ok_or_else(|| failed(Some(line), "the column `mac` is empty".to_owned()))?;
        let mac: Mac = mac.parse().map_err(|error| {
            let is_number = mac.replace(',', ".").parse::<f64>().is_ok();
            let hint =
                if is_number { "the spreadsheet has taken it for a number; write it with colons" } else { Mac::HINT };
            failed(Some(line), format!("{error}: {hint}"))
        })?;
        row.insert("mac".to_owned(), mac.to_string());
        machines.push(row);
    }
    if machines.is_empty() {
        return Err(failed(
            None,
            group.map_or("it lists no machine".to_owned(), |group| format!("no row has the group `{group}`")),
        ));
    }
    Ok(machines)
}

struct Table {
    /// For each column.
    keys: Vec<Option<&'static str>>,
    /// With their lines.
    rows: Vec<(usize, Vec<String>)>,
}

impl Table {
    /// `None` if no row has the title of the MAC address with this separator. Rows above it are skipped.
    fn read(text: &str, separator: u8) -> Option<Self> {
        let mut settings = csv::ReaderBuilder::new();
        let reader = settings.delimiter(separator).has_headers(false).flexible(true).from_reader(text.as_bytes());
        let mut rows = reader.into_records().map_while(Result::ok).map(|record| {
            let start = record.position().and_then(|place| usize::try_from(place.byte()).ok()).unwrap_or_default();
            let line = record.position().and_then(|place| usize::try_from(place.line()).ok()).unwrap_or_default();
            // The position is that of the empty lines before a row.
            let empty = text.as_bytes().iter().skip(start).take_while(|byte| **byte == b'\n').count();
            let cells: Vec<String> = record.iter().map(|cell| cell.trim().trim_matches('"').to_owned()).collect();
            (line + empty, cells)
        });
        let keys = rows.find_map(|(_, cells)| {
            let keys: Vec<_> = cells.iter().map(|cell| key(cell)).collect();
            keys.contains(&Some("mac")).then_some(keys)
        })?;
        Some(Self { keys, rows: rows.filter(|(_, cells)| !cells[0].starts_with('#')).collect() })
    }
}

fn key(title: &str) -> Option<&'static str> {
    let letters = title.replace([' ', '_', '-', '.', '#'], "").to_ascii_lowercase();
    COLUMNS.iter().find(|(_, titles)| titles.contains(&letters.as_str())).map(|(key, _)| *key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], group: Option<&str>) -> Result<Vec<String>, String> {
        let rows = read_table("rack.csv", bytes, group).map_err(|error| error.to_string())?;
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
            b"mac_address;bmc;Raum\r52:54:0:0:0:a;ipmi://b1;K\xfcche\r# spare\r52:54:0:0:0:b;;\r;;only a note",
            b"\"mac\", \"bmc\"\n\"52:54:00:00:00:0a\", \"ipmi://b1\"\n\n\n52:54:00:00:00:0b",
            &wide,
        ];
        for file in files {
            assert_eq!(read(file, None).unwrap(), ["ipmi://b1 52:54:00:00:00:0a", "52:54:00:00:00:0b"]);
        }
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
            error("mac;bmc\n\n5,254E+11;x\n")
                .starts_with("rack.csv:3: `5,254E+11` is not a MAC address: the spreadsheet")
        );
        assert_eq!(error("mac,bmc\n,ipmi://b\n"), "rack.csv:2: the column `mac` is empty");
        assert!(error("mac,ip,address\n").contains("two columns mean `address`"));
    }
}
