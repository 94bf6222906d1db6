/** Runs Debian's PostgreSQL for a test, on a Unix socket in a temporary directory. */

import { execFileSync } from "node:child_process";
import { chownSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const VERSIONS = "/usr/lib/postgresql";

export function startPostgres(): { host: string; user: string; stop(): void } {
  const bin = join(VERSIONS, String(Math.max(...readdirSync(VERSIONS).map(Number))), "bin");
  const host = mkdtempSync(join(tmpdir(), "courant-pg-"));
  // The server does not run as root.
  const id = (flag: string) => Number(execFileSync("id", [flag, "postgres"]));
  const owner = process.getuid?.() === 0 ? { uid: id("-u"), gid: id("-g") } : undefined;
  if (owner) chownSync(host, owner.uid, owner.gid);
  const run = (program: string, ...args: string[]) =>
    execFileSync(join(bin, program), ["-D", "data", ...args], { cwd: host, ...owner });
  run("initdb", "--no-sync", "--no-locale", "-E", "UTF8", "-A", "trust", "-U", "postgres");
  run("pg_ctl", "-l", "log", "-o", `-F -h '' -k '${host}'`, "start");
  const stop = () => {
    run("pg_ctl", "-m", "immediate", "stop");
    rmSync(host, { recursive: true });
  };
  return { host, user: "postgres", stop };
}
