//! Describes the tables of one database file, which in `PostgreSQL` are tables with a common lock, and copies them.

use crate::{Connection, Error, ToParameter};

/// Each entry of the migrations leads from the version of its index to the next one. Released entries must never be changed.
#[derive(Debug)]
pub struct Schema {
    pub lock: Lock,
    /// Identifies the type of the file, so that databases of other programs are never migrated.
    pub application_id: i32,
    pub sqlite: &'static [&'static str],
    pub postgres: &'static [&'static str],
    /// Whether opening leaves existing tables of an earlier version as they are, until [`Connection::migrate`] is called. The
    /// caller can then save a backup first.
    pub is_migrated_on_request: bool,
    /// The tables that both systems have.
    pub tables: &'static [Table],
}

#[derive(Debug)]
pub struct Table {
    pub name: &'static str,
    /// Separated by commas.
    pub columns: &'static str,
}

/// What a writing transaction locks first. The numbers are stored in `PostgreSQL`, and give the order of locking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lock {
    Leases = 0,
    Records = 1,
    Documents = 2,
    Queue = 3,
    Output = 4,
}

impl Lock {
    pub(crate) const ALL: [Self; 5] = [Self::Leases, Self::Records, Self::Documents, Self::Queue, Self::Output];
}

impl Schema {
    /// Whether tables with `applied` of the `known` migrations are opened as they are.
    pub(crate) fn is_left_as_it_is(&self, applied: usize, known: usize) -> bool {
        applied == known || (self.is_migrated_on_request && (1..known).contains(&applied))
    }

    /// Replaces the rows of all tables. Both connections must be in a transaction.
    pub fn copy(&self, from: &Connection, to: &Connection) -> Result<(), Error> {
        for Table { name, columns } in self.tables {
            let numbers: Vec<String> = (1..=columns.split(',').count()).map(|number| format!("?{number}")).collect();
            let insert = format!("INSERT INTO {name} ({columns}) VALUES ({})", numbers.join(", "));
            to.execute(&format!("DELETE FROM {name}"), &[])?;
            from.scan(&format!("SELECT {columns} FROM {name}"), |row| {
                let values: Vec<&dyn ToParameter> = row.0.iter().map(|value| value as &dyn ToParameter).collect();
                to.execute(&insert, &values)
            })?;
        }
        Ok(())
    }
}
