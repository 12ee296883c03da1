//! The processes and files inside a node.

pub(crate) mod host_rootfs;
pub(crate) mod init;
pub(crate) mod resize;
pub(crate) mod root;
pub(crate) mod shared_folders;
pub(crate) mod systemd;
