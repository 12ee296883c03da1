// Steps of the journey that test escaping, pages of other sites, and roles.

import assert from "node:assert/strict";
import {
  ask,
  go,
  inspect,
  listen,
  muster,
  musterWithInput,
  openPage,
  press,
  see,
  start,
  startServer,
  write,
} from "./support.js";

const markup = (field) => `<script>alert(1)</script><img src=x>${field}`;
const tokenOf = (page) => page.evaluate(() => localStorage.getItem("muster-session"));

export async function markupStaysText({ page, dialog }) {
  const cloud_init = {
    write_files: [{ path: `/tmp/${markup("path")}`, content: "" }],
    runcmd: [`echo '${markup("console")}' > /proc/1/fd/1; echo '${markup("log")}'; exit 1`],
  };
  write(
    "<script>.yaml",
    JSON.stringify({
      cluster: "markup",
      groups: { web: { cloud_init }, check: { health: { command: "! cat /broken" } } },
    }),
  );
  await assert.rejects(muster("up", "<script>.yaml"));
  await muster("exec", "markup:check-1", "--", "sh", "-c", `echo '${markup("health")}' > /broken`);
  const worker = start(["worker", "--name", markup("worker"), "--label", `kind=${markup("label")}`]);
  await muster(
    "task",
    "submit",
    "--wait",
    "--name",
    markup("name"),
    "--label",
    `kind=${markup("label")}`,
    "--",
    "echo",
    markup("output"),
  );
  await muster("task", "cancel", "3", "--reason", markup("reason"));
  await muster("task", "schedule", "add", markup("yearly"), "0 0 29 2 *", "--", "echo", markup("schedule"));
  await assert.rejects(muster("task", "submit", "--wait", "--", markup("program")));
  const views = {
    "clusters/markup": ["health"],
    "clusters/markup?layout=table": ["health"],
    clusters: ["health"],
    "clusters/markup/nodes/check-1": ["health"],
    "clusters/markup/nodes/web-1": ["path", "log"],
    "clusters/markup/nodes/web-1/console": ["console"],
    "clusters/markup/events?kind=all": ["path", "log"],
    "clusters/markup/plan": ["health"],
    tasks: ["name", "output", "worker", "reason", "program"],
    "tasks/7": ["name", "output", "worker"],
    "tasks/queues": ["worker", "label"],
    "tasks/schedules": ["yearly", "schedule"],
    "audit?cluster=markup": ["health", "output"],
    [`tasks?name=${encodeURIComponent(markup("address"))}`]: ["address"],
  };
  for (const [view, fields] of Object.entries(views)) {
    await go(page, view);
    for (const field of fields) await see(page, markup(field));
    assert.equal(await page.locator("main script, main img").count(), 0, view);
    // The other steps inspect the remaining views.
    if (/^clusters$|table|console|events|queues|schedules|audit/.test(view)) await inspect(page);
  }
  await muster("operator", "add", "ada-phone", "--role", "read");
  await go(page, "access");
  await page.getByLabel("Person").fill("ada");
  await press(page, "Search");
  await see(page, "ada-phone");
  await see(page, "Other SSH keys");
  await inspect(page);
  await go(page, "clusters/markup/nodes/check-1");
  await press(page, "Run command");
  await page.keyboard.type("cat /broken\n");
  await see(dialog, markup("health"));
  await press(dialog, "Close");
  await worker.stop();
  await muster("down", "markup", "--yes");
}

/** Runs in a page of another site. Returns whether it could open a WebSocket. */
async function tryActions({ origin, token }) {
  const url = `${origin}/api/v1/tasks`;
  const body = '{"command":["true"]}';
  await fetch(url, { method: "POST", body, mode: "no-cors", credentials: "include" }).catch(() => {});
  await fetch(url, { method: "POST", body, headers: { authorization: `Bearer ${token}` } }).catch(() => {});
  const frame = Object.assign(document.createElement("iframe"), { src: origin });
  await new Promise((resolve) => (document.body.appendChild(frame).onload = resolve));
  const socket = new WebSocket(`${origin.replace("http", "ws")}/api/v1/commands`, "muster-command");
  return new Promise((resolve) => (socket.onopen = socket.onerror = ({ type }) => resolve(type === "open")));
}

export async function otherSitesCanDoNothing({ page, controller }) {
  const newest = async () => JSON.parse(await ask(controller, "/api/v1/tasks/last")).id;
  const before = await newest();
  const port = await listen((_, response) => response.setHeader("content-type", "text/html").end("<body>"));
  const other = await page.context().newPage();
  for (const host of ["other-site.test", "127.0.0.1"]) {
    await other.goto(`http://${host}:${port}`);
    assert.equal(
      await other.evaluate(tryActions, { origin: new URL(page.url()).origin, token: await tokenOf(page) }),
      false,
    );
    assert.equal(await other.frameLocator("iframe").locator("#app").count(), 0);
  }
  await other.close();
  assert.equal(await newest(), before);
}

export async function invitedOperators({ browser, controller, gateway }) {
  const origin = `https://${controller.address}`;
  const page = await openPage(browser, `${origin}/#/clusters/studio/nodes/store-1`);
  const status = async (url, token, method) =>
    (await page.request.fetch(url, { method, headers: { authorization: `Bearer ${token}` } })).status();
  async function signIn(token) {
    await page.getByLabel("Token").fill(token);
    await press(page, "Sign in");
  }
  assert.equal(await status(new URL("/api/v1/session", gateway.url).href, gateway.url.split("code=")[1], "POST"), 401);

  const token = await muster("operator", "add", "laptop", "--role", "read");
  await signIn("wrong");
  await see(page, "This token is unknown");
  await inspect(page);
  await signIn(token);
  await see(page, "Nothing is wrong with it");
  assert.equal(await page.getByRole("button", { name: "Reboot" }).count(), 0);
  await go(page, "clusters/studio/nodes/store-1/terminal");
  await press(page, "Open shell");
  await see(page, "lacks the permission");

  await muster("operator", "set", "laptop", "--role", "operate");
  await signIn(token);
  await see(page, "laptop · operate");
  await otherSitesCanDoNothing({ page, controller });
  const session = await tokenOf(page);
  assert.equal(await status(`${origin}/api/v1/session`, session, "POST"), 400);
  await press(page, "Sign out");
  await see(page, "You are signed out");
  assert.equal(await status(`${origin}/api/v1/clusters`, session), 401);
  await page.context().close();

  await musterWithInput(
    token,
    "context",
    "add",
    "office",
    "--server",
    controller.address,
    "--fingerprint",
    controller.fingerprint,
  );
  await muster("context", "use", "local");
  const remote = await openPage(
    browser,
    (await startServer(["open", "studio", "--context", "office", "--no-browser"])).url,
  );
  await see(remote, "laptop · operate");
  await see(remote, "4 of 4 nodes ready");
  const shown = await remote.locator(".command code").innerText();
  assert.equal(shown, "muster --context=office status studio");
  assert.match(await muster(...shown.split(" ").slice(1)), /store-1/);
  await go(remote, "clusters/studio/plan");
  await see(remote, "There is nothing to do");
  await muster("operator", "rm", "laptop");
  await see(remote, "Sign in to Muster");
  await remote.context().close();
}
