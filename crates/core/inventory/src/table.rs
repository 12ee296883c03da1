//! Reads lists of physical machines as spreadsheets save them: text with commas, semicolons or tabs, below a row of titles.

use std::collections::BTreeMap;

use muster_types::Mac;
use muster_types::text;

use crate::{InventoryError, Skipped};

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
type Machine = BTreeMap<String, String>;

#[derive(Debug)]
pub struct Table {
    file: String,
    /// All rows, also those above the titles.
    rows: Vec<Row>,
    /// The position of the titles in `rows`.
    title_row: usize,
    /// The key that each column stands for.
    keys: Vec<Option<&'static str>>,
    /// Whether the last row has a quote that is not closed, and so contains the rest of the file.
    has_open_quote: bool,
}

#[derive(Debug)]
struct Row {
    line: usize,
    cells: Vec<String>,
    /// A MAC address in a later line of one of its cells.
    quoted_mac: Option<Mac>,
    /// Whether it has been selected as a machine.
    is_used: bool,
}

/// Whether a file is such a list, by its name.
pub fn is_table(file: &str) -> bool {
    file.rsplit_once('.').is_some_and(|(_, ending)| ["csv", "tsv"].iter().any(|own| ending.eq_ignore_ascii_case(own)))
}

impl Table {
    pub fn read(file: &str, bytes: &[u8]) -> Result<Self, InventoryError> {
        let text = text::decode(&file, bytes).map_err(|error| InventoryError::not_text(file, &error))?;
        let text = text.replace("\r\n", "\n").replace('\r', "\n");

        let table = b",;\t|".iter().find_map(|separator| Self::with_separator(file, &text, *separator));
        let table = table.ok_or_else(|| InventoryError::new(file, None, TITLES))?;

        for (key, _) in COLUMNS {
            if table.keys.iter().filter(|own| **own == Some(key)).count() > 1 {
                return Err(InventoryError::new(file, None, format!("two columns mean `{key}`; rename one")));
            }
        }
        Ok(table)
    }

    /// Takes the names of the nodes from this column. No title does that by itself, since it would rename existing nodes.
    pub fn use_names(&mut self, title: &str) -> Result<(), InventoryError> {
        let titles = &self.rows[self.title_row];
        let column = titles.cells.iter().position(|cell| cell.eq_ignore_ascii_case(title));
        let missing = || {
            InventoryError::new(
                &self.file,
                Some(titles.line),
                format!("there is no column of names with the title `{title}`"),
            )
        };
        let column = column.filter(|column| matches!(self.keys[*column], None | Some("node"))).ok_or_else(missing)?;
        self.keys[column] = Some("node");
        Ok(())
    }

    /// Returns the machines of a group, or all, in their order, and marks their rows as used.
    pub fn select(&mut self, group: Option<&str>) -> Result<Vec<Machine>, InventoryError> {
        let failed = |line, message: String| InventoryError::new(&self.file, line, message);
        if group.is_some() && !self.keys.contains(&Some(GROUP)) {
            return Err(failed(None, "`group` needs a column with that title".to_owned()));
        }

        let mut machines = Vec::new();
        for row in self.rows[self.title_row + 1..].iter_mut().filter(|row| !row.is_comment()) {
            let mut machine = row.values(&self.keys);
            let own = machine.remove(GROUP);
            if machine.is_empty() || group.is_some_and(|group| own.is_none_or(|own| !own.eq_ignore_ascii_case(group))) {
                continue;
            }

            let mac = mac_of(&machine).map_err(|message| failed(Some(row.line), message))?;
            machine.insert("mac".to_owned(), mac.to_string());
            machines.push(machine);
            row.is_used = true;
        }

        if machines.is_empty() {
            let message = group.map(|group| format!("no row has the group `{group}`"));
            return Err(failed(None, message.unwrap_or_else(|| "it lists no machine".to_owned())));
        }
        Ok(machines)
    }

    /// Reports the rows and columns that no call of `select` has used.
    pub fn skipped(&self) -> Vec<Skipped> {
        let mut skipped = Vec::new();
        for position in 0..self.rows.len() {
            skipped.extend(self.swallowed_rows(position));
            skipped.extend(self.unused_row(position));
        }

        let width = self.rows.iter().map(|row| row.cells.len()).max().unwrap_or_default();
        skipped.extend((0..width).filter_map(|column| self.unused_column(column)));
        skipped
    }

    /// Returns `None` if no row has the title of the MAC address with this separator.
    fn with_separator(file: &str, text: &str, separator: u8) -> Option<Self> {
        let rows = split(text, separator);
        let title_row = rows.iter().position(|row| row.cells.iter().any(|cell| key(cell) == Some("mac")))?;
        let keys = rows[title_row].cells.iter().map(|cell| key(cell)).collect();

        // The parser accepts an open quote, but then finds no further row in a further line.
        let has_open_quote = split(&format!("{text}\nend"), separator).len() == rows.len();
        Some(Self { file: file.to_owned(), rows, title_row, keys, has_open_quote })
    }

    /// Reports a stray quote, which makes the following rows part of one cell, up to the next quote.
    fn swallowed_rows(&self, position: usize) -> Option<Skipped> {
        let row = &self.rows[position];
        let message = if self.has_open_quote && position + 1 == self.rows.len() {
            "a quote is not closed, so the rest of the file is one cell".to_owned()
        } else {
            let mac = row.quoted_mac?;
            format!("a quote makes the line with {mac} part of a cell of this row")
        };
        Some(Skipped::error(&self.place(row), &format!("line {}", row.line), message, "close or remove the quote"))
    }

    /// Reports a row that describes a machine. Headings and notes have no MAC address.
    fn unused_row(&self, position: usize) -> Option<Skipped> {
        let row = &self.rows[position];
        if row.is_used || position == self.title_row {
            return None;
        }

        let is_ordinary = position > self.title_row && !row.is_comment();
        let mut values = row.values(&self.keys);
        let group = values.remove(GROUP);
        let mac = values.get("mac").into_iter().chain(&row.cells).find_map(|cell| find_mac(cell));
        let machine = match mac {
            Some(mac) => mac.to_string(),
            None if is_ordinary && !values.is_empty() => format!("line {}", row.line),
            None => return None,
        };

        let left_out = |name: &str, reason: &str, fix| {
            Skipped::warning(&self.place(row), name, format!("{machine} is left out, since {reason}"), fix)
        };
        Some(if position < self.title_row {
            left_out(&machine, "it stands above the titles", "move the row below them")
        } else if row.is_comment() {
            left_out(&machine, "its row starts with `#`", "remove the `#`")
        } else if values.is_empty() {
            left_out(&machine, "it is not in the column `mac`", "give the row the separators of the titles")
        } else if let Some(group) = group {
            left_out(&group, &format!("the cluster file does not use the group `{group}`"), "correct the group")
        } else {
            left_out(&machine, "its group is empty", "write the group in each row, without merged cells")
        })
    }

    /// Reports a column with an unknown title, if a selected machine has a value in it.
    fn unused_column(&self, column: usize) -> Option<Skipped> {
        let is_known = self.keys.get(column).is_some_and(Option::is_some);
        if is_known || !self.rows.iter().any(|row| row.is_used && row.cell(column).is_some()) {
            return None;
        }

        let titles = &self.rows[self.title_row];
        let title = titles.cell(column).map_or_else(|| (column + 1).to_string(), str::to_owned);
        let fix = "give it the title `address`, `bmc`, `disk`, `loader` or `group`";
        Some(Skipped::warning(&self.place(titles), &title, format!("the column `{title}` is left out"), fix))
    }

    fn place(&self, row: &Row) -> String {
        format!("{}:{}", self.file, row.line)
    }
}

impl Row {
    /// Returns `None` for an empty cell.
    fn cell(&self, column: usize) -> Option<&str> {
        self.cells.get(column).map(String::as_str).filter(|cell| !cell.is_empty())
    }

    fn is_comment(&self) -> bool {
        self.cell(0).is_some_and(|cell| cell.starts_with('#'))
    }

    fn values(&self, keys: &[Option<&str>]) -> Machine {
        let columns = keys.iter().enumerate();
        columns.filter_map(|(column, key)| Some(((*key)?.to_owned(), self.cell(column)?.to_owned()))).collect()
    }
}

fn split(text: &str, separator: u8) -> Vec<Row> {
    let mut settings = csv::ReaderBuilder::new();
    let reader = settings.delimiter(separator).has_headers(false).flexible(true).from_reader(text.as_bytes());

    // Reading cannot fail: the text is UTF-8 in memory, and rows may have any length.
    let rows = reader.into_records().map_while(Result::ok).map(|record| {
        let start = record.position().and_then(|place| usize::try_from(place.byte()).ok()).unwrap_or_default();
        let line = record.position().and_then(|place| usize::try_from(place.line()).ok()).unwrap_or_default();
        // The position is that of the empty lines before a row.
        let empty = text.as_bytes().iter().skip(start).take_while(|byte| **byte == b'\n').count();
        let cells = record.iter().map(|cell| cell.trim().trim_matches('"').to_owned()).collect();
        let quoted_mac = record.iter().flat_map(|cell| cell.lines().skip(1)).find_map(find_mac);
        Row { line: line + empty, cells, quoted_mac, is_used: false }
    });
    rows.collect()
}

fn mac_of(machine: &Machine) -> Result<Mac, String> {
    let mac = machine.get("mac").ok_or("the column `mac` is empty")?;
    mac.parse().map_err(|error| {
        let is_number = mac.replace(',', ".").parse::<f64>().is_ok();
        let hint =
            if is_number { "the spreadsheet has taken it for a number; write it with colons" } else { Mac::HINT };
        format!("{error}: {hint}")
    })
}

/// Finds a MAC address among other words.
fn find_mac(text: &str) -> Option<Mac> {
    text.split(|letter: char| !letter.is_alphanumeric() && !":-.".contains(letter)).find_map(|word| word.parse().ok())
}

fn key(title: &str) -> Option<&'static str> {
    let letters = title.replace([' ', '_', '-', '.', '#'], "").to_ascii_lowercase();
    COLUMNS.iter().find(|(_, titles)| titles.contains(&letters.as_str())).map(|(key, _)| *key)
}
