// Starts a controller and Chromium. Scripts are called with the program, an empty folder, and their own arguments.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import axe from "axe-core";
import { chromium } from "playwright-core";

export const [, , program, root, ...parameters] = process.argv;

const folders = { HOME: "home", XDG_STATE_HOME: "state", XDG_RUNTIME_DIR: "run", XDG_CACHE_HOME: "cache", PWD: "work" };
const env = { PATH: process.env.PATH, DOCKER_HOST: `unix://${root}/no-engine.sock` };
for (const [name, folder] of Object.entries(folders)) mkdirSync((env[name] = `${root}/${folder}`), { recursive: true });
for (const name of ["MUSTER_IMAGES", "XDG_CACHE_HOME"]) if (process.env.MUSTER_IMAGES) env[name] = process.env[name];
const options = { env, cwd: env.PWD, maxBuffer: 64 << 20 };
const cleanUps = [];

export const write = (name, content) => writeFileSync(`${env.PWD}/${name}`, content, { mode: 0o700 });

export async function musterWithInput(input, ...words) {
  const running = promisify(execFile)(program, words, options);
  running.child.stdin.end(input);
  return (await running).stdout.trim();
}

export const muster = (...words) => musterWithInput(undefined, ...words);

export function start(words, variables) {
  const child = spawn(program, words, {
    ...options,
    env: { ...env, ...variables },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const exit = once(child, "exit").then(([code]) => code);
  const stop = () => (child.kill(), exit);
  cleanUps.push(stop);
  return { pid: child.pid, exit, stop, firstLine: once(createInterface(child.stdout), "line") };
}

/** Starts a command that prints its addresses. */
export async function startServer(words, variables) {
  const server = start([...words, "--jsonl"], variables);
  const line = await Promise.race([server.firstLine, server.exit]);
  assert(Array.isArray(line), `${words} ended with ${line}`);
  return { ...server, ...JSON.parse(line[0]) };
}

export const serve = () => startServer(["serve", "--listen", "127.0.0.1:0"]);

/** Sends a request to the controller's socket. */
export async function ask({ socket }, path, body) {
  const [response] = await once(
    request({ socketPath: socket, path, method: body ? "POST" : "GET" }).end(body),
    "response",
  );
  const answer = await text(response);
  assert(response.statusCode < 300, answer);
  return answer;
}

/** Submits single tasks that keep waiting, because they need a GPU. */
export async function queueTasks(controller, count) {
  const size = 10_000;
  for (let done = 0; done < count; done += size) {
    const batch = Array.from({ length: Math.min(size, count - done) }, (_, index) => ({
      command: ["echo", `${done + index}`],
      needs: { gpus: 1 },
    }));
    await ask(controller, "/api/v1/tasks", JSON.stringify(batch));
  }
}

/** Returns the port of a new web server. */
export async function listen(answer) {
  const server = createServer(answer).listen(0, "127.0.0.1");
  await once(server, "listening");
  cleanUps.push(() => server.close().closeAllConnections());
  return server.address().port;
}

/** What no page may cause: errors, breaches of the content security policy, alerts, requests to other hosts. */
const complaints = [];

export async function openPage(browser, url, settings) {
  const context = await browser.newContext({
    viewport: { width: 1280, height: 800 },
    ignoreHTTPSErrors: true,
    ...settings,
  });
  context.setDefaultTimeout(Number(process.env.MUSTER_TEST_WAIT_MS ?? 90_000));
  const page = await context.newPage();
  page.on("pageerror", (error) => complaints.push(error.stack));
  page.on("dialog", (dialog) => (complaints.push(`dialog: ${dialog.message()}`), dialog.dismiss()));
  page.on("console", (message) => /Content.Security|Trusted/.test(message.text()) && complaints.push(message.text()));
  page.on(
    "request",
    (request) => new URL(request.url()).origin === new URL(url).origin || complaints.push(request.url()),
  );
  await page.goto(url);
  return page;
}

export const go = (page, view) => page.evaluate((view) => location.assign(`#/${view}`), view);
export const see = (within, text) => within.getByText(text).filter({ visible: true }).first().waitFor();
export const press = (within, name) => within.getByRole("button", { name, exact: true }).click();
export const visit = (within, name) => within.getByRole("link", { name }).first().click();

/** Writes to the folder in MUSTER_SCREENSHOTS, or else to the test's own. */
export async function screenshot(page, name) {
  await page.mouse.move(0, 0);
  await page.screenshot({
    path: `${process.env.MUSTER_SCREENSHOTS ?? root}/${name}.png`,
    fullPage: true,
    caret: "initial",
  });
}

/** Checks the view with all default rules of axe-core (WCAG AA and its best practices) and at the width of a phone, and takes its screenshot. */
export async function inspect(page, name) {
  await page.waitForFunction(() => !document.querySelector(".waiting"));
  if (name) await screenshot(page, name);
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run({ preload: false }));
  assert.deepEqual(
    violations.flatMap(({ nodes }) => nodes.map((node) => `${node.html}: ${node.failureSummary}`)),
    [],
  );
  const size = page.viewportSize();
  await page.setViewportSize({ width: 360, height: 740 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  await page.setViewportSize(size);
}

/** Runs a test, and then ends everything that it has started. */
export async function test(work) {
  const executablePath = env.PATH.split(":")
    .map((folder) => `${folder}/chromium`)
    .find(existsSync);
  assert(executablePath, "chromium is missing: run `cargo xtask setup`");
  const names = "--host-resolver-rules=MAP other-site.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1";
  const browser = await chromium.launch({
    executablePath,
    args: [names, "--no-proxy-server", "--disable-gpu", "--disable-lcd-text"],
  });
  try {
    await work(browser);
    assert.deepEqual(complaints, []);
  } catch (error) {
    for (const page of browser.contexts().flatMap((context) => context.pages())) {
      console.error("%s", `--- ${page.url()}\n${await page.locator("body").innerText()}`, complaints);
    }
    throw error;
  } finally {
    await browser.close();
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
    for (const { name } of JSON.parse(await muster("ls", "--json")).clusters) await muster("down", name, "--yes");
  }
}
