//! `muster vpn-tunnel`: runs the tunnel of a node, or ends it.

use std::path::PathBuf;

use muster_console::output::{Format, Printer};
use muster_stdx::chain;
use muster_wireguard::Folder;

use crate::internal::FAILED;

/// One for each direction; gotatun cannot use more.
const THREADS_MAX: usize = 2;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// End the tunnel, and remove its interface
    #[arg(long)]
    stop: bool,
    /// Its folder
    #[arg(hide = true)]
    folder: PathBuf,
}

pub(super) fn run(args: Args) -> u8 {
    let folder = Folder::new(args.folder);
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    let result = runtime.map_err(Into::into).and_then(|runtime| {
        let result =
            if args.stop { runtime.block_on(folder.stop()) } else { runtime.block_on(muster_wireguard::run(&folder)) };
        // A look-up of a name may hang.
        muster_stdx::shut_down(runtime);
        result
    });
    let Err(error) = result else { return 0 };
    Printer::new(Format::Text).note(&chain(&error));
    FAILED
}
