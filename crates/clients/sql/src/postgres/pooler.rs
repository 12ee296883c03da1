//! Recognises a pooler that shares sessions between its clients. Leaves nothing in those sessions.

use tokio_postgres::{Client, Error, SimpleQueryMessage};

pub(super) const REFUSAL: &str = "a pooler such as PgBouncer shares its sessions, in transaction or statement mode; \
                                  connect to the server itself, or set `pool_mode = session` for this database";
/// Other clients of a busy pool can make one round look right.
const ROUNDS: usize = 3;
const PROCESS: &str = "SELECT pg_backend_pid()";

/// While the second client holds a transaction open, it has the first one's session, or that one gets another.
pub(super) async fn shares_sessions(first: &Client, second: &Client) -> Result<bool, Error> {
    let own = value(first, PROCESS).await?;
    for _ in 0..ROUNDS {
        let other = match value(second, &format!("BEGIN; {PROCESS}")).await {
            Err(error) if error.as_db_error().is_some_and(|it| it.message().contains("pooling")) => return Ok(true),
            other => other?,
        };
        let is_shared = other == own || value(first, PROCESS).await? != own;
        second.batch_execute("ROLLBACK").await?;
        if is_shared {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The first value of a query, without a prepared statement.
pub(super) async fn value(client: &Client, sql: &str) -> Result<Option<String>, Error> {
    Ok(client.simple_query(sql).await?.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    }))
}
