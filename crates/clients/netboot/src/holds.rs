//! Orders that count only while the command that gave them is connected.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::state::Shared;

/// How long one request holds an order.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// For the next request. Thus ends an order whose holder is cut off without a closed connection.
const GRACE: Duration = Duration::from_secs(20);

/// When each order ends. Not stored, so that a restart arms nothing.
#[derive(Default)]
pub(crate) struct Holds(HashMap<String, Instant>);

/// Ends an order if its request is dropped.
struct Request<'a> {
    shared: &'a Shared,
    order: Option<&'a str>,
}

impl Holds {
    pub(crate) fn contains(&self, order: &str) -> bool {
        self.0.get(order).is_some_and(|end| *end > Instant::now())
    }

    pub(crate) fn insert(&mut self, order: &str) {
        self.0.retain(|_, end| *end > Instant::now());
        self.0.insert(order.to_owned(), Instant::now() + REQUEST_TIME + GRACE);
    }
}

pub(crate) async fn hold(shared: &Shared, order: &str) {
    shared.with(|state| state.holds.insert(order));
    let mut request = Request { shared, order: Some(order) };
    tokio::time::sleep(REQUEST_TIME).await;
    request.order.take();
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        let Some(order) = self.order else { return };
        self.shared.with(|state| {
            state.holds.0.remove(order);
            state.drop_unheld_extension();
        });
    }
}
