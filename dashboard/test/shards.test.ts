/** The dashboard on three real nodes with several shards. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import type { Cluster as Status } from "../src/types.ts";
import { PASSWORD, startCluster, type Cluster } from "./cluster.ts";
import { openBrowser, Reader } from "./reader.ts";

let cluster: Cluster;
let browser: Browser;

before(async () => {
  cluster = await startCluster(["--cluster-shards", "3"]);
  browser = await openBrowser();
  await Promise.all(cluster.nodes.map((node) => node.ready()));
});

after(async () => {
  await cluster.stop();
  await browser.close();
});

test("the pages show the shards, and name those that are missing from a list", async () => {
  const reader = await Reader.open(browser, cluster.nodes[0].url, {});
  const { page } = reader;
  await page.getByLabel("Username").fill("admin");
  await page.getByLabel("Password").fill(PASSWORD);
  await reader.click(reader.button("Log in"));
  await reader.click(reader.link("Cluster"));
  const shards = page.getByRole("region", { name: "Shards" });
  await shards.getByRole("cell", { name: "Healthy" }).nth(2).waitFor();
  await page.getByRole("cell", { name: "Leads 1 of 3 shards" }).nth(2).waitFor();
  await reader.isUsable();
  await reader.shoot("shards-light-wide");

  await reader.go("#/storage");
  await reader.reads(/(the least left, among|are from node) 127\.0\.0\.1/);
  await reader.reads("Counters since startup");
  assert.equal(await page.getByText("Memory", { exact: true }).count(), 0);
  const nodes = page.getByRole("region", { name: "Storage by node" });
  await nodes.getByRole("row", { name: /iB of .*iB .*iB$/ }).nth(2).waitFor();
  await reader.shoot("storage-shards");

  const headers = { Authorization: `Basic ${btoa(`admin:${PASSWORD}`)}` };
  for (const name of "abcdef") {
    const url = `${cluster.nodes[0].url}/v1/queues/${name}`;
    await fetch(url, { method: "PUT", headers, body: "{}" });
    await fetch(`${url}/messages`, { method: "POST", headers, body: `${"x".repeat(2000)} order` });
  }
  await reader.go("#/messages?text=order");
  await reader.reads("Search complete. 6 matches");
  await reader.click(page.locator(".preview a").last());
  await reader.reads("x order");

  // An AMQP connection creates only the built-in exchanges of its own shard.
  const items = [{ name: "amq.direct", kind: "direct", bindings: 0 }];
  await page.route("**/v1/exchanges?*", (route) => route.fulfill({ json: { items, next: null } }));
  await reader.go("#/routing?from=amq.match");
  await reader.reads("This built-in exchange has not been used yet");
  assert.equal(await page.getByRole("option", { name: "amq." }).count(), 5);

  // With three nodes, a shard cannot lose its majority alone.
  const json = { items: [], next: null, missing_shards: [1, 2] };
  await page.route("**/v1/sessions?*", (route) => route.fulfill({ json }));
  await reader.go("#/connections");
  const notice = page.getByRole("alert").filter({ hasText: "shards 1, 2 did not respond" });
  await notice.waitFor();
  await page.unroute("**/v1/sessions?*");
  await reader.refresh();
  await notice.waitFor({ state: "detached" });

  const shard = { shard: 2, state: "no-leader" as const, leader: null, term: 1, replicas: [] };
  const status: Partial<Status> = { state: "no-leader", nodes: [], shards: [shard] };
  await page.route("**/v1/cluster", (route) => route.fulfill({ json: status }));
  await reader.refresh();
  await reader.reads("Shard 2 has no leader");
  reader.forgive(/^(401|503) /);
  await reader.leave();
});
