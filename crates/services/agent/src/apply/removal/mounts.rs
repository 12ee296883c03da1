//! Deals with kept mounts after a boot.

use std::path::Path;
use std::time::Duration;

use muster_cloudinit::{Item, StepKind};
use muster_types::shell::quote;
use tokio::time::Instant;

use super::List;
use crate::apply::step_runner::Worker;
use crate::apply::subprocess::run_briefly;

const LIMIT: Duration = Duration::from_mins(1);
const IS_UNLISTED: &str = r#"command -v findmnt && ! findmnt --fstab "$point""#;
/// Without systemd, nothing else reads /etc/fstab.
const MOUNT: &str = r#"[ -d /run/systemd/system ] || findmnt --fstab --options +noauto "$point" || findmnt "$point" ||
    mount --target "$point""#;

impl Worker {
    pub(in crate::apply) async fn mount_kept(&self) {
        let list = List::read(&self.shared.folder).unwrap_or_default();
        for entry in list.left(&self.document.steps).into_iter().filter(|_| self.shared.machine.is_live()) {
            let Item::Mount(point) = &entry.effect.item else { continue };
            let script = |command: &str| format!("point={}\n{command}", quote(point));
            let deadline = Instant::now() + LIMIT;
            if run_briefly(&script(IS_UNLISTED), deadline).await.is_ok() {
                self.repeat_lost_files(point);
            } else if let Err(cause) = run_briefly(&script(MOUNT), deadline).await {
                self.run.warn(format!("mounting the kept {point} {cause}"));
            }
        }
    }

    /// A mount that was kept only until this boot has taken the document's files with it.
    fn repeat_lost_files(&self, point: &str) {
        for step in &self.document.steps {
            let path = match &step.kind {
                StepKind::File(file) => Path::new(&file.path),
                StepKind::Copy(copy) if copy.covers(Path::new(point)) => &Path::new(point).join("file"),
                StepKind::Copy(copy) => Path::new(&copy.path),
                _ => continue,
            };
            if path.starts_with(point)
                && !path.exists()
                && let Err(error) = self.shared.journal(|journal| journal.due(step.id.as_str()))
            {
                tracing::warn!(%error, "cannot record that a file has to be written again");
            }
        }
    }
}
