//! Publishes the ports of the file, after the checks that precede the first machine of a run.

use muster_api::EventBody;
use muster_plan::Plan;
use muster_provider::Publication;

use crate::EngineError;
use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::inspect::observe::GROUP_TAG;
use crate::inspect::preflight::{check_capacity, is_selected};
use crate::providers::SelectedProvider;

/// Checks everything that can fail in advance, before anything is created. Returns the events that report it.
pub(crate) async fn check(
    config: &EngineConfig,
    desired_state: &dyn DesiredState,
    plan: &Plan,
    desired: &[DesiredNode],
) -> Result<Vec<EventBody>, EngineError> {
    let report = check_capacity(config, plan, desired, desired_state.vpn().map(|vpn| vpn.hub).as_ref()).await?;
    publish(config, &desired_state.publications(), desired).await?;
    Ok(report)
}

/// Publishes ports before the first node exists, so that a port that is in use is reported at once.
pub(crate) async fn publish(
    config: &EngineConfig,
    ports: &[Publication],
    desired: &[DesiredNode],
) -> Result<(), EngineError> {
    let first = config.providers.name();
    let provider_of = |port: &Publication| {
        let group = port.tags.get(GROUP_TAG).map(String::as_str);
        let node = desired.iter().find(|node| group == Some(node.name.group().as_str()));
        node.map_or(first, |node| node.provider.as_str())
    };
    let mut waiting: Vec<SelectedProvider> =
        config.providers.each().filter(|provider| is_selected(config, provider, desired)).collect();
    for provider in &waiting {
        let Some(account) = provider.capabilities().account else { continue };
        account.confirm_credentials().await.map_err(|source| EngineError::Provider {
            provider: provider.name().to_owned(),
            operation: "check the account",
            source: Box::new(source),
        })?;
    }
    // A port can be opened only after the provider that had it before has closed it, so each has a second try.
    for is_last in [!config.providers.are_several(), true] {
        for provider in std::mem::take(&mut waiting) {
            let own: Vec<Publication> =
                ports.iter().filter(|port| provider_of(port) == provider.name()).cloned().collect();
            match provider.publish(&own).await {
                Err(source) if is_last => {
                    return Err(EngineError::Provider {
                        provider: provider.name().to_owned(),
                        operation: "publish the ports of the file",
                        source: Box::new(source),
                    });
                }
                Err(_) => waiting.push(provider),
                Ok(()) => {}
            }
        }
    }
    Ok(())
}
