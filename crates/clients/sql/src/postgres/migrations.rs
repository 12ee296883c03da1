//! Applies the migrations of one group of tables, and records their number.

use super::Client;
use super::ownership::act_as_owner;
use crate::{Error, Lock, Schema, params};

pub(super) fn migrate(client: &Client, schema: &Schema, location: &str) -> Result<(), Error> {
    let (lock, migrations) = (schema.lock, schema.postgres);
    let known = migrations.len();
    let checked = || -> Result<usize, Error> {
        let found = applied(client, lock)?;
        if found > known {
            let message =
                format!("the state in {location} was written by a newer version ({found}; this one knows {known})");
            return Err(Error::unusable(message, "use the newer version of muster"));
        }
        Ok(found)
    };
    if schema.is_left_as_it_is(checked()?, known) {
        return Ok(());
    }
    client.begin_exclusive()?;
    apply(client, lock, migrations, checked()?)?;
    client.commit()
}

pub(crate) fn applied(client: &Client, lock: Lock) -> Result<usize, Error> {
    let rows = client.run("SELECT applied FROM migration WHERE part = ?1", params![lock as i64], true)?.rows;
    Ok(rows.first().map_or(Ok(0), |row| row.get::<u32>(0))? as usize)
}

/// Needs an exclusive transaction.
pub(crate) fn apply(client: &Client, lock: Lock, migrations: &[&str], applied: usize) -> Result<(), Error> {
    act_as_owner(client)?;
    migrations[applied..].iter().try_for_each(|migration| client.script(migration))?;
    let sql = "INSERT INTO migration (part, applied) VALUES (?1, ?2) ON CONFLICT (part) DO UPDATE SET applied = excluded.applied";
    client.defer(sql, params![lock as i64, migrations.len() as u64])
}
