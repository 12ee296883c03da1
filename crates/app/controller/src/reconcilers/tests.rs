//! An example of a reconciler and one of a part of the controller, and a test of both.

use std::collections::BTreeMap;
use std::convert::Infallible;

use axum::routing::get;
use muster_app::exit::ExitStatus;
use muster_cluster::context::registry::Registry;
use muster_cluster::store::holder::holder;
use muster_console::output::{Format, Printer};
use muster_server::{Listening, Operators};
use muster_store::Store as _;
use muster_store_sql::SqlStore;
use muster_transport::ControllerClient;
use tokio::sync::{mpsc, watch};

use super::*;

const ROUTE: &str = "/api/v1/example";

/// A reconciler that reports its passes.
struct Example {
    name: &'static str,
    fails: bool,
    passes: mpsc::Sender<&'static str>,
}

#[async_trait]
impl ClusterReconciler for Example {
    fn name(&self) -> &'static str {
        self.name
    }

    fn interval(&self) -> Duration {
        Duration::ZERO
    }

    async fn pass(&self, _cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        self.passes.send(self.name).await.ok();
        if self.fails { Err(Failure::new("it always fails", "", ExitStatus::FAILED)) } else { Ok(Next::Again) }
    }
}

type Counts = BTreeMap<String, u32>;

/// A part of the controller: its service counts passes, and its route waits until both reconcilers have made two.
fn add_example(controller: &mut Controller, mut passes: mpsc::Receiver<&'static str>) {
    let counts = watch::Sender::new(Counts::new());
    let routes = Router::new().route(ROUTE, get(two_passes)).with_state(counts.subscribe());
    controller.routes(Permission::Read, routes);
    controller.service("example", move |token| async move {
        while let Some(Some(name)) = token.run_until_cancelled(passes.recv()).await {
            counts.send_modify(|counts| *counts.entry(name.to_owned()).or_default() += 1);
        }
        Ok::<(), Infallible>(())
    });
}

async fn two_passes(State(mut counts): State<watch::Receiver<Counts>>) -> Json<Counts> {
    let two = |counts: &Counts| counts.len() == 2 && counts.values().all(|count| *count > 1);
    Json(counts.wait_for(two).await.unwrap().clone())
}

#[tokio::test]
async fn an_error_in_one_reconciler_does_not_hold_up_another() {
    let folder = tempfile::tempdir().unwrap();
    let store = Arc::new(SqlStore::open(&folder.path().join("muster.db")).unwrap());
    let cluster = ClusterName::new("demo").unwrap();
    let lease = store.acquire(&cluster, &holder("test").unwrap(), 60_000).await.unwrap();
    let record = ClusterRecord::new(cluster, String::new(), "none".to_owned());
    store.put_cluster(&record, lease.generation).await.unwrap();
    let registry =
        Registry { providers: |_| Ok(Vec::new()), formats: &[], migrations: muster_cluster::migrations::STEPS };
    let context = Context::new(registry, Arc::new(Printer::new(Format::Json)), None).unwrap();
    let (_writing, written) = watch::channel(());
    let clusters =
        Clusters::new(&context, &Watched { outage: crate::notify::outage::Outage::default(), store, written }, false);

    let (sender, receiver) = mpsc::channel(1);
    let example =
        |name, fails| -> Arc<dyn ClusterReconciler> { Arc::new(Example { name, fails, passes: sender.clone() }) };
    let mut controller = Controller::new(Operators::new(muster_store::Documents::in_memory()));
    add_example(&mut controller, receiver);
    run(&mut controller, clusters, vec![example("broken", true), example("working", false)]);

    let socket = folder.path().join("socket");
    let listening = Listening::bind_unix(&socket, None).unwrap();
    let token = CancellationToken::new();
    let asking = async {
        let counts: Counts = ControllerClient::local(socket).get("the example", ROUTE).await.unwrap();
        token.cancel();
        counts
    };
    let (ended, counts) = tokio::join!(controller.run(vec![listening], token.clone()), asking);
    ended.unwrap();
    assert_eq!(counts.keys().collect::<Vec<_>>(), ["broken", "working"]);
}
