/** The Cluster page on three real nodes, with and without a leader. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser, Locator } from "playwright-core";
import { PASSWORD, startCluster, type Cluster, type Node } from "./cluster.ts";
import { openBrowser, Reader, type Look } from "./reader.ts";

let cluster: Cluster;
let browser: Browser;

before(async () => {
  cluster = await startCluster();
  browser = await openBrowser();
  await Promise.all(cluster.nodes.map((node) => node.ready()));
});

after(async () => {
  await cluster.stop();
  await browser.close();
});

async function logIn(reader: Reader, password: string): Promise<void> {
  await reader.page.getByLabel("Username").fill("admin");
  await reader.page.getByLabel("Password").fill(password);
  await reader.click(reader.button("Log in"));
}

function open(look: Look = {}): Promise<Reader> {
  return Reader.open(browser, cluster.nodes[0].url, look);
}

function cell(reader: Reader, node: Node, text: string): Locator {
  const row = reader.page.getByRole("row").filter({ hasText: node.address });
  return row.getByRole("cell", { name: text, exact: true });
}

test("the page shows a healthy cluster, and transfers leadership", async () => {
  const reader = await open();
  await logIn(reader, PASSWORD);
  await reader.click(reader.link("Storage"));
  await reader.reads(/These figures are from node 127\.0\.0\.1:\d+, the leader/);
  await reader.click(reader.link("Cluster"));
  await reader.reads("The cluster is healthy.");
  await reader.isUsable();
  await reader.shoot("cluster-light-wide");

  const button = reader.button(/^Make leader: /);
  const label = await button.getAttribute("aria-label");
  const follower = cluster.nodes.find((node) => label?.endsWith(node.address));
  assert(follower);
  await reader.click(reader.button(`Make leader: ${follower.address}`));
  await reader.reads("All clients are disconnected");
  await reader.click(reader.button("Make leader"));
  await cell(reader, follower, "Leader").waitFor();
  reader.forgive(/^(401|503) /);
  await reader.leave();
});

test("without a leader, a new tab can log in and see the offline nodes", async () => {
  const [, second, third] = cluster.nodes;
  await Promise.all([second.kill(), third.kill()]);
  await cluster.nodes[0].unready();
  const reader = await open({ isDark: true, isNarrow: true });
  await logIn(reader, "wrong");
  await reader.page.getByRole("alert").waitFor();
  await logIn(reader, PASSWORD);
  await reader.reads("This node cannot reach a majority");
  await cell(reader, second, "Offline").waitFor();
  await cell(reader, third, "Offline").waitFor();
  await reader.isUsable();
  await reader.shoot("cluster-no-majority-dark-narrow");

  // The whole dashboard returns without a reload.
  second.start();
  await reader.page.getByRole("heading", { name: "Overview" }).waitFor({ timeout: 30_000 });
  await reader.reads(`Node ${third.address} is offline.`);
  await reader.go("#/cluster");
  await reader.reads("a node is offline or catching up");
  reader.forgive(/^(401|503) /);
  await reader.leave();
});
