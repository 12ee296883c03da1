//! Waits for the image of a node's machine, and reports the progress of its build.

use muster_types::Phase;

use crate::node::context::NodeRun;
use crate::run::fault::Stop;

/// Returns when the image of the node's machine exists. The first node that needs it triggers the build.
pub(crate) async fn build_image(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let run = node.run;
    let Some((image_builder, image)) = node.desired.and_then(|desired| run.image_builds.image(desired)) else {
        return Ok(());
    };
    let mut at = image.at.subscribe();
    // Earlier progress is reported, too.
    at.mark_changed();
    let built = image.done.get_or_try_init(|| image.build_image(run, &*image_builder));
    tokio::pin!(built);
    loop {
        tokio::select! {
            biased;
            // Polled by reference, so it continues in the next round.
            built = &mut built => return Ok(built?.clone()?),
            // The sender belongs to the image. Only outdated values can be missed.
            Ok(()) = at.changed() => {
                let message = at.borrow_and_update().clone();
                if !message.is_empty() {
                    node.enter(Phase::Planned, &message).await;
                }
            }
        }
    }
}
