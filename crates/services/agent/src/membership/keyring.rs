//! Changes the gossip keys of this node alone, during a rotation of the cluster's keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::rotation::{GossipKeyOrder, GossipKeyUse};
use muster_gossip::wire::keyring::{Key, KeyError, Keyring};

use super::setup::Setup;
use super::{Membership, MembershipError};
use crate::node::records;

impl Membership {
    /// Returns when the keys are on disk: an old key must not return after a loss of power.
    pub(super) async fn set_key(&self, order: GossipKeyOrder) -> Result<(), MembershipError> {
        let key = STANDARD.decode(order.key.expose()).map_err(|_| MembershipError::KeyText)?;
        let _changing = self.0.changing.lock().await;
        let _writing = self.0.writing.lock().await;
        let path = self.setup_path();

        let setup = if let Some(member) = self.member() {
            let changing = member.handle.with(move |gossip, _| Some(change(gossip.keyring_mut()?, &key, order.usage)));
            let keyring = changing.await.ok().flatten().ok_or(MembershipError::Ended)?;
            member.setup.with_keys(&keyring.map_err(MembershipError::Key)?)
        } else {
            let Some(setup) = Setup::read(&path, &self.0.node.cluster, &self.0.node.name) else { return Ok(()) };
            setup.with_keys(&change(&mut setup.keyring()?, &key, order.usage).map_err(MembershipError::Key)?)
        };
        let written = tokio::task::spawn_blocking(move || records::write(&path, &setup));
        written.await.map_err(|_| MembershipError::Ended)?.map_err(MembershipError::Snapshot)
    }
}

fn change(keyring: &mut Keyring, key: &[u8], usage: GossipKeyUse) -> Result<Keyring, KeyError> {
    match usage {
        GossipKeyUse::Decrypt => keyring.add(Key::new(key)?)?,
        GossipKeyUse::Encrypt => keyring.add(Key::new(key)?).and_then(|()| keyring.choose(key))?,
        GossipKeyUse::Only => *keyring = Keyring::new([Key::new(key)?])?,
    }
    Ok(keyring.clone())
}
