/** Creating, editing and running schedules, and their calendar. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import type { Page, Queue, Schedule } from "../src/types.ts";
import { startBroker, type Broker } from "./broker.ts";
import { Client } from "./client.ts";
import { openBrowser, Reader } from "./reader.ts";

const BERLIN = { timezoneId: "Europe/Berlin" };

let broker: Broker;
let browser: Browser;
let client: Client;

before(async () => {
  broker = await startBroker();
  browser = await openBrowser();
  client = await Client.open(broker.native, { client_id: "tester" });
  await client.send("DECLARE queue:reports");
});

after(async () => {
  await browser.close();
  client.close();
  await broker.stop();
});

async function set(name: string, fields: Record<string, unknown>): Promise<void> {
  const body = JSON.stringify({ to: "queue:reports", payload: name, ...fields });
  const headers = { "Content-Type": "application/json" };
  const path = `${broker.url}/v1/schedules/${name}`;
  const answer = await fetch(path, { method: "PUT", headers, body });
  assert.equal(answer.status, 204, await answer.text());
}

async function read<T>(path: string): Promise<T> {
  return (await (await fetch(`${broker.url}/v1/${path}`)).json()) as T;
}

async function schedule(name: string): Promise<Schedule | undefined> {
  const { items } = await read<Page<Schedule>>("schedules");
  return items.find((one) => one.name === name);
}

test("a schedule is created while its next times are shown", async () => {
  const reader = await Reader.open(browser, `${broker.url}/#/schedules`, BERLIN);
  const { page } = reader;
  await reader.reads(/There are no schedules yet/);
  await reader.click(reader.button("New schedule"));
  const dialog = page.getByRole("dialog");
  await page.getByLabel("Name", { exact: true }).fill("daily");
  await page.getByLabel("Cron expression").fill("0 6 31 2 *");
  await reader.reads(/is never due, because that day does not occur/);
  reader.forgive(/^400 .*\/calendar/);
  await page.getByLabel("Cron expression").fill("30 6 * * *");
  await page.getByLabel("Time zone").fill("Asia/Tokyo");
  await reader.reads("At 06:30. Next runs:");
  await reader.reads(/, 2[23]:30$/);
  await reader.reads("06:30 in Asia/Tokyo");
  assert.equal(await dialog.locator("li").count(), 5);
  assert(await page.locator("#zones option").count() > 300);
  await page.getByLabel("Destination").fill("queue:reports");
  await page.getByLabel("Body").fill('{"kind":"daily"}');
  await page.getByLabel("Headers").fill("source: calendar");
  await page.getByLabel("Message TTL").fill("12 h");
  await reader.isUsable();
  await reader.shoot("schedule-dialog");
  await reader.click(reader.button("Create the schedule"));
  await reader.reads("Saved schedule daily.");
  await reader.click(reader.button("New schedule"));
  await page.getByLabel("Name", { exact: true }).fill("daily");
  await page.getByLabel("Destination").fill("queue:reports");
  await reader.click(reader.button("Create the schedule"));
  await reader.reads("Schedule daily already exists.");
  // The dialog is taller than the window, and must scroll to its error.
  await page.waitForFunction(() => {
    const error = document.querySelector("dialog [role=alert]");
    const { x = 0, y = 0 } = error?.getBoundingClientRect() ?? {};
    return document.elementFromPoint(x + 20, y + 20) === error;
  });
  const { cron, zone, ttl_ms } = (await schedule("daily")) ?? {};
  assert.deepEqual([cron, zone, ttl_ms], ["30 6 * * *", "Asia/Tokyo", 43_200_000]);
  await reader.leave();
});

test("a schedule is run, paused, edited and deleted", async () => {
  await set("weekly", { cron: "0 9 * * mon" });
  const reader = await Reader.open(browser, `${broker.url}/#/schedules`, BERLIN);
  const { ready } = await read<Queue>("queues/reports");
  await reader.click(reader.button("Run now: weekly"));
  await reader.reads("Ran schedule weekly.");
  assert.equal((await read<Queue>("queues/reports")).ready, ready + 1);
  await reader.click(reader.button("Pause weekly"));
  await reader.reads("Paused schedule weekly.");
  assert.equal((await schedule("weekly"))?.paused, true);
  await reader.click(reader.button("Resume weekly"));
  await reader.reads("Resumed schedule weekly.");
  assert.equal((await schedule("weekly"))?.paused, false);

  await reader.click(reader.button("Edit weekly"));
  await reader.page.getByLabel("Cron expression").fill("0 9 * * tue");
  await reader.click(reader.button("Save"));
  await reader.reads("Saved schedule weekly.");
  assert.equal((await schedule("weekly"))?.cron, "0 9 * * tue");
  // Editing a schedule keeps its message.
  await reader.click(reader.button("Run now: weekly"));
  await reader.reads("Ran schedule weekly.");
  const { items } = await read<Page<{ message: { payload: string } }>>("queues/reports/messages");
  assert.deepEqual(items.map((one) => one.message.payload), ["weekly", "weekly"]);

  await reader.click(reader.button("Delete weekly"));
  await reader.click(reader.button("Delete the schedule"));
  await reader.reads("Deleted schedule weekly.");
  assert.equal(await schedule("weekly"), undefined);
  await reader.leave();
});

test("a blocked schedule shows the reason", async () => {
  await client.send("DECLARE queue:full max_length:1");
  await set("eager", { cron: "* * * * * *", to: "queue:full" });
  const reader = await Reader.open(browser, `${broker.url}/#/schedules`, BERLIN);
  await reader.reads(/The last run is blocked: .*is full/);
  await reader.isUsable();
  await reader.shoot("schedule-blocked");
  await client.send("DELETE schedule:eager");
  await reader.leave();
});

test("the calendar has each day of a schedule, and counts many runs", async () => {
  await set("nightly", { cron: "15 2 * * *", zone: "America/New_York" });
  await set("hourly", { cron: "0 * * * *" });
  await set("minutely", { cron: "* * * * *" });
  await set("secondly", { cron: "* * * * * *", paused: true });
  const reader = await Reader.open(browser, `${broker.url}/#/schedules`, BERLIN);
  const { page } = reader;
  // The next month is complete, and its 15th is never a day on which the clocks change.
  await reader.click(reader.button("Next"));
  const day = page.locator(".calendar li").filter({ hasText: /^\w+ 15/ });
  await day.getByText("24 × hourly").waitFor();
  await day.getByText("1,440 × minutely").waitFor();
  await reader.shoot("calendar-month");
  await day.getByText(/^0[78]:15 nightly$/).waitFor();
  await reader.click(reader.button("Week"));
  await day.waitFor({ state: "detached" });
  // The week of the 1st can include today, so only the one after it has seven whole days.
  await reader.click(reader.button("Next"));
  await page.getByText("1,440 × minutely").nth(6).waitFor();
  await page.locator(".calendar .paused").nth(6).waitFor();
  await reader.isUsable();
  await reader.shoot("calendar-week");
  await reader.leave();
});
