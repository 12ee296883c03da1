// Shows 500 nodes that keep changing, and checks that the page does not grow. Argument: minutes; 0 for a few quick rounds.
// A proxy multiplies the nodes and events of a real cluster.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import {
  ask,
  go,
  listen,
  muster,
  openPage,
  parameters,
  press,
  queueTasks,
  screenshot,
  see,
  serve,
  startServer,
  test,
  write,
} from "./support.js";

const SPEED = 24;
/** Normal intervals. */
const [UPDATE_MS, EVENT_MS] = [5000, 1000];
const GROUPS = { compute: 440, gpu: 56, store: 4 };
/** The views of one round, with a text of each. */
const VIEWS = {
  "clusters/farm/events": "Show more",
  "clusters/farm/charts": "Gossip",
  tasks: "Older",
  "clusters/farm": "Arrow keys",
};
const minutes = Number(parameters[0]);

function multiply(overview, round) {
  const [real] = overview.status.nodes;
  const nodes = Object.entries(GROUPS).flatMap(([group, count]) =>
    Array.from({ length: count }, (_, index) => ({ ...real, group, name: `${group}-${index + 1}` })),
  );
  for (const index of [136, 137, 138, 160]) {
    Object.assign(nodes[index], { phase: "failed", reason: "its agent does not answer", agent: undefined });
  }
  Object.assign(nodes[(round + 300) % 440], { phase: "configuring" });
  const load = nodes.map(({ name }, index) => [
    name,
    { ...overview.load[real.name], cpus: 8, cpus_busy: (index ** 2 + ((round + index) >> 3)) % 9 },
  ]);
  return { at: new Date(), status: { ...overview.status, nodes }, load: Object.fromEntries(load) };
}

async function startProxy(controller, port) {
  const events = (await ask(controller, "/api/v1/clusters/farm/events")).trim().split("\n");
  let round = 0;
  return listen(async (incoming, response) => {
    const { url: path, method, headers } = incoming;
    if (path.includes("/overview")) {
      await sleep(UPDATE_MS / SPEED);
      const real = await ask(controller, "/api/v1/clusters/farm/overview").catch(() => {});
      response.end(real && JSON.stringify(multiply(JSON.parse(real), round++)));
    } else if (path.includes("/events")) {
      for (let index = 0; !response.destroyed; index++) {
        response.write(`${events[index % events.length]}\n`);
        if (index > 5000) await sleep(EVENT_MS / SPEED);
      }
    } else {
      const passed = request({ host: "127.0.0.1", port, path, method, headers }, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode, answer.headers)),
      );
      incoming.pipe(passed).on("error", () => response.destroy());
    }
  });
}

/** Shows the views in turn, for a third of the whole time. */
async function watchMemory({ page, devTools, controller }, part, views) {
  const rounds = minutes ? 9 : 3;
  const samples = { "heap-kib": [], elements: [], listeners: [], "controller-kib": [] };
  for (let round = 0; round < rounds; round++) {
    await ask(controller, "/api/v1/tasks", JSON.stringify(Array(60).fill({ command: ["true"] })));
    for (const view of views) {
      await go(page, view);
      await page.waitForFunction((text) => document.body.textContent.includes(text), VIEWS[view]);
      await sleep((minutes * 60_000) / 3 / rounds / views.length);
    }
    const metric = await afterCollecting(devTools);
    samples["heap-kib"].push(metric("JSHeapUsedSize") >> 10);
    samples.elements.push(metric("Nodes"));
    samples.listeners.push(metric("JSEventListeners"));
    samples["controller-kib"].push(readFileSync(`/proc/${controller.pid}/status`, "utf8").match(/RssAnon:\s*(\d+)/)[1]);
  }
  for (const [name, values] of Object.entries(samples)) console.log(`figure: ${part}-${name} ${values.join(", ")}`);
  // The first third warms up.
  const lowest = (name, third) => Math.min(...samples[name].slice((third * rounds) / 3, ((third + 1) * rounds) / 3));
  for (const name of ["elements", "listeners", ...(minutes ? ["heap-kib"] : [])]) {
    assert(lowest(name, 2) <= 1.1 * lowest(name, 1), `${part}: ${name} grew`);
  }
}

/** Measures twice: the lower value leaves out what an update has just allocated. */
async function afterCollecting(devTools) {
  const metrics = [];
  for (let time = 0; time < 2; time++) {
    await devTools.send("HeapProfiler.collectGarbage");
    metrics.push(...(await devTools.send("Performance.getMetrics")).metrics);
  }
  return (wanted) => Math.min(...metrics.filter(({ name }) => name === wanted).map(({ value }) => value));
}

await test(async (browser) => {
  write("cluster.yaml", "cluster: farm\ngroups:\n  compute: { worker: true }\n");
  await muster("up");
  const controller = await serve();
  if (minutes) await queueTasks(controller, 1_000_000);
  const url = new URL((await startServer(["open", "farm", "--no-browser"])).url);
  url.port = await startProxy(controller, url.port);
  const page = await openPage(browser, url.href);
  await see(page, "of 500 nodes ready");
  await see(page, "compute-[137-139,161]");
  await screenshot(page, "large");
  await page.evaluate(() => document.querySelector(".small-tiles a").focus());
  await page.keyboard.press("ArrowRight");
  assert.match(await page.evaluate(() => document.activeElement.ariaLabel), /^compute-2, /);
  await press(page, "Memory");
  await page.waitForFunction(() => document.querySelector(".small-tiles a").ariaLabel.includes("MiB"));
  await go(page, "clusters/farm?layout=table&order=cpu");
  await page.waitForFunction(() => document.querySelector("tbody tr")?.textContent.includes("100%"));

  const devTools = await page.context().newCDPSession(page);
  await devTools.send("Performance.enable");
  const context = { page, devTools, controller };
  await watchMemory(context, "all-views", Object.keys(VIEWS));
  if (!minutes) return;
  await watchMemory(context, "nodes", ["clusters/farm"]);
  await watchMemory(context, "events", ["clusters/farm/events"]);
});
