// Operates a cluster of sandbox nodes in the browser, from building it to signing out, and takes the guide's screenshots.

import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { invitedOperators, markupStaysText, otherSitesCanDoNothing } from "./guards.js";
import {
  ask,
  go,
  inspect,
  muster,
  openPage,
  press,
  root,
  see,
  serve,
  startServer,
  test,
  visit,
  write,
} from "./support.js";

const FILE = `cluster: studio
groups:
  store:
    cloud_init:
      write_files: [{ path: /etc/motd, content: Frames are in /srv/frames }]
  render:
    count: 4
    needs: [store]
    worker: true
    cloud_init:
      runcmd: [mkdir -pv /srv/scratch]
    health: { command: ls /srv/scratch }
`;
const HOUR_MS = 3_600_000;

async function finish(dialog) {
  await see(dialog.getByRole("status"), "done");
  await press(dialog, "Close");
}

async function buildCluster({ page, dialog }) {
  await see(page, "There are no clusters yet");
  await visit(page, "New cluster");
  await page.getByRole("textbox").fill(FILE.replace("count", "cuont"));
  await press(page, "Show plan");
  await see(page.getByRole("alert"), /cluster.yaml:7/);
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, "Load file")]);
  const buffer = Buffer.from(`\ufeff${FILE.replaceAll("\n", "\r\n")}`, "utf16le");
  await chooser.setFiles({ name: "studio.yml", mimeType: "text/yaml", buffer });
  await page.getByRole("alert").waitFor({ state: "detached" });
  await press(page, "Show plan");
  await see(page, "5 to create");
  await press(page, "Approve plan");
  await press(dialog, "Apply");
  await finish(dialog);
  await see(page, "5 of 5 nodes ready");
}

async function runCommandByKeyboard({ page, dialog }) {
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await dialog.waitFor();
  await page.keyboard.type("echo $(hostname) says $((6*7))\n");
  await see(dialog, "render-4 says 42");
  await press(dialog, "Copy");
  await see(dialog, "Copied");
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  assert.equal(copied, "muster exec --no-stdin -c studio '*' -- sh -c 'echo $(hostname) says $((6*7))'");
  await finish(dialog);
}

async function useTerminal({ page }) {
  await visit(page, "store-1");
  await visit(page, "Terminal");
  await press(page, "Open shell");
  await see(page.locator(".xterm-rows"), /[#$]/);
  await page.keyboard.type("printf '\\033[38;2;90;200;250m%s\\n' $(hostname | tr a-z A-Z)\n");
  const coloured = page.locator(".xterm-rows").getByText(/STORE-1/);
  await coloured.and(page.locator('[style*="90, 200, 250"]')).waitFor();
  await page.keyboard.type("exit 3\n");
  await see(page, "The shell ended with exit code 3");
}

async function runTasks({ page, dialog }) {
  await muster("task", "submit", "--wait", "--name=backup", "--", "tar", "-cf", "/tmp/backup.tar", "/etc/hosts");
  await muster(
    "exec",
    "@render",
    "--",
    "sh",
    "-c",
    "cd /srv; for n in $(seq 12); do echo frame $n > scene-$n; done; rm scene-[47]",
  );
  await visit(page, "Tasks");
  await press(page, "Submit task");
  await dialog.getByLabel("Command", { exact: true }).fill("cat /srv/scene-{{.}}");
  await dialog.getByLabel("Name").fill("render trailer");
  await dialog.getByLabel("Array").fill("1-12");
  await press(dialog, "Submit");
  await see(page, "10 of 12 items succeeded, 2 failed");
  await press(page, "Failed");
  await page.getByRole("link", { name: "Item 12" }).waitFor({ state: "detached" });
  await visit(page, "Item 7");
  await see(page.getByRole("log"), /^cat: .*scene-7/);
  await inspect(page);
  await muster("task", "submit", "--name=denoise", "--gpus=1", "--", "denoise", "/srv/frames");

  // The next morning.
  await page.clock.setSystemTime(Date.now() + 7 * HOUR_MS);
  await visit(page, "Tasks");
  await press(page, "Yesterday");
  await see(page, "No tasks match");
  await press(page, "Last night");
  await see(page.getByRole("row", { name: "denoise" }), /GPU/i);
  await inspect(page, "tasks");
  const listing = (await page.locator(".command code").innerText()).split(" ").slice(1);
  assert.match(await muster(...listing), /backup/);
  assert.doesNotMatch(await muster("task", "ls", "--until=1h"), /backup/);
  await muster("exec", "@render", "--", "touch", "/srv/scene-4", "/srv/scene-7");
  await press(page, "Rerun task 2");
  await see(dialog, "muster task rerun 2");
  await see(dialog, "Item 7 failed");
  await inspect(page, "rerun");
  await press(dialog, "Rerun");
  await see(page, "12 of 12 items succeeded");
  await page.clock.setSystemTime(Date.now());
  await press(page, "Rerun task 1");
  await press(dialog, "Rerun");
  await see(page, "Task #4 backup");
  assert.equal(JSON.parse(await muster("task", "rerun", "--copy", "1", "--json")).ids, "5");

  await muster("task", "submit", "--", "sh", "-c", "echo begun; sleep 600");
  await go(page, "tasks/6");
  await see(page.getByRole("log"), "begun");
  await press(page, "Cancel task 6");
  await press(dialog, "Cancel task");
  await see(page.getByRole("status"), "cancelled");
}

async function seeFailureAndRecovery({ page }) {
  await go(page, "clusters/studio");
  await see(page, "all ready");
  await muster("exec", "render-3", "--", "rmdir", "/srv/scratch");
  await see(page, "render-3 failed");
  await inspect(page, "cluster");
  await visit(page, "Cause and remedy");
  await see(page.locator("strong"), "/srv/scratch");
  await see(page, "4 of 4 peers");
  await page.locator("summary", { hasText: "runcmd[0]" }).click();
  await see(page.getByRole("log"), "created directory");
  await inspect(page, "node");
  await muster("exec", "render-3", "--", "mkdir", "/srv/scratch");
  await see(page, "Nothing is wrong with it");

  await go(page, "clusters/studio/events?kind=problems");
  // The connection breaks with the node.
  await muster("exec", "render-2", "--", "kill", "1").catch(() => {});
  await see(page, "decided to heal");
  await go(page, "clusters/studio/events?find=finished");
  await page.getByText("finished in").nth(1).waitFor();
  await see(page, "all ready");
}

async function changeSeveralNodes({ page, dialog }) {
  await go(page, "clusters/studio");
  await page.getByRole("searchbox").fill("render");
  await press(page, "Change nodes");
  await see(dialog, "muster node drain 'render-[1-4]' -c studio");
  await dialog.getByRole("textbox").fill("render-[1,3]");
  await inspect(page);
  await press(dialog, "Drain");
  await finish(dialog);
  await see(page, "2 nodes drained");
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "Change nodes");
  await page.getByRole("searchbox").fill("drained");
  await press(page, "Change nodes");
  await dialog.getByLabel("Action for each node").selectOption("Resume");
  await see(dialog, "muster node resume 'render-[1,3]' -c studio");
  await press(dialog, "Resume");
  await finish(dialog);
  await see(page, "all ready");
}

async function seeStuckCluster({ page, dialog, controller }) {
  const db = { cloud_init: { runcmd: ["printf '10%%\\r50%%\\rno space left\\r\\n'; exit 1"] } };
  write(
    "stuck.yaml",
    JSON.stringify({ cluster: "stuck", expires: "1h", groups: { db, app: { count: 30, needs: ["db"] } } }),
  );
  await assert.rejects(muster("up", "stuck.yaml"));
  await go(page, "clusters/stuck");
  await see(page, /30 nodes: .*db-1/);
  await press(page, "Extend");
  await press(dialog, "Extend");
  await finish(dialog);
  assert(Date.parse(JSON.parse(await ask(controller, "/api/v1/clusters/stuck")).ends_at) > Date.now() + 4 * HOUR_MS);
  await visit(page, "Cause and remedy");
  assert.equal(await page.getByRole("log").textContent(), "no space left");
  await go(page, "clusters/stuck/events");
  await see(page, "app-[1-30]");
  await muster("down", "stuck", "--yes");
  await see(page, "There is no cluster");
  assert.equal(await page.getByRole("main").getByRole("button").count(), 0);
}

async function approvePlans({ page, dialog }) {
  await muster("exec", "store-1", "--", "rm", "/etc/motd");
  await go(page, "clusters/studio");
  await visit(page, "Plan and drift");
  await see(page, "1 to configure");
  await press(page, "Approve plan");
  await see(dialog, "muster up -c studio --saved");
  await press(dialog, "Apply");
  await finish(dialog);
  // On a busy machine, peers may suspect each other at the moment when the page asks for the drift.
  for (let tries = 0; tries < 30; tries++) {
    await see(page, /No drift on 5 nodes|Peers say/);
    if ((await page.getByText("Peers say").count()) === 0) break;
    await page.waitForTimeout(2000);
    await press(page, "Check again");
  }
  await see(page, "No drift on 5 nodes");

  write("studio.yaml", FILE);
  await muster("up", "studio.yaml");
  write("studio.yaml", FILE.replace("count: 4", "count: 3"));
  await page.reload();
  await see(page, "1 to remove");
  await muster("exec", "store-1", "--", "rm", "/etc/motd");
  await press(page, "Approve plan");
  await press(dialog, "Apply");
  await see(dialog, "the plan has changed since it was reviewed");
  await press(dialog, "Close");
  await see(page, "1 to configure");
  await see(page, "+Frames are in /srv/frames");
  await page.getByLabel("Theme").selectOption("dark");
  await inspect(page, "plan");
  await press(page, "Approve plan");
  await press(dialog, "Apply");
  await see(dialog, "Replace or remove the nodes above?");
  await press(dialog, "Yes");
  await finish(dialog);
  await see(page, "4 of 4 nodes ready");

  await visit(page, "History");
  const current = page.getByRole("row", { name: "current" });
  await see(current, "succeeded");
  await inspect(page);
  await press(current, "Changes");
  await see(page, /\+.*count: 3/);
  await press(page, "All versions");
  await page.getByRole("button", { name: "Roll back to" }).first().click();
  await press(page, /Approve plan|Apply/);
  await press(dialog, "Apply");
  await finish(dialog);
  await see(current, "rollback to");
  await see(page, "4 of 4 nodes ready");
}

async function readCharts({ page, controller }) {
  await go(page, "clusters/studio/charts");
  await see(page, /In use [\d.]+ MiB/);
  await see(page, /Alive [1-5]/);
  await press(page, "6 weeks");
  await see(page, "One point every 1 h");
  await see(page, /Processors in use \d/);
  await inspect(page);
  await go(page, "tasks/charts");
  await see(page, /Waiting \d/);
  assert.match(
    await ask(controller, "/metrics"),
    /muster_node_memory_used_bytes\{cluster="studio",node="store-1"\} [1-9]/,
  );
}

async function leaveHangingCommand({ page, dialog, controller }) {
  await go(page, "clusters/studio");
  await press(page, "Run command");
  await page.keyboard.type("uptime");
  process.kill(controller.pid, "SIGSTOP");
  try {
    await press(dialog, "Run");
    await press(dialog, "Interrupt");
    await see(dialog, "no longer waits for the operation");
    await press(dialog, "Close");
  } finally {
    process.kill(controller.pid, "SIGCONT");
  }
}

async function findOperationAfterReload({ page, dialog }) {
  await press(page, "Run command");
  await page.keyboard.type("echo begun; sleep 600\n");
  await see(dialog.getByRole("log"), "store-1 begun");
  await page.reload();
  await visit(page, "Operations");
  await visit(page.getByRole("row", { name: "running" }), "exec");
  await see(page.getByRole("log"), "store-1 begun");
  await press(page, "Interrupt");
  await see(page.getByRole("status"), "cancelled");
  await inspect(page);
  await go(page, "operations");
  await see(page, "the operation was cancelled");
  await inspect(page);
}

async function outlastRestart({ page, controller }) {
  const history = async () => JSON.parse(await ask(controller, "/api/v1/clusters/studio/history")).times[0];
  const first = await history();
  await go(page, "clusters/studio");
  await see(page, "all ready");
  await controller.stop();
  await see(page, "last known state");
  await inspect(page);
  // Two parts of this view fail, and neither knows whether there are queues.
  await go(page, "tasks/queues");
  await see(page, "Listing workers");
  await see(page, "last known state");
  assert.equal(await page.getByRole("alert").count(), 1);
  assert.equal(await page.locator(".empty").count(), 0);
  await serve();
  await page.getByRole("alert").waitFor({ state: "detached" });
  assert.equal(await history(), first);
}

async function removeAndSignOut({ page, dialog, gateway }) {
  await go(page, "clusters/studio");
  await press(page, "Remove cluster");
  // With slow timers, the second question arrives in the same pause between drawings as the first, which has the same text.
  await page.evaluate(() => {
    const usual = setTimeout;
    window.setTimeout = (work, ms) => usual(work, ms && Math.max(ms, 2000));
  });
  await press(dialog, "Continue");
  await see(dialog.getByRole("alert"), "Remove cluster studio with its 4 nodes and all their data?");
  await page.keyboard.press("Enter");
  await see(dialog, "Nothing was changed");
  await press(dialog, "Continue");
  await press(dialog, "Yes");
  await finish(dialog);
  await see(page, "There are no clusters yet");
  assert(!existsSync(`${root}/state/muster/clusters/studio`));
  await press(page, "Sign out");
  await see(page, "You are signed out");
  assert.equal(await gateway.exit, 0);
}

await test(async (browser) => {
  const controller = await serve();
  write("browser", '#!/bin/sh\nprintf %s "$1" > opened\n');
  const gateway = await startServer(["open"], { BROWSER: "./browser" });
  // A time zone in which it is between two and three at night.
  const behind = ((new Date().getUTCHours() + 10) % 24) - 12;
  const timezoneId = `Etc/GMT${behind < 0 ? "" : "+"}${behind}`;
  const page = await openPage(browser, gateway.url, { timezoneId, permissions: ["clipboard-read", "clipboard-write"] });
  const steps = [
    buildCluster,
    runCommandByKeyboard,
    useTerminal,
    runTasks,
    seeFailureAndRecovery,
    changeSeveralNodes,
    seeStuckCluster,
    approvePlans,
    markupStaysText,
    otherSitesCanDoNothing,
    invitedOperators,
    readCharts,
    leaveHangingCommand,
    findOperationAfterReload,
    outlastRestart,
    removeAndSignOut,
  ];
  for (const step of steps) {
    console.log(`${process.uptime().toFixed(1)} s: ${step.name}`);
    await step({ browser, page, dialog: page.getByRole("dialog"), controller, gateway });
  }
  assert.equal(readFileSync(`${root}/work/opened`, "utf8"), gateway.url);
});
