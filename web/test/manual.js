// Searches the site of the manual, whose folder is the argument.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname } from "node:path";
import { parameters, test } from "./support.js";

const TYPES = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css" };
const FIRST_RESULTS = {
  LDAP: "/guides/slurm-production/",
  NTP: "/guides/baseline/",
  GPU: "/guides/slurm-production/",
  rollback: "/guides/changes/",
};

const server = createServer(async (request, response) => {
  const path = new URL(request.url, "http://site").pathname.replace(/\/$/, "/index.html");
  const content = await readFile(parameters[0] + path).catch(() => undefined);
  response.writeHead(content ? 200 : 404, { "content-type": TYPES[extname(path)] ?? "text/plain" }).end(content);
});
await once(server.unref().listen(0, "127.0.0.1"), "listening");

await test(async (browser) => {
  const page = await browser.newPage();
  page.setDefaultTimeout(180_000);
  await page.goto(`http://127.0.0.1:${server.address().port}/`);
  const field = page.getByRole("textbox", { name: "Search" });
  for (const [word, path] of Object.entries(FIRST_RESULTS)) {
    await field.fill(word);
    await field.press("End");
    const first = page.locator(`.md-search-result__link[href*="h=${word}" i]`).first();
    assert.equal(new URL(await first.getAttribute("href")).pathname, path, word);
  }
});
