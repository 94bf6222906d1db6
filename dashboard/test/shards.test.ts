/** The dashboard on three real nodes with several shards. */
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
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

  // With three nodes, a shard cannot lose its majority alone.
  const json = { items: [], next: null, missing_shards: [1, 2] };
  await page.route("**/v1/sessions?*", (route) => route.fulfill({ json }));
  await reader.go("#/connections");
  const notice = page.getByRole("alert").filter({ hasText: "shards 1, 2 did not respond" });
  await notice.waitFor();
  await page.unroute("**/v1/sessions?*");
  await notice.waitFor({ state: "detached" });
  reader.forgive(/^(401|503) /);
  await reader.leave();
});
