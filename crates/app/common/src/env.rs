//! Environment variables: those that a controller sets for the commands that it runs for clients, and settings of the user.

/// The operator on whose behalf the command runs, if that is not the controller's own user.
pub const CALLER: &str = "MUSTER_CALLER";
/// Set for commands whose files were uploaded by a remote client: the folder that contains the files.
pub const UPLOAD_ROOT: &str = "MUSTER_FROM_ELSEWHERE";
/// Set for all commands that a controller runs, so that they do not connect to the controller again.
pub const DIRECT: &str = "MUSTER_DIRECT";
/// Set by a program that reads the output of a command as a stream: a failure goes to stderr as the document `error`.
pub const ERROR_DOCUMENT: &str = "MUSTER_ERROR_DOCUMENT";
/// The default of `--lock-timeout`.
pub const LOCK_TIMEOUT: &str = "MUSTER_LOCK_TIMEOUT";
/// Variables of the client that are passed on to a controller on another machine.
pub const FORWARDED_VARIABLES: [&str; 8] =
    ["TERM", "NO_COLOR", "LANG", "MUSTER_CLUSTER", "MUSTER_PROFILE", "MUSTER_LOG", ERROR_DOCUMENT, LOCK_TIMEOUT];
/// The configuration file of ssh, instead of `~/.ssh/config`.
pub const SSH_CONFIG: &str = "MUSTER_SSH_CONFIG";
/// The password for `sudo` in `doctor --hosts` and `recipe test --hosts`, and on the host of a controller.
pub const SUDO_PASSWORD: &str = "MUSTER_SUDO_PASSWORD";
/// The operator that a person is, if several share an account on the host of the controller.
pub const OPERATOR: &str = "MUSTER_OPERATOR";
/// The URL of the database with the state, or `sqlite`.
pub const STORE: &str = "MUSTER_STORE";
/// The file with the key that encrypts the state in a database.
pub const STORE_KEY_FILE: &str = "MUSTER_STORE_KEY_FILE";
