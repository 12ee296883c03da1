//! Reads and replaces single files of an installed system, from the first stage.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use muster_netboot::Stage;
use muster_stdx::{chain, create_private_dir, write_atomic};
use muster_types::Redacted;
use tokio::time::{sleep, timeout};

use super::node_files::below;
use super::server::Server;
use super::{FOLDER, inventory, output, say, shell};
use crate::encryption::{BootKey, encrypt, fingerprint};
use crate::hardware::{Hardware, Marks};
use crate::messages::{FoundSystem, KEY_LINE, ORDER, RescueOrder, RescueReply};

/// The boot service of a rescue ends with its command.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// Returns when the machine is to boot its disk.
pub(super) async fn serve(server: &Server, key: &BootKey) {
    let mut answered = None;
    loop {
        say(&format!("{KEY_LINE}{}", fingerprint(&key.public)));
        let asking = async {
            server.report(Stage::WaitingForOrder, "").await;
            serde_json::from_slice::<RescueOrder>(&key.decrypt(&server.document(ORDER).await?)?).ok()
        };
        let Ok(order) = timeout(SILENCE_MAX, asking).await else { return };
        if let Some(order) = order.filter(|order| answered != Some(order.key)) {
            let reply: RescueReply = carry_out(&order).map_err(|error| chain(&error));
            let Ok(reply) = encrypt(&order.key, serde_json::json!(reply).to_string().as_bytes()) else { return };
            answered = server.save_state(reply).await.ok().map(|()| order.key);
            if order.is_last && answered.is_some() {
                return server.report_once(Stage::Installed, "").await;
            }
        }
        sleep(Duration::from_secs(1)).await;
    }
}

fn carry_out(order: &RescueOrder) -> io::Result<Option<FoundSystem>> {
    let hardware = Hardware { disks: inventory::disks()?, ..Hardware::default() };
    let is_meant = |mark: &String| Marks::token_in(mark).is_some() && order.mark.as_ref().is_none_or(|own| own == mark);
    let mut disks = hardware.disks.iter().filter(|disk| is_meant(&disk.mark));
    let Some(disk) = disks.next() else { return Ok(None) };
    if let Some(other) = disks.find(|other| hardware.id_of(other) != hardware.id_of(disk)) {
        return Err(io::Error::other(format!("two of its disks have such a system: {disk} and {other}")));
    }

    let mount = r#"mkdir -p "$folder"; mount -t ext4 -o "$access" "/dev/disk/by-partlabel/$mark" "$folder""#;
    let access = if order.write.is_empty() { "ro" } else { "rw" };
    output(shell(mount, &[("mark", &disk.mark), ("access", &access)]))?;
    let mut found = FoundSystem { mark: disk.mark.clone(), disk: hardware.id_of(disk).to_owned(), files: [].into() };
    let result = exchange_files(Path::new(FOLDER), order, &mut found);
    output(shell(r#"umount "$folder""#, &[]))?;
    result.map(|()| Some(found))
}

fn exchange_files(root: &Path, order: &RescueOrder, found: &mut FoundSystem) -> io::Result<()> {
    for path in &order.read {
        let content = match fs_err::read(below(root, path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            content => content?,
        };
        found.files.insert(path.clone(), Redacted::new(String::from_utf8_lossy(&content).into_owned()));
    }
    for (path, text) in &order.write {
        let path = below(root, path);
        path.parent().filter(|folder| !folder.exists()).map(create_private_dir).transpose()?;
        write_atomic(&path, text.expose().as_bytes(), path.metadata().map_or(0o600, |file| file.mode() & 0o777))?;
    }
    Ok(())
}
