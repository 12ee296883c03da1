// Finds kept items, drift, a failed service, an unmounted volume and a full disk, looks at transfers, and revokes a certificate.

import assert from "node:assert/strict";
import { go, inspect, muster, openPage, press, root, see, serve, startServer, test, visit, write } from "./support.js";

const FILE = `cluster: office
groups: { app: { count: 3, tags: { rack: b4 } } }
services:
  wiki: { command: "test ! -e /tmp/broken && echo $$ >/tmp/wiki.pid && exec sleep 9999", restarts: 0, check: { command: test ! -e /tmp/broken } }
  mail: { command: sleep 9999 }
`;
const FSTAB = "/dev/scans/data /srv/scans auto defaults,nofail,x-systemd.device-timeout=10min 0 2";
const FILL = "mkdir /srv/work && mount -t tmpfs -o size=1m /dev/work /srv/work && fallocate -l 1000k /srv/work/big";

await test(async (browser) => {
  write("cluster.yaml", FILE.replace("tags:", "files: { /etc/notice: text }, tags:"));
  await muster("up");
  await muster("exec", "*", "--", "sh", "-c", "echo edited by hand >>/etc/notice");
  write("cluster.yaml", FILE);
  await muster("up");
  await serve();
  const page = await openPage(browser, (await startServer(["open", "--no-browser"])).url);
  await see(page, "all ready");

  const card = (name) => page.locator("section", { has: page.getByRole("heading", { name, exact: true }) });
  await go(page, "clusters/office/health");
  await see(card("Kept, although no longer in the file").getByRole("row", { name: "file:/etc/notice" }), "app-3");
  write("cluster.yaml", `${FILE}  chat: { command: sleep 9999 }\n`);
  await visit(page, "Plan and drift");
  await see(card("Drift").getByRole("row", { name: "chat" }), "in the file");
  write("cluster.yaml", FILE);
  await muster("exec", "app-2", "--", "sh", "-c", "umask 022; echo by hand >/etc/extra");
  await visit(page, "Unmanaged");
  await see(page.getByRole("row", { name: "/etc/extra" }), "app-2: present");
  await press(page, "Show entry for /etc/extra");
  await see(card("Entry for /etc/extra"), "by hand");
  await inspect(page);
  await go(page, "");

  await muster("exec", "*", "--", "sh", "-c", "touch /tmp/broken; kill $(cat /tmp/wiki.pid) || true");
  await muster("exec", "app-1", "--", "sh", "-c", `echo ${FSTAB} >>/etc/fstab`);
  await see(page, "service/wiki failed");
  assert.equal(await page.getByText("all ready").count(), 0);
  await inspect(page);
  await go(page, "clusters/office/services");
  await see(page, "It runs nowhere");
  await see(page, "leader");
  await inspect(page, "services");
  await visit(page.getByRole("row", { name: "mail" }), "app-");
  await see(page, "mail (running)");
  await see(page, "rack=b4");

  await go(page, "clusters/office/volumes");
  await see(page, "It is not mounted at /srv/scans");
  await inspect(page);
  await visit(page, "Health");
  await see(page, "certificate/ca");
  await muster("exec", "app-2", "--", "sh", "-c", FILL);
  await see(page.getByRole("row", { name: "disk/srv/work@app-2" }), "full");
  await inspect(page);
  await visit(page, "Events");
  await see(page, "service/wiki: failed");
  await visit(page, "Services");
  await press(page, "Stop wiki");
  await press(page.getByRole("dialog"), "Stop");
  await see(page.getByRole("dialog").getByRole("status"), "done");
  await press(page.getByRole("dialog"), "Close");
  await see(page, "It was stopped on request");
  await press(page, "Begin maintenance mail");
  await press(page.getByRole("dialog"), "Begin maintenance");
  await see(page.getByRole("dialog").getByRole("status"), "done");
  await press(page.getByRole("dialog"), "Close");
  await see(page, "It is not supervised");

  await muster("copy", "--background", "cluster.yaml", `file://${root}/work/copy.yaml`);
  await visit(page, "Transfers");
  await see(page, "1 of 1 file");
  await inspect(page);

  await visit(page, "State");
  await see(page, "No backups are scheduled");
  await inspect(page);

  await muster("ca", "create", "staff");
  await muster("ca", "issue", "staff", "--user", "alice", "--out", "alice");
  await visit(page, "Certificates");
  await visit(page, "staff");
  await see(page, "/O=staff/CN=staff CA");
  await inspect(page);
  await press(page, "Revoke alice");
  await press(page.getByRole("dialog"), "Revoke");
  await see(page.getByRole("dialog").getByRole("status"), "done");
  await press(page.getByRole("dialog"), "Close");
  await see(page.getByRole("row", { name: "alice" }), "revoked");
});
