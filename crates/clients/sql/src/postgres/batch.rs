//! Turns successive runs of one statement into a single statement over arrays, which costs the server much less.

use std::collections::HashSet;

use tokio_postgres::types::Type;

use super::codec::Encoded;
use super::session::{Failed, Session, Step};

pub(super) struct Batch {
    sql: &'static str,
    steps: Vec<Step>,
    /// One statement cannot change a row twice.
    keys: HashSet<(u64, u64)>,
}

impl Batch {
    pub(super) fn new(sql: &'static str) -> Self {
        Self { sql, steps: Vec::new(), keys: HashSet::new() }
    }

    pub(super) fn admits(&self, sql: &str, key: (u64, u64)) -> bool {
        self.sql == sql && !self.keys.contains(&key)
    }

    pub(super) fn push(&mut self, key: (u64, u64), step: Step) {
        self.keys.insert(key);
        self.steps.push(step);
    }

    pub(super) fn into_steps(self, session: &mut Session) -> Result<Vec<Step>, Failed> {
        // The server plans a statement with short arrays anew each time.
        const STEPS_MIN: usize = 8;
        if self.steps.len() < STEPS_MIN {
            return Ok(self.steps);
        }
        let types = self.steps[0].statement.params();
        let Some(sql) = over_arrays(self.sql, types) else { return Ok(self.steps) };
        let column = |(index, kind)| Encoded::array(kind, self.steps.iter().map(|step| &step.parameters[index]));
        let parameters = types.iter().enumerate().map(column).collect();
        Ok(vec![Step { statement: session.prepare(&sql, true)?, parameters }])
    }
}

/// `None` unless the statement has a form that [`crate::Connection::write_row`] names.
fn over_arrays(sql: &str, types: &[Type]) -> Option<String> {
    let (arrays, names): (Vec<_>, Vec<_>) =
        (1..).zip(types).map(|(number, kind)| (format!("?{number}::{kind}[]"), format!("p{number}"))).unzip();
    let (rows, sql) = (format!("unnest({}) AS v({})", arrays.join(", "), names.join(", ")), sql.replace('?', "v.p"));
    if let Some((insert, rest)) = sql.split_once("VALUES (") {
        let (values, conflict) = rest.split_once(')')?;
        return Some(format!("{insert}SELECT {values} FROM {rows}{conflict}"));
    }
    let (table, (update, key)) = (sql.strip_prefix("UPDATE ")?.split(' ').next()?, sql.split_once(" WHERE ")?);
    // A plain join that was planned while the table was small would keep reading all of it.
    Some(format!("{update} FROM {rows} WHERE ctid = (SELECT ctid FROM {table} WHERE {key})"))
}
