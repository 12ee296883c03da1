//! Starts the engine for an approved run, and shows its events. A lint keeps all other code from starting it.

use futures_util::future::BoxFuture;
use muster_api::Event;
use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::{Engine, EngineError, Outcome, Prepared, PreparedOperation, PreparedRemoval, Rounds};
use muster_types::NodeName;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::open::Ready;

/// Where the events of a run go, besides the event log.
pub enum Progress<'a> {
    Reported,
    Hidden,
    /// A replaced tool prints them in its own format.
    Custom(&'a mut (dyn FnMut(Event) + Send)),
}

pub(super) struct Runner<'a> {
    pub(super) engine: &'a Engine,
    pub(super) context: &'a Context,
    pub(super) token: CancellationToken,
    events: &'a mut mpsc::Receiver<Event>,
    progress: Progress<'a>,
    /// A closed terminal does not keep the run from finishing, so its error is returned at the end.
    display_result: Result<(), Failure>,
}

type RunResult = Result<Outcome, EngineError>;

#[expect(clippy::disallowed_methods, reason = "only `execute` makes a runner, and it needs an approval")]
impl<'a> Runner<'a> {
    pub(super) fn new(
        ready: &'a mut Ready,
        progress: Progress<'a>,
        token: CancellationToken,
        context: &'a Context,
    ) -> Self {
        Self { engine: &ready.engine, context, token, events: &mut ready.events, progress, display_result: Ok(()) }
    }

    /// `last`: the nodes that are changed after all others, with what prepares them.
    pub(super) async fn up(
        &mut self,
        compiled: &Compiled,
        plan: Prepared,
        last: Option<(&[NodeName], &dyn Rounds)>,
    ) -> RunResult {
        let token = self.token.clone();
        match last {
            Some(last) => self.show(Box::pin(self.engine.up_in_rounds(compiled, plan, last, token))).await,
            None => self.show(Box::pin(self.engine.up(compiled, plan, token))).await,
        }
    }

    /// `batches`: the nodes of each round, with what prepares them.
    pub(super) async fn operate(
        &mut self,
        compiled: &Compiled,
        plan: PreparedOperation,
        batches: Option<(&[Vec<NodeName>], &dyn Rounds)>,
    ) -> RunResult {
        let token = self.token.clone();
        match batches {
            Some(batches) => self.show(Box::pin(self.engine.operate_in_rounds(compiled, plan, batches, token))).await,
            None => self.show(Box::pin(self.engine.operate(compiled, plan, token))).await,
        }
    }

    pub(super) async fn down(&mut self, plan: PreparedRemoval) -> RunResult {
        self.show(Box::pin(self.engine.down(plan, self.token.clone()))).await
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        self.display_result
    }

    /// The display ends with its channel, and the engine's channel outlives the run. So it gets a channel of its own.
    async fn show(&mut self, run: BoxFuture<'_, RunResult>) -> RunResult {
        let Self { events, progress, context, .. } = self;
        let (sender, mut receiver) = mpsc::channel(events.max_capacity());
        let ended = CancellationToken::new();
        let working = async {
            let result = run.await;
            ended.cancel();
            result
        };
        let forwarding = async {
            while let Some(event) = ended.run_until_cancelled(events.recv()).await.flatten() {
                sender.send(event).await.ok();
            }
            while let Ok(event) = events.try_recv() {
                sender.send(event).await.ok();
            }
            drop(sender);
        };
        let showing = async {
            match progress {
                Progress::Reported => return context.reporter.follow(receiver, &context.paths).await,
                Progress::Hidden => drop(receiver),
                Progress::Custom(print) => {
                    while let Some(event) = receiver.recv().await {
                        print(event);
                    }
                }
            }
            Ok(())
        };

        let (result, (), shown) = tokio::join!(working, forwarding, showing);
        self.display_result = shown;
        result
    }
}
