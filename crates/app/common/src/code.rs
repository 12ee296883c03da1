//! The stable codes of failures. `docs/reference/errors.md` gives their meanings.

use std::error::Error;
use std::io;

use muster_engine::EngineError;
use muster_provider::ProviderError;
use muster_store::StoreError;

use crate::exit::ExitStatus;

macro_rules! codes {
    ($($variant:ident = $name:literal,)+) => {
        /// What has gone wrong, for programs. A published name never changes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ErrorCode {
            $($variant,)+
        }

        impl ErrorCode {
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }
    };
}

codes! {
    Failed = "failed",
    PartlyDone = "partly_done",
    TimedOut = "timed_out",
    Locked = "locked",
    Usage = "usage",
    BadFile = "bad_file",
    Unreachable = "unreachable",
    NoPermission = "no_permission",
    NoCluster = "no_cluster",
    CommandFailed = "command_failed",
    ConfirmationRequired = "confirmation_required",
    Declined = "declined",
    Cancelled = "cancelled",
    Interrupted = "interrupted",
    PlanChanged = "plan_changed",
    ProtectedData = "protected_data",
    ManyLosses = "many_losses",
    StoresBackups = "stores_backups",
    NoMajority = "no_majority",
    UnknownHosts = "unknown_hosts",
    BeingRemoved = "being_removed",
    Unsupported = "unsupported",
    OutdatedState = "outdated_state",
    NewerOwner = "newer_owner",
    LeaseLost = "lease_lost",
    DiskFull = "disk_full",
    StateUnavailable = "state_unavailable",
    StateTooNew = "state_too_new",
    OtherRelease = "other_release",
    StateFailed = "state_failed",
    KeysUnusable = "keys_unusable",
    WrongClock = "wrong_clock",
    ProviderFailed = "provider_failed",
    TunnelFailed = "tunnel_failed",
    NodesFailed = "nodes_failed",
    NodesUnreachable = "nodes_unreachable",
    ResourcesFailed = "resources_failed",
    Leftovers = "leftovers",
    CopyFailed = "copy_failed",
    ResultTooLarge = "result_too_large",
}

impl ErrorCode {
    pub(crate) fn of_status(status: ExitStatus) -> Self {
        match status {
            ExitStatus::PARTLY => Self::PartlyDone,
            ExitStatus::TIMED_OUT => Self::TimedOut,
            ExitStatus::LOCKED => Self::Locked,
            ExitStatus::USAGE => Self::Usage,
            ExitStatus::BAD_FILE => Self::BadFile,
            ExitStatus::UNREACHABLE => Self::Unreachable,
            ExitStatus::NO_PERMISSION => Self::NoPermission,
            _ => Self::Failed,
        }
    }

    /// Returns the code of the innermost error of the chain that has one.
    pub(crate) fn of_error(error: &(dyn Error + 'static)) -> Option<Self> {
        if let Some(code) = error.source().and_then(Self::of_error) {
            return Some(code);
        }
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Some(Self::DiskFull),
                _ => Self::of_error(error.get_ref()?),
            };
        }
        (error.downcast_ref().map(Self::of_engine))
            .or_else(|| error.downcast_ref().map(Self::of_store))
            .or_else(|| error.downcast_ref().map(Self::of_provider))
            .or_else(|| error.is::<muster_pki::PkiError>().then_some(Self::KeysUnusable))
    }

    fn of_engine(error: &EngineError) -> Self {
        match error {
            EngineError::Store { source, .. } => Self::of_store(source),
            EngineError::Provider { source, .. } => Self::of_provider(source),
            EngineError::Locked { .. } => Self::Locked,
            EngineError::LeaseLost { .. } => Self::LeaseLost,
            EngineError::Outlived { .. } => Self::NewerOwner,
            EngineError::Clock { .. } => Self::WrongClock,
            EngineError::BeingRemoved { .. } => Self::BeingRemoved,
            EngineError::PlanChanged { .. } => Self::PlanChanged,
            EngineError::Protected { .. } | EngineError::DataAtRisk { .. } => Self::ProtectedData,
            EngineError::Unsupported { .. } | EngineError::Unconnected { .. } => Self::Unsupported,
            EngineError::Tunnel { .. } => Self::TunnelFailed,
            EngineError::Token { .. } | EngineError::Identity { .. } | EngineError::Credentials { .. } => {
                Self::KeysUnusable
            }
            other => Self::of_status(ExitStatus(other.exit_code())),
        }
    }

    fn of_store(error: &StoreError) -> Self {
        match error {
            StoreError::Leased { .. } | StoreError::InUse { .. } => Self::Locked,
            StoreError::Fenced { .. } => Self::LeaseLost,
            StoreError::Newer { .. } => Self::StateTooNew,
            StoreError::Unavailable { .. } => Self::StateUnavailable,
            _ => Self::StateFailed,
        }
    }

    fn of_provider(error: &ProviderError) -> Self {
        if error.is_temporary() { Self::Unreachable } else { Self::ProviderFailed }
    }
}
