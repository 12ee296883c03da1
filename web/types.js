// Generates TypeScript types from the description of the API, and from the schema of what commands print.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import generate, { astToString } from "openapi-typescript";

const api = JSON.parse(readFileSync("../openapi/controller.json", "utf8"));
const output = readFileSync("../docs/reference/output.schema.json", "utf8");
const schemas = JSON.parse(output.replaceAll("#/$defs/", "#/components/schemas/")).$defs;
const documents = { api, output: { openapi: api.openapi, info: api.info, components: { schemas } } };

mkdirSync("src/generated", { recursive: true });
for (const [name, document] of Object.entries(documents)) {
  writeFileSync(`src/generated/${name}.d.ts`, astToString(await generate(document, { defaultNonNullable: false })));
}
