// Measures the interface, and prints the results as Markdown. Arguments: nodes, how many of them run, tasks.

import { setTimeout as sleep } from "node:timers/promises";
import { muster, openPage, parameters, queueTasks, see, serve, startServer, test, write } from "./support.js";

const [nodes, running, tasks] = parameters.map(Number);
const [RUNS, IDLE_S] = [5, 15];
/** Each view, with an element that shows its data. */
const VIEWS = { clusters: ".bar", "clusters/farm": ".tile, .small-tiles", tasks: "tbody tr" };

async function firstView(page, url, selector) {
  await page.goto("about:blank");
  await page.goto(url, { waitUntil: "commit" });
  await page.waitForFunction((selector) => document.querySelector(selector), selector);
  return page.evaluate(async () => {
    await new Promise((painted) => requestAnimationFrame(() => setTimeout(painted)));
    return {
      ms: performance.now(),
      bytes: performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0),
    };
  });
}

await test(async (browser) => {
  const waiting = {
    gate: { cloud_init: { runcmd: ["false"] } },
    compute: { count: running - 1 },
    later: { count: nodes - running, needs: ["gate"] },
  };
  write(
    "cluster.yaml",
    JSON.stringify({ cluster: "farm", groups: running < nodes ? waiting : { compute: { count: nodes } } }),
  );
  await muster("up").catch((error) => running < nodes || Promise.reject(error));
  const controller = await serve();
  await queueTasks(controller, tasks);
  const { url } = await startServer(["open", "--no-browser"]);
  const page = await openPage(browser, url);
  await see(page, `of ${nodes.toLocaleString("en")} nodes ready`);
  const devTools = await page.context().newCDPSession(page);
  const system = await browser.newBrowserCDPSession();
  const cpuSeconds = async () =>
    new Map((await system.send("SystemInfo.getProcessInfo")).processInfo.map(({ id, cpuTime }) => [id, cpuTime]));

  console.log(
    `${nodes} nodes, of which ${running} are running sandbox nodes and the others wait; ${tasks} waiting tasks.\n`,
  );
  console.log("| view | first view | transferred | processor use when idle |\n|---|--:|--:|--:|");
  for (const [view, selector] of Object.entries(VIEWS)) {
    const runs = [];
    while (runs.length < RUNS) {
      await devTools.send("Network.clearBrowserCache");
      runs.push(await firstView(page, new URL(`#/${view}`, url).href, selector));
    }
    const { ms, bytes } = runs.sort((a, b) => a.ms - b.ms)[RUNS >> 1];
    const before = await cpuSeconds();
    await sleep(IDLE_S * 1000);
    const used = [...(await cpuSeconds())].reduce((sum, [id, seconds]) => sum + seconds - (before.get(id) ?? 0), 0);
    console.log(
      `| \`${view}\` | ${ms.toFixed(0)} ms | ${(bytes / 1000).toFixed(0)} kB | ${((100 * used) / IDLE_S).toFixed(1)} % |`,
    );
  }
  console.log(
    `\nMethod: headless Chromium through \`muster open\`. The first view is the median of ${RUNS} loads with an empty cache, until ` +
      `the data is drawn. Processor use is that of all processes of the browser during ${IDLE_S} s, in percent of one processor.` +
      "\n\nAims: 1 s, 150 kB, 10 %.",
  );
});
