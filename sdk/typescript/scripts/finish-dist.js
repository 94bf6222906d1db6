/** Marks the CommonJS build, and gives both builds the same declarations. */

import { writeFileSync } from "node:fs";

writeFileSync("dist/cjs/package.json", '{ "type": "commonjs", "sideEffects": false }\n');
for (const entry of ["index", "browser", "otel", "testing"]) {
  writeFileSync(`dist/${entry}.d.ts`, `export * from "./cjs/${entry}.js";\n`);
}
