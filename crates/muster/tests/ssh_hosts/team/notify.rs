//! Sends mail, webhooks and heartbeats, and reports missing backups.
