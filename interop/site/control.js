// The control page of `klamm up`.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { PHONE, texts } from "./harness.js";

// Runs `checks` on a new cluster, in a lane whose root is the control port.
async function withCluster(harness, klamm, flags, checks) {
  const common = ["--port=0", "--control=127.0.0.1:0", "--output=json", "--stop-on-eof"];
  const child = spawn(klamm, ["up", ...common, "--log-level=error", ...flags], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const exited = once(child, "exit");
  const failed = exited.then(([code]) => assert.fail(`klamm up exited with ${code}`));
  const [line] = await Promise.race([once(createInterface(child.stdout), "line"), failed]);
  const ready = JSON.parse(line);
  await checks(harness.lane(`${ready.control_url}/`), `#token=${ready.control_token}`);
  child.stdin.end();
  await exited;
}

const row = (page, name) => page.locator(`#partitions tr:has(th:text-is("${name}"))`);
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

// Kills a partition's leader with its button, waits for the successor and returns the old leader.
async function killLeader(page, partition) {
  const shown = row(page, partition).locator(".leader .chip");
  const leader = await shown.textContent();
  await press(page, `Kill: broker ${leader}`);
  await shown.filter({ hasNotText: leader }).waitFor();
  return leader;
}

export async function control(harness, klamm) {
  await withCluster(harness, klamm, ["--topic=orders:6"], async (lane, fragment) => {
    await lane.check("control: a click kills a leader and shows its successor", async () => {
      const page = await lane.page(fragment);
      const leader = await killLeader(page, "orders-0");
      await page.locator(`#node-${leader} .status:text-is("stopped, fenced")`).waitFor();
      assert.ok(!(await texts(page, ".isr .chip")).includes(leader));
      await page.locator(`#events :text-is("kill broker ${leader}")`).waitFor();
      await page.locator('#plot .away:text-is("stopped")').waitFor({ state: "attached" });
      await lane.inspect(page, "after the kill");
      await press(page, `Start: broker ${leader}`);
      await page.locator('#health:text("all in sync")').waitFor();
      await press(page, "Elect preferred leaders");
      await page.locator('#election:text-is("Elected 2 leaders.")').waitFor();
      assert.equal(await row(page, "orders-0").locator(".leader").textContent(), leader);
    });

    await lane.check("control: faults are injected and ended on a phone", async () => {
      const page = await lane.page(fragment, { viewport: PHONE, colorScheme: "dark" });
      for (const [inject, status, repair] of [
        ["Pause", "paused", "Resume"],
        ["Isolate", "isolated", "Heal"],
        ["Stall disk", "stalled", "Resume disk"],
      ]) {
        await press(page, `${inject}: broker 2`);
        await page.locator(`#node-2[aria-busy="false"] .status:text("${status}")`).waitFor();
        await press(page, `${repair}: broker 2`);
        await page.locator('#node-2[aria-busy="false"] .status:text("running")').waitFor();
      }
      await lane.inspect(page, "on a phone");
    });

    const post = async (path, parameters) => {
      const headers = { Authorization: `Bearer ${fragment.split("=")[1]}` };
      const body = JSON.stringify(parameters);
      assert.ok((await fetch(`${lane.root}api/${path}`, { method: "POST", headers, body })).ok);
    };

    await lane.check("control: client faults are shown until they are healed", async () => {
      const page = await lane.page(fragment);
      await page.selectOption("#fault-broker", "3");
      await page.getByLabel("Count").fill("2");
      await press(page, "Inject");
      await page.locator('#faults-3 :text-is("Drop 2 Produce responses (0 hits)")').waitFor();
      await page.selectOption("#fault-kind", "cut-clients");
      await page.getByLabel("Client id").fill("shop");
      await press(page, "Inject");
      await page.locator('#faults-3 :text("Cut off clients matching client id shop")').waitFor();
      await page.locator('#plot .away:text-is("cut off")').waitFor({ state: "attached" });
      await lane.inspect(page, "with a client fault");
      await press(page, "Heal: broker 3");
      await page.locator("#faults-3 li").first().waitFor({ state: "detached" });
    });

    await lane.check("control: coordinators and long names are readable", async () => {
      await post("topics", { name: "x".repeat(249), partitions: 1 });
      const page = await lane.page(fragment);
      await page.fill("#key", "billing");
      await press(page, "Find coordinator");
      await page.locator('#coordinator:text-matches("^Broker [123] coordinates billing")').waitFor();
      const [underscore, digit, overflow] = await page.evaluate(() => {
        const names = [...document.querySelectorAll("#plot .name bdi")];
        const text = names.find((it) => it.textContent.startsWith("__")).firstChild;
        const xs = [0, text.length - 1].map((index) => {
          const range = new Range();
          range.setStart(text, index);
          range.setEnd(text, index + 1);
          return range.getBoundingClientRect().x;
        });
        const { scrollWidth, clientWidth } = document.querySelector(".scroll");
        return [...xs, scrollWidth - clientWidth];
      });
      assert.ok(underscore < digit);
      assert.equal(overflow, 0);
    });

    await lane.check("control: markup from the cluster stays text", async () => {
      const markup = "<img src=absent.png>";
      const page = await lane.page("");
      await page.locator('#problem:text("with its token")').waitFor();
      await page.route("**/api/*", async (route) => {
        const body = (await (await route.fetch()).text()).replaceAll("orders", markup);
        await route.fulfill({ body: body.replaceAll("is active", markup) });
      });
      await page.goto(lane.root + fragment);
      await row(page, `${markup}-0`).waitFor();
      assert.equal(await page.locator("img").count(), 0);
      await page.unrouteAll({ behavior: "wait" });
    });
  });

  const unfenced = ["--failover=kafka", "--property=broker.session.timeout.ms=600000"];
  await withCluster(harness, klamm, ["--topic=orders:3", ...unfenced], async (lane, fragment) => {
    await lane.check("control: a killed follower is not in sync before it is fenced", async () => {
      const page = await lane.page(fragment);
      await press(page, "Kill: broker 1");
      await page.locator('#health:text("1 offline, 2 under-replicated")').waitFor();
      assert.equal(await page.locator('#partitions :text-is("broker 1 is stopped")').count(), 2);
    });
  });

  // The page's load does not depend on the replicas, and two start faster than three.
  const large = ["--topic=wide:3000", "--property=default.replication.factor=2"];
  await withCluster(harness, klamm, large, async (lane, fragment) => {
    await lane.check("control: the page is usable with 3,000 partitions", async () => {
      const page = await lane.page(fragment);
      page.setDefaultTimeout(120_000);
      await page.locator('#range:text-is("1 to 12 of 3,000")').waitFor();
      assert.ok((await page.locator("*").count()) < 1000);
      await press(page, "Next");
      await row(page, "wide-12").waitFor();
      await page.fill("#filter", "wide-2999");
      await killLeader(page, "wide-2999");
      assert.equal(await page.inputValue("#filter"), "wide-2999");
    });
  });
}
