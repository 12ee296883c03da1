//! Tests what the provider reports about its boot service.

use muster_provider::BootServiceState;

use super::*;

async fn states(bench: &Bench, limit: Duration) -> Vec<String> {
    let services = bench.metal.services(limit).await.unwrap().into_iter();
    let states = services.map(|service| match service.state {
        BootServiceState::Serving => "serving".to_owned(),
        BootServiceState::Broken { cause, .. } => cause,
        BootServiceState::Unknown(_) => "unknown".to_owned(),
    });
    states.collect()
}

#[tokio::test]
async fn a_silent_service_is_unknown_and_one_that_has_ended_is_broken_while_it_is_needed() {
    let bench = Bench::new().await;
    let limit = muster_testkit::PATIENCE;
    let id = bench.claim("own", "");
    assert_eq!(states(&bench, limit).await, ["does not listen on any network card"]);

    bench.boot(&id, &[&BootKey::new().unwrap()], &[disk("S1", "", "")]).await.unwrap();
    assert_eq!(states(&bench, limit).await, ["serving"]);

    let socket = &bench.metal.own_service.socket;
    fs_err::remove_file(socket).unwrap();
    let silent = tokio::net::UnixListener::bind(socket).unwrap();
    assert_eq!(states(&bench, Duration::from_millis(50)).await, ["unknown"]);
    drop(silent);
    assert_eq!(states(&bench, limit).await, ["does not run"]);

    bench.metal.records.update(&id, |record| record.progress = Progress::Ready).unwrap();
    assert_eq!(states(&bench, limit).await, [""; 0]);
}
