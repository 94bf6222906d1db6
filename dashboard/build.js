/**
 * Builds the dashboard and the API reference into ../crates/protocols/dashboard, or into the
 * directory after `--into`. With `--tests DIR`, it builds the tests instead.
 */
import { copyFileSync, mkdirSync, readdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { parseArgs } from "node:util";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";

/** The size limit of all files together, after compression. */
const KIB_MAX = 150;

const here = import.meta.dirname;
const { values } = parseArgs({ options: { into: { type: "string" }, tests: { type: "string" } } });

if (values.tests) {
  const isProgram = (name) => name.endsWith(".test.ts") || name === "picture.ts";
  const tests = readdirSync(join(here, "test")).filter(isProgram);
  await build({
    entryPoints: tests.map((name) => join(here, "test", name)),
    outdir: values.tests,
    outExtension: { ".js": ".mjs" },
    bundle: true,
    packages: "external",
    platform: "node",
    format: "esm",
    logLevel: "warning",
  });
} else {
  const into = values.into ?? join(here, "../crates/protocols/dashboard");
  mkdirSync(into, { recursive: true });
  await build({
    entryPoints: { app: join(here, "src/app.tsx"), docs: join(here, "src/docs/main.tsx") },
    outdir: into,
    bundle: true,
    minify: true,
    format: "esm",
    target: "es2022",
    jsx: "automatic",
    jsxImportSource: "preact",
    legalComments: "inline",
    logLevel: "warning",
  });
  for (const name of ["index.html", "icon.svg", "docs/docs.html"]) {
    copyFileSync(join(here, "src", name), join(into, basename(name)));
  }
  const sizes = readdirSync(into).map((name) => gzipSync(readFileSync(join(into, name))).length);
  const kib = Math.ceil(sizes.reduce((sum, size) => sum + size, 0) / 1024);
  console.log(`${kib} KiB compressed`);
  if (kib > KIB_MAX) throw new Error(`the files exceed the limit of ${KIB_MAX} KiB`);
}
