// Builds the interface into dist/. With --check, writes nothing, and fails if dist/ differs from the result.

import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";

const COMPRESSED_BYTES_MAX = 220_000;

// xterm.js writes inline styles, which the content security policy forbids. These replacements use the CSS object model.
const WITHOUT_INLINE_STYLES = [
  ['createElement("style")', 'createElement("adopted-style")'],
  ['.setAttribute("style",', ".style.cssText=("],
];

function loadXterm({ path }) {
  let contents = readFileSync(path, "utf8");
  for (const [from, to] of WITHOUT_INLINE_STYLES) {
    assert(contents.includes(from), `this version of xterm.js has no ${from}`);
    contents = contents.replaceAll(from, to);
  }
  return { contents };
}

/** noVNC names its licence in one file, and has the text in another. */
const license = (folder) =>
  ["LICENSE", "LICENSE.txt", "docs/LICENSE.MPL-2.0", "vendor/pako/LICENSE"]
    .filter((name) => existsSync(`${folder}/${name}`))
    .map((name) => readFileSync(`${folder}/${name}`, "utf8"))
    .join("\n");

const { outputFiles } = await build({
  entryPoints: ["src/index.html", "src/icon.svg", "src/main.tsx"],
  loader: { ".html": "copy", ".svg": "copy" },
  outdir: "dist",
  bundle: true,
  splitting: true,
  minify: true,
  format: "esm",
  target: ["chrome123", "firefox120", "safari17.5"],
  legalComments: "none",
  write: false,
  plugins: [{ name: "xterm", setup: (build) => build.onLoad({ filter: /lib\/xterm\.js$/ }, loadXterm) }],
});
const files = new Map(outputFiles.map((file) => [basename(file.path), file.text]));
const libraries = Object.keys(JSON.parse(readFileSync("package.json", "utf8")).dependencies);
files.set("licenses.txt", libraries.map((name) => `${name}\n\n${license(`node_modules/${name}`)}`).join("\n"));

const compressed = [...files.values()].reduce((sum, text) => sum + gzipSync(text).length, 0);
assert(compressed <= COMPRESSED_BYTES_MAX, `${compressed} bytes compressed; the limit is ${COMPRESSED_BYTES_MAX}`);

if (process.argv.includes("--check")) {
  const committed = new Map(readdirSync("dist").map((name) => [name, readFileSync(`dist/${name}`, "utf8")]));
  const stale = [...new Set([...files.keys(), ...committed.keys()])].filter(
    (name) => files.get(name) !== committed.get(name),
  );
  assert(stale.length === 0, `not up to date in web/dist: ${stale.join(", ")}; run \`cargo xtask generate\``);
} else {
  rmSync("dist", { recursive: true, force: true });
  mkdirSync("dist");
  files.forEach((text, name) => writeFileSync(`dist/${name}`, text));
}
