// Types into the desktop of a node, searches its journal, and tries both with the role `read`.

import assert from "node:assert/strict";
import { go, inspect, muster, openPage, press, see, serve, startServer, test, write } from "./support.js";

const FILE = `cluster: class
groups:
  desk: { image: debian-12, cloud_init: { packages: [python3, x11-utils, x11vnc, xvfb] } }
`;
const SESSION = `useradd eva
systemd-run --quiet --uid=eva --unit=screen Xvfb :3 -screen 0 640x480x24
until [ -e /tmp/.X11-unix/X3 ]; do sleep 0.1; done
systemd-run --quiet --uid=eva --unit=keys stdbuf -oL xev -display :3 -root -event keyboard`;
const MARKUP = "<img src=x onerror=alert(1)>";

const on = (script) => muster("exec", "desk-1", "--", "sh", "-ec", script);
const until = (condition) => on(`timeout 60 sh -c 'until ${condition}; do sleep 0.2; done'`);

await test(async (browser) => {
  write("cluster.yaml", FILE);
  await muster("up");
  const controller = await serve();
  const page = await openPage(browser, (await startServer(["open", "--no-browser"])).url);
  await see(page, "all ready");
  await go(page, "clusters/class/nodes/desk-1/desktop");
  await inspect(page);
  await on("mkdir -p /run/user/1000; touch /run/user/1000/wayland-0");
  await press(page, "Show desktop");
  await see(page, "its desktop uses Wayland");

  await on(SESSION);
  const ports = await on("ss -Hltn");
  await press(page, "Connect again");
  await page.locator('canvas[width="640"]').click();
  await page.keyboard.press("q");
  await until('journalctl --unit=keys | grep -q "keysym 0x71, q"');
  assert.equal(await on("ps -o user= -C x11vnc"), "eva");
  assert.equal(await on("ss -Hltn"), ports);

  await go(page, "clusters/class/journal");
  await until("! pgrep x11vnc");
  assert.match(await muster("audit"), /desktop desk-1/);
  await on(`printf '${MARKUP} \\033[2J \\342\\200\\256end' | logger --tag '<b>app'`);
  await page.getByLabel("Text").fill("onerror=alert(1)");
  await press(page, "Search");
  await see(page, `${MARKUP} \\u{1b}[2J \\u{202e}end`);
  await see(page, "<b>app");
  await inspect(page);
  await page.getByLabel("Follow").check();
  await press(page, "Search");
  await see(page, "Following the journals");
  await on("logger 'later onerror=alert(1)'");
  await see(page, "later onerror");

  const { token } = JSON.parse(await muster("operator", "add", "viewer", "--role", "read", "--json"));
  const viewer = await openPage(browser, `https://${controller.address}/`);
  await viewer.getByLabel("Token").fill(token);
  await press(viewer, "Sign in");
  await see(viewer, "all ready");
  await go(viewer, "clusters/class/nodes/desk-1/desktop");
  assert.equal(await viewer.getByRole("link", { name: /^(Desktop|Journal)$/ }).count(), 0);
  await press(viewer, "Show desktop");
  await see(viewer, "permission");
  await go(viewer, "clusters/class/journal");
  await press(viewer, "Search");
  await see(viewer, "permission");
  assert.equal(await viewer.getByRole("table").count(), 0);
});
