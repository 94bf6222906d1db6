/** How the test broker finds its binary. */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";

test("the test broker tries its option, COURANT_BIN, the npm package and the PATH", (t) => {
  const root = mkdtempSync(join(tmpdir(), "courant-"));
  t.after(() => rmSync(root, { recursive: true }));
  const write = (name: string, text: string): string => {
    const path = join(root, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text, { mode: 0o755 });
    return path;
  };
  const program = (directory: string): string =>
    write(`${directory}/courant`, `#!/bin/sh\necho 'ran ${directory}' >&2\n`);
  const source = `import { startBroker } from "${new URL("../src/testing.js", import.meta.url)}";
    await startBroker({ binary: process.env.OPTION });`;
  const [inside, outside] = [write("app/test/main.mjs", source), write("main.mjs", source)];
  const run = (script: string, cwd: string, variables: Record<string, string> = {}): string => {
    const env = { PATH: `${root}/path`, ...variables };
    return spawnSync(process.execPath, [script], { cwd, env, encoding: "utf8" }).stderr;
  };

  program("path");
  assert.match(run(inside, root), /ran path/);
  program("app/node_modules/courant-server/bin");
  assert.match(run(inside, root), /ran app/);
  assert.match(run(outside, dirname(inside)), /ran app/);
  const COURANT_BIN = program("variable");
  assert.match(run(inside, root, { COURANT_BIN }), /ran variable/);
  assert.match(run(inside, root, { COURANT_BIN, OPTION: program("option") }), /ran option/);
});
