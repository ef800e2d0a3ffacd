// Polls the control API and draws the cluster. Text from the cluster only ever becomes text nodes.

const POLL_MS = 250;
// Only one page of partitions is drawn, in the table and in the timeline.
const PAGE_SIZE = 12;
const MIN_WINDOW_MS = 20_000;
const MAX_WINDOW_MS = 120_000;
const COLOURS = 16;

// Each button injects a fault, and ends it while it is in effect.
const BUTTONS = [
  { inject: "kill", repair: "start", flag: (node) => !node.is_running },
  { inject: "stop" },
  { inject: "isolate", repair: "heal", flag: (it) => it.is_isolated || it.faults.length > 0 },
  { inject: "pause", repair: "resume", flag: (node) => node.is_paused, role: "broker" },
  { inject: "stall-disk", repair: "resume-disk", flag: (it) => it.is_disk_stalled, role: "broker" },
];

// The form fields of each client fault.
const SELECTORS = ["topic", "partition", "group", "client_id"];
const FAULT_FIELDS = {
  "drop-responses": ["api", "count", ...SELECTORS],
  "fail-requests": ["api", "error", "count", ...SELECTORS],
  "delay-responses": ["seconds", ...SELECTORS],
  "cut-clients": ["client_id"],
};

const $ = (id) => document.getElementById(id);
const cards = new Map();
const drawn = new Map();
let latest;
// The key that was last looked up, and its internal partition.
let coordinator;
let pageIndex = 0;
let pollProblem = "";
let requestProblem = "";

function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children);
  return node;
}

// Leaves unchanged text alone, so that selections survive and screen readers stay quiet.
function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

// Rebuilds a list only if its data changed.
function setItems(id, items, build) {
  const key = JSON.stringify(items);
  if (drawn.get(id) !== key) $(id).replaceChildren(...items.map(build));
  drawn.set(id, key);
}

const colour = (broker) => `b${(broker - 1) % COLOURS}`;
const number = (count) => count.toLocaleString("en");
const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
const capitalize = (text) => text[0].toUpperCase() + text.slice(1);
const chip = (broker) => element("span", `chip ${colour(broker)}`, broker);

async function call(method, path, body) {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) throw new Error("Open the control page URL that klamm up printed, with its token.");
  const headers = { Authorization: `Bearer ${token}` };
  const response = await fetch(`api/${path}`, { method, headers, body }).catch(() => {
    throw new Error("klamm up does not respond. This is its last known state.");
  });
  if (response.status === 401) throw new Error("The token is invalid; each klamm up has its own.");
  const result = await response.json();
  if (!response.ok) throw new Error(`${capitalize(result.error)}.`);
  return result;
}

async function change(path, parameters = {}) {
  requestProblem = "";
  try {
    return await call("POST", path, JSON.stringify(parameters));
  } catch (error) {
    requestProblem = error.message;
  } finally {
    await refresh();
  }
}

async function refresh() {
  try {
    const [state, timeline] = await Promise.all([call("GET", "state"), call("GET", "timeline")]);
    // A poll and the refresh after a click can overtake each other.
    const isStale = !pollProblem && timeline.now_ms < latest?.timeline.now_ms;
    if (!isStale) latest = { state, timeline, partitions: listPartitions(state) };
    pollProblem = "";
  } catch (error) {
    pollProblem = error.message;
  }
  setText($("problem"), pollProblem || requestProblem);
  $("problem").hidden = !$("problem").textContent;
  if (latest) draw();
}

function listPartitions({ topics, nodes }) {
  // Such a broker does not replicate, but stays in the ISR until it is fenced.
  const lost = nodes.filter((it) => !it.is_running || it.is_paused || it.is_isolated);
  const lostReplica = ({ isr }) => {
    const node = lost.find(({ id }) => isr.includes(id));
    return node && `broker ${node.id} is ${node.status}`;
  };
  const internalLast = topics.toSorted((a, b) => a.is_internal - b.is_internal);
  return internalLast.flatMap(({ name, partitions }) =>
    partitions.map((it) => ({
      ...it,
      topic: name,
      name: `${name}-${it.partition}`,
      lostReplica: lostReplica(it),
    })),
  );
}

const isOffline = (partition) => partition.leader === null;
const isUnhealthy = (it) => isOffline(it) || it.lostReplica || it.isr.length < it.replicas.length;

function draw() {
  const { state, timeline, partitions } = latest;
  $("cluster").hidden = false;
  setText($("servers"), state.bootstrap_servers);
  drawHealth(state, partitions);
  for (const node of state.nodes) {
    const faults = state.client_faults.filter((it) => it.node === node.id);
    drawNode({ ...node, faults }, state, partitions);
  }
  const brokers = state.nodes.filter((it) => it.role === "broker").map((it) => it.id);
  setItems("fault-broker", brokers, (id) => element("option", "", id));
  if (coordinator) drawCoordinator(partitions);
  const page = selectPage(partitions);
  setItems("partitions", page, partitionRow);
  setItems("events", timeline.events.toReversed(), eventItem);
  drawTimeline(timeline, state.nodes, page);
}

function drawHealth(state, partitions) {
  const offline = partitions.filter(isOffline).length;
  const lagging = partitions.filter(isUnhealthy).length - offline;
  const problems = [
    state.is_stale && "stale metadata (no broker reaches the controllers)",
    offline && `${number(offline)} offline`,
    lagging && `${number(lagging)} under-replicated`,
    state.active_controller === null && "no active controller",
  ].filter(Boolean);
  const summary = problems.join(", ") || "all in sync";
  setText($("health"), `${plural(partitions.length, "partition")}, ${summary}`);
  $("health").className = problems.length ? "bad" : "good";
}

function drawCoordinator(partitions) {
  const { key, name } = coordinator;
  const leader = partitions.find((it) => it.name === name)?.leader;
  const broker = leader ? `Broker ${leader}` : "No broker";
  setText($("coordinator"), `${broker} coordinates ${key}, as the leader of ${name}.`);
}

// Cards are built once and then updated, so that a button keeps the focus.
function createCard({ id, role }) {
  const status = element("span", "status");
  const swatch = element("i", role === "broker" ? colour(id) : "controller");
  const detail = element("p", "quiet");
  const buttons = BUTTONS.filter((it) => !it.role || it.role === role).map((kind) => {
    const button = element("button", "button");
    button.addEventListener("click", async () => {
      if (root.ariaBusy === "true") return;
      root.ariaBusy = "true";
      await change(`nodes/${id}/${button.value}`);
      root.ariaBusy = "false";
    });
    return [kind, button];
  });
  const heading = element("h3", "", swatch, `${capitalize(role)} ${id}`, status);
  const grid = element("div", "buttons", ...buttons.map(([, button]) => button));
  const faults = element("ul", "faults");
  faults.id = `faults-${id}`;
  const root = element("li", "node", heading, detail, grid, faults);
  root.id = `node-${id}`;
  $("nodes").append(root);
  return { root, status, detail, buttons };
}

function drawNode(node, state, partitions) {
  if (!cards.has(node.id)) cards.set(node.id, createCard(node));
  const { root, status, detail, buttons } = cards.get(node.id);
  const isFaulty = node.status !== "running" || node.is_fenced || node.faults.length > 0;
  root.classList.toggle("faulty", isFaulty);
  setItems(`faults-${node.id}`, node.faults, ({ description, hits }) =>
    element("li", "", `${capitalize(description)} (${plural(hits, "hit")})`),
  );
  setText(status, node.is_fenced ? `${node.status}, fenced` : node.status);
  if (node.role === "broker") {
    const led = partitions.filter(({ leader }) => leader === node.id).length;
    setText(detail, `Leads ${plural(led, "partition")}${node.rack ? `, in rack ${node.rack}` : ""}`);
  } else {
    setText(detail, node.id === state.active_controller ? "Active" : "Not active");
  }
  for (const [{ inject, repair, flag }, button] of buttons) {
    const action = flag?.(node) ? repair : inject;
    const label = capitalize(action.replace("-", " "));
    setText(button, label);
    button.value = action;
    button.ariaLabel = `${label}: ${node.role} ${node.id}`;
    button.disabled = !node.actions.includes(action);
    button.classList.toggle("primary", action === repair);
    button.classList.toggle("danger", action === "kill");
  }
}

function selectPage(partitions) {
  const filter = $("filter").value.trim();
  const matches = partitions.filter(
    (it) => it.name.includes(filter) && (!$("unhealthy").checked || isUnhealthy(it)),
  );
  const last = Math.max(0, Math.ceil(matches.length / PAGE_SIZE) - 1);
  pageIndex = Math.min(pageIndex, last);
  const first = pageIndex * PAGE_SIZE;
  const page = matches.slice(first, first + PAGE_SIZE);
  const range = `${number(first + 1)} to ${number(first + page.length)}`;
  const none = partitions.length ? "No partition matches." : "The cluster has no topics yet.";
  setText($("range"), page.length ? `${range} of ${number(matches.length)}` : none);
  $("previous").disabled = pageIndex === 0;
  $("next").disabled = pageIndex === last;
  return page;
}

function partitionRow(partition) {
  const { name, leader, leader_epoch, replicas, isr } = partition;
  let status = element("td", "quiet", leader === replicas[0] ? "in sync" : "non-preferred leader");
  if (isUnhealthy(partition)) {
    const cause = partition.lostReplica ?? "under-replicated";
    status = element("td", "alarm", isOffline(partition) ? "offline" : cause);
  }
  const cells = [
    element("th", "", name),
    element("td", "leader", leader === null ? "none" : chip(leader)),
    element("td", "", leader_epoch),
    element("td", "", replicas.join(", ")),
    element("td", "isr", ...isr.map(chip)),
  ];
  return element("tr", "", ...cells, status);
}

function eventItem({ at_ms, text, is_request }) {
  const time = element("time", "", `${(at_ms / 1000).toFixed(2)} s`);
  return element("li", is_request ? "request" : "", time, element("span", "", text));
}

function drawTimeline(timeline, nodes, partitions) {
  const end = Math.max(timeline.now_ms, MIN_WINDOW_MS);
  const start = Math.max(0, end - MAX_WINDOW_MS);
  const percent = (ms) => `${(100 * ms) / (end - start)}%`;
  const at = (ms, node) => {
    node.style.left = percent(ms - start);
    return node;
  };
  const label = (name) => element("span", "name", element("bdi", "", name));
  const row = (name, content) => element("div", "row", label(name), content);
  const lane = (name, changes = [], look) => {
    const segments = changes.flatMap(([began, value], index) => {
      const [from, to] = [Math.max(began, start), changes[index + 1]?.[0] ?? timeline.now_ms];
      if (to < start) return [];
      const segment = at(from, element("span", ...look(value)));
      segment.style.width = percent(to - from);
      return [segment];
    });
    return row(name, element("div", "lane", ...segments));
  };
  const nodeLanes = nodes.map(({ id, role }) => {
    const running = role === "broker" ? colour(id) : "controller";
    const look = (status) => (status === "running" ? [running] : ["away", status]);
    return lane(`${role} ${id}`, timeline.nodes[id], look);
  });
  const leaderLanes = partitions.map(({ name, topic, partition }) => {
    const look = (leader) => (leader === null ? ["gap"] : [colour(leader), leader]);
    return lane(name, timeline.topics[topic]?.[partition], look);
  });
  const step = [5_000, 10_000, 30_000].find((step) => end - start <= 5 * step);
  const ticks = [];
  // A label at the right edge would overflow.
  for (let ms = Math.ceil(start / step) * step; ms < end - step / 3; ms += step) {
    ticks.push(at(ms, element("span", ms ? "tick" : "", `${ms / 1000} s`)));
  }
  const requests = timeline.events.filter((it) => it.is_request && it.at_ms >= start);
  $("plot").replaceChildren(
    ...nodeLanes,
    element("div", "heading", "Leaders of the partitions listed below"),
    ...leaderLanes,
    row("", element("div", "axis", ...ticks)),
    element("div", "lines", ...requests.map((it) => at(it.at_ms, element("i")))),
  );
}

for (const type of ["preferred", "unclean"]) {
  $(`elect-${type}`).addEventListener("click", async () => {
    const result = await change("elect", { type });
    if (!result) return;
    const failed = result.failed.length;
    const rest = failed ? `; no candidate is available for ${plural(failed, "partition")}` : "";
    setText($("election"), `Elected ${plural(result.elected, "leader")}${rest}.`);
  });
}

$("lookup").addEventListener("submit", async (event) => {
  event.preventDefault();
  const key = $("key").value;
  const found = await change("coordinator", { [$("key-type").value]: key });
  if (found) coordinator = { key, name: `${found.topic}-${found.partition}` };
  draw();
});

function showFaultFields() {
  for (const input of $("inject").querySelectorAll("input")) {
    input.disabled = !FAULT_FIELDS[$("fault-kind").value].includes(input.name);
  }
}

showFaultFields();
$("fault-kind").addEventListener("input", showFaultFields);
$("inject").addEventListener("submit", async (event) => {
  event.preventDefault();
  const parameters = {};
  for (const { name, type, value } of $("inject").querySelectorAll("input:enabled")) {
    if (value) parameters[name] = type === "number" ? Number(value) : value;
    else if (name === "count") parameters.until_healed = true;
  }
  await change(`nodes/${$("fault-broker").value}/${$("fault-kind").value}`, parameters);
});

function turnTo(index) {
  pageIndex = index;
  draw();
}

$("filter").addEventListener("input", () => turnTo(0));
$("unhealthy").addEventListener("input", () => turnTo(0));
$("previous").addEventListener("click", () => turnTo(pageIndex - 1));
$("next").addEventListener("click", () => turnTo(pageIndex + 1));

for (;;) {
  if (!document.hidden) await refresh();
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
