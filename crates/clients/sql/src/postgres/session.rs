//! One connection to the server. It sends several statements before it waits for their results.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::maybe_done;
use tokio::time::timeout;
use tokio_postgres::Statement;
use tokio_postgres::error::SqlState;

use super::codec::Encoded;
use super::connect::{Link, reason};
use super::runtime;

/// Longer than the server lets a statement wait for a lock.
pub(super) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// The beginnings of error codes which mean that the server cannot be used now: the connection has failed, the server shuts down,
/// or it has ended an idle transaction.
const UNAVAILABLE: [&str; 3] = ["08", "57P", "25P03"];

pub(super) struct Session {
    pub(super) link: Arc<Link>,
    statements: HashMap<String, Statement>,
    /// For each statement.
    pub(super) timeout: Duration,
}

pub(super) struct Step {
    pub(super) statement: Statement,
    pub(super) parameters: Vec<Encoded>,
}

#[derive(Default)]
pub(super) struct Reply {
    pub(super) rows: Vec<tokio_postgres::Row>,
    pub(super) changed: u64,
}

/// After each, the session must not be used again.
pub(super) enum Failed {
    /// What has become of the statements is unknown.
    Lost(String),
    Refused(String),
    ReadOnly,
}

impl Session {
    pub(super) fn new(link: Link) -> Self {
        Self { link: Arc::new(link), statements: HashMap::new(), timeout: STATEMENT_TIMEOUT }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.link.client.is_closed()
    }

    pub(super) fn prepare(&mut self, sql: &str, keeps: bool) -> Result<Statement, Failed> {
        if let Some(statement) = self.statements.get(sql) {
            return Ok(statement.clone());
        }
        let (link, limit, text) = (Arc::clone(&self.link), self.timeout, sql.replace('?', "$"));
        let statement = runtime::wait(async move { within(limit, link.client.prepare(&text)).await })?;
        if keeps {
            self.statements.insert(sql.to_owned(), statement.clone());
        }
        Ok(statement)
    }

    /// Runs statements without parameters, separated by semicolons.
    pub(super) fn script(&self, sql: String) -> Result<(), Failed> {
        let (link, limit) = (Arc::clone(&self.link), self.timeout);
        runtime::wait(async move { within(limit, link.client.batch_execute(&sql)).await })
    }

    /// Returns the reply to the last step, or the first error.
    pub(super) fn send(&self, steps: Vec<Step>) -> Result<Reply, Failed> {
        let (link, limit) = (Arc::clone(&self.link), self.timeout);
        runtime::wait(async move {
            let mut calls = Vec::with_capacity(steps.len());
            for step in steps {
                let mut call = Box::pin(maybe_done(run(Arc::clone(&link), step)));
                // The first poll sends the statement, so the server gets them in this order.
                let _sent = futures_util::poll!(call.as_mut());
                calls.push(call);
            }
            let mut last = Reply::default();
            for mut call in calls {
                let finish = async move {
                    call.as_mut().await;
                    call.as_mut().take_output().expect("the call has ended")
                };
                last = within(limit, finish).await?;
            }
            Ok::<_, Failed>(last)
        })
    }
}

async fn run(link: Arc<Link>, Step { statement, parameters }: Step) -> Result<Reply, tokio_postgres::Error> {
    let mut stream = pin!(link.client.query_raw(&statement, parameters).await?);
    let mut rows = Vec::new();
    while let Some(row) = stream.try_next().await? {
        rows.push(row);
    }
    Ok(Reply { rows, changed: stream.rows_affected().unwrap_or(0) })
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, tokio_postgres::Error>>) -> Result<T, Failed> {
    let result =
        timeout(limit, call).await.map_err(|_| Failed::Lost(format!("no answer within {} s", limit.as_secs())))?;
    result.map_err(|error| {
        if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
            return Failed::ReadOnly;
        }
        let is_lost = error.code().is_none_or(|code| UNAVAILABLE.iter().any(|start| code.code().starts_with(start)));
        if is_lost { Failed::Lost(reason(&error)) } else { Failed::Refused(reason(&error)) }
    })
}
