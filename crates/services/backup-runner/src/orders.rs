//! Carries out the orders of the owner.

use muster_backup::{Fault, Message, Order, RecordKind};

use crate::Node;
use crate::backup::Occasion;
use crate::restic::Restic;

impl Node<'_> {
    /// Failures are reported as messages.
    pub fn carry_out(&self, order: &Order) {
        if let Err(fault) = self.try_order(order) {
            self.fail(None, fault);
        }
    }

    fn try_order(&self, order: &Order) -> Result<(), Fault> {
        let _lock = if matches!(order, Order::List { .. }) { None } else { Some(self.lock()?) };
        match order {
            Order::Prepare(preparation) => self.prepare(preparation),
            Order::Run { keys, accepts } => {
                let occasion = Occasion { kind: RecordKind::Requested, accepts: *accepts, unless_since: None };
                for key in keys {
                    self.back_up(self.data(key)?, occasion)?;
                }
                Ok(())
            }
            Order::Prune => self.prune().map(drop),
            Order::List { keys } => {
                let catalog = Restic::of_source(self)?.catalog()?;
                for record in catalog.backups().filter(|record| keys.is_empty() || keys.contains(&record.key)) {
                    self.say(Message::Backup(record.listed()));
                }
                Ok(())
            }
            Order::Test { key, at, scratch } => self.test(self.data(key)?, *at, scratch.as_deref()),
            Order::Get { key, path, at, folder } => self.get(key, path, *at, folder),
            Order::AwaitRestore { keys } => self.await_restore(keys),
            Order::Restore(order) => self.restore(order),
            Order::EndRestore => self.end_restore(),
        }
    }
}
