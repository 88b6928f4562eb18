// Draws the documents of the `slipway` command. Names and messages only ever become text, never HTML.

const REFRESH_MS = 1000;
const DETAIL_MS = 2000;
const TIMEOUT_MS = 5000;
/** Larger groups first show only rows that need attention. */
const GROUP_MAX = 12;
const SAMPLES = 180;

const find = (id) => document.getElementById(id);
const needsAttention = (row) => ["bad", "warn", "busy"].includes(row.level);

function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

function drawing(name, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  Object.entries(attributes).forEach(([key, value]) => made.setAttribute(key, value));
  made.append(...children);
  return made;
}

function put(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

// Units

function bytes(count) {
  if (count == null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  const value = count / 1024 ** power;
  return `${value.toFixed(value < 10 && power > 0 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function duration(seconds) {
  if (seconds == null) return "–";
  const steps = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const [size, unit] = steps.find(([size]) => seconds >= size) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit}`;
}

const percent = (part, whole) => `${Math.round((100 * part) / whole)} %`;
const clock = (time) => new Date(time).toTimeString().slice(0, 8);

// Cells. A cell is a text, or an object with one of these keys.

const CELLS = {
  /** A level, a word and the reason. */
  state: ({ state, word, note }) => {
    const icon = drawing("svg", { "aria-hidden": "true" }, drawing("use", { href: `#${state}` }));
    const text = element("span", {}, element("b", { textContent: word }), note ? element("span", { className: "note", textContent: ` ${note}` }) : "");
    return element("span", { className: `state ${state}` }, icon, text);
  },
  share: ({ share, text }) => {
    const filled = element("i");
    filled.style.width = `${Math.min(100, 100 * share)}%`;
    return element("span", { className: "share" }, element("span", { className: "bar" }, filled), element("span", { textContent: text }));
  },
  command: ({ command }) => element("code", { textContent: command }),
  machine: ({ machine }) => element("button", { type: "button", textContent: machine, onclick: () => open(machine) }),
};

function fill(row, cells, heads) {
  cells.forEach((cell, place) => {
    const made = row.cells[place] ?? row.appendChild(element(place === 0 ? "th" : "td", { className: heads[place].className }));
    if (place === 0) made.scope = "row";
    const content = JSON.stringify(cell);
    // Unchanged cells keep the focus and the selection.
    if (made.content === content) return;
    made.content = content;
    const kind = Object.keys(CELLS).find((key) => cell?.[key] !== undefined);
    made.replaceChildren(kind ? CELLS[kind](cell) : (cell ?? "–"));
  });
}

/** Makes one child of `parent` per item, and keeps the children that exist. */
function sync(parent, items, name, update) {
  const left = new Map([...parent.children].filter((child) => child.key).map((child) => [child.key, child]));
  let next = parent.querySelector(":scope > .keyed");
  for (const item of items) {
    const child = left.get(item.key) ?? element(name, { key: item.key, className: "keyed" });
    left.delete(item.key);
    if (child === next) next = next.nextElementSibling;
    else parent.insertBefore(child, next);
    update(child, item);
  }
  left.forEach((child) => child.remove());
}

/** Rows have a `key`, `cells` and maybe a `level`. */
function rows(body, items) {
  const heads = body.closest("table").tHead.rows[0].cells;
  sync(body, items, "tr", (row, item) => {
    row.className = `keyed ${item.level ?? ""}`;
    fill(row, item.cells, heads);
  });
}

const expanded = new Map();

/** Groups have a `key`, a `summary` and `rows`. With a text in `wanted`, all matching rows are shown. */
function groups(table, items, wanted = "") {
  const matches = (row) => JSON.stringify(row.cells).toLowerCase().includes(wanted);
  const shown = items.map((group) => {
    const isOpen = expanded.get(table.id + group.key) ?? (group.rows.length <= GROUP_MAX && !group.isClosed);
    return { ...group, isOpen, size: group.rows.length, rows: group.rows.filter(wanted ? matches : (row) => isOpen || needsAttention(row)) };
  });
  sync(table, shown.filter((group) => !wanted || group.rows.length > 0), "tbody", (body, group) => {
    if (!body.head) {
      const toggle = element("button", { type: "button", textContent: group.key });
      toggle.onclick = () => {
        expanded.set(table.id + group.key, toggle.getAttribute("aria-expanded") !== "true");
        draw();
      };
      const cell = element("th", { scope: "rowgroup", colSpan: table.tHead.rows[0].cells.length }, toggle, element("span"));
      body.head = body.appendChild(element("tr", { className: "group" }, cell));
    }
    const [toggle, summary] = body.head.cells[0].children;
    toggle.setAttribute("aria-expanded", String(group.isOpen || Boolean(wanted)));
    toggle.disabled = group.size === 0;
    put(summary, group.summary);
    rows(body, group.rows);
  });
}

// Charts

function chart(figure, values, now, format) {
  const known = values.filter((value) => value != null);
  const peak = Math.max(...known, 0);
  const top = peak * 1.15 || 1;
  const points = values.map((value, place) => value == null ? null : [SAMPLES - values.length + place + 1, 100 - (100 * value) / top]);
  const runs = [[]];
  points.forEach((point) => point ? runs.at(-1).push(point) : runs.push([]));
  const lines = runs.filter((run) => run.length > 1);
  const line = lines.map((run) => `M${run.map((point) => point.join(" ")).join("L")}`).join("");
  const area = lines.map((run) => `M${run[0][0]} 100L${run.map((point) => point.join(" ")).join("L")}L${run.at(-1)[0]} 100Z`).join("");
  const text = known.length ? now : "no data yet";
  put(figure.querySelector("output"), text);
  if (!figure.picture) {
    figure.picture = drawing("svg", { viewBox: `0 0 ${SAMPLES} 100`, preserveAspectRatio: "none", role: "img" },
      drawing("path", { class: "area" }), drawing("path", {}));
    figure.axis = element("div", { className: "axis" }, element("span", { textContent: "15 min ago" }), element("span"), element("span", { textContent: "now" }));
    figure.append(figure.picture, figure.axis);
  }
  figure.picture.setAttribute("aria-label", `${text}, at most ${format(peak)} in the last 15 minutes`);
  figure.picture.children[0].setAttribute("d", area);
  figure.picture.children[1].setAttribute("d", line);
  put(figure.axis.children[1], known.length ? `highest ${format(peak)}` : "");
}

const cpus = (count) => `${count.toFixed(count < 10 ? 2 : 0)} CPUs`;
const perSecond = (count) => `${count.toFixed(count < 10 ? 1 : 0)} requests/s`;

// Sections

let overview = null;

function draw() {
  if (!overview) return;
  const { problems, machines, charts } = overview;
  put(find("cluster"), overview.cluster);
  put(find("updated"), clock(overview.time));
  drawVerdict(overview);
  find("problems").hidden = problems.length === 0;
  rows(find("problems").querySelector("tbody"), problems.map((problem) => ({
    key: JSON.stringify([problem.text, problem.subjects[0]]),
    level: problem.level,
    cells: [
      { state: problem.level, word: some(problem.subjects), note: "" },
      problem.text,
      problem.advice.command ? { command: problem.advice.command } : problem.advice.text,
    ],
  })));
  drawChange(overview.change, machines);
  chart(find("cpu"), charts.cpu, `${cpus(charts.cpu.at(-1) ?? 0)} of ${charts.cpus}`, cpus);
  chart(find("memory"), charts.memory, `${bytes(charts.memory.at(-1))} of ${bytes(charts.memory_bytes)}`, bytes);
  chart(find("requests"), charts.requests, perSecond(charts.requests.at(-1) ?? 0), perSecond);
  const wanted = find("filter").value.trim().toLowerCase();
  groups(find("machines").querySelector("table"), roles(machines), wanted);
  find("workloads").hidden = !overview.has_kubernetes;
  const isEmpty = (namespace) => namespace.workloads.length === 0;
  const namespaces = overview.namespaces.toSorted((a, b) => isEmpty(a) - isEmpty(b));
  groups(find("workloads").querySelector("table"), namespaces.map(namespace), wanted);
  find("etcd").hidden = overview.etcd.length === 0;
  rows(find("etcd").querySelector("tbody"), overview.etcd.map((member) => ({
    key: member.machine,
    level: member.level,
    cells: [
      { machine: member.machine },
      { state: member.level, word: member.state },
      member.size_bytes == null ? "–" : `${bytes(member.size_bytes)} of ${bytes(member.quota_bytes)}`,
      snapshot(member),
    ],
  })));
  const kinds = [["to renew with slipway cluster renew", false], ["renewed by the machines", true]];
  groups(find("certificates").querySelector("table"), kinds.map(([key, isAutomatic]) => {
    const own = overview.certificates.filter((certificate) => certificate.renews_itself === isAutomatic);
    const first = own.length && !isAutomatic ? `, the first in ${own[0].days} days` : "";
    return { key, isClosed: true, summary: `${own.length}${first}`, rows: own.map(certificate) };
  }));
}

const certificate = ({ name, level, days, machines }) => ({
  key: name,
  level,
  cells: [name, level === "good" ? String(days) : { state: level, word: String(days) }, String(machines)],
});

const some = (names) => names.length <= 4 ? names.join(", ") : `${names.slice(0, 3).join(", ")} and ${names.length - 3} more`;

function drawVerdict({ problems, machines }) {
  const count = (level) => problems.filter((problem) => problem.level === level).length;
  const [bad, warn] = [count("bad"), count("warn")];
  const plural = (number, word) => `${number} ${word}${number === 1 ? "" : "s"}`;
  const parts = [bad && plural(bad, "problem"), warn && plural(warn, "warning")].filter(Boolean);
  const verdict = find("verdict");
  // A machine that boots or is being changed has no problem, but does not work yet.
  const busy = machines.filter((machine) => machine.level !== "good").length;
  verdict.className = bad ? "bad" : warn ? "warn" : busy ? "busy" : "good";
  put(verdict, parts.join(", ") || (busy ? `Waiting for ${plural(busy, "machine")}` : "Everything works"));
  put(document.querySelector("title"), `${parts.length ? `(${bad + warn}) ` : ""}${overview.cluster} – Slipway`);
}

const system = ({ version, generation }) => `${version || "–"}${generation == null ? "" : ` #${generation}`}`;

function drawChange(change, machines) {
  find("change").hidden = !change || change.is_interrupted;
  if (!change) return;
  const names = change.machines.length ? some(change.machines) : "the cluster";
  put(find("change-text"), `${change.operator} is changing ${names}.`);
  // During an upgrade, a part of a role's machines has a newer system.
  const systems = [...Map.groupBy(machines, (machine) => machine.role)].flatMap(([role, members]) => {
    const newest = members.reduce((a, b) => (b.generation ?? 0) > (a.generation ?? 0) ? b : a);
    const updated = members.filter((machine) => machine.generation === newest.generation);
    const share = { share: updated.length / members.length, text: `${updated.length} of ${members.length}` };
    return updated.length === members.length ? [] : [{ key: role, cells: [role, system(newest), share] }];
  });
  find("change").querySelector("table").hidden = systems.length === 0;
  rows(find("change").querySelector("tbody"), systems);
}

function roles(machines) {
  return [...Map.groupBy(machines, (machine) => machine.role)].map(([role, members]) => {
    const up = members.filter((machine) => ["good", "warn"].includes(machine.level)).length;
    return {
      key: role,
      summary: up === members.length ? `${up} up` : `${up} of ${members.length} up`,
      rows: members.map((machine) => ({
        key: machine.name,
        level: machine.level,
        cells: [
          { machine: machine.name },
          { state: machine.level, word: machine.stage, note: machine.note },
          machine.cpu == null || !machine.cpus ? "–" : { share: machine.cpu / machine.cpus, text: percent(machine.cpu, machine.cpus) },
          machine.memory == null ? "–" : { share: machine.memory / machine.memory_bytes, text: percent(machine.memory, machine.memory_bytes) },
          machine.node ?? "–",
          machine.node ? String(machine.pods) : "–",
          system(machine),
          duration(machine.uptime_seconds),
        ],
      })),
    };
  });
}

function namespace({ name, is_terminating, workloads }) {
  const good = workloads.filter((workload) => workload.level === "good").length;
  const summary = workloads.length ? `${good} of ${workloads.length} run` : "no workloads";
  return {
    key: name,
    summary: is_terminating ? `${summary}, is being deleted` : summary,
    rows: workloads.map((workload) => ({
      key: `${workload.kind}/${workload.name}`,
      level: workload.level,
      cells: [
        workload.name,
        { state: workload.level, word: { good: "runs", busy: "starting" }[workload.level] ?? (workload.ready ? "degraded" : "not running"), note: workload.why },
        `${workload.ready} of ${workload.wanted}`,
        workload.kind,
      ],
    })),
  };
}

function snapshot({ snapshot, snapshots, copied }) {
  if (!snapshot) return "none yet";
  const age = duration(Math.max(0, (Date.now() - new Date(snapshot)) / 1000));
  return `${age} ago, ${snapshots} kept${copied ? ", copied to the store" : ""}`;
}

// A machine

let selected = null;

function open(machine) {
  selected = machine;
  put(find("detail-title"), machine);
  ["events", "log"].forEach((id) => find(id).replaceChildren());
  groups(find("services"), []);
  find("detail").showModal();
  refreshDetail();
}
find("detail").addEventListener("close", () => { selected = null; });

function drawDetail(detail) {
  const machine = overview.machines.find((machine) => machine.name === detail.machine);
  find("detail-error").hidden = !detail.error;
  put(find("detail-error"), detail.error ?? "");
  chart(find("detail-cpu"), detail.cpu, `${cpus(detail.cpu.at(-1) ?? 0)} of ${machine?.cpus ?? "–"}`, cpus);
  chart(find("detail-memory"), detail.memory, `${bytes(detail.memory.at(-1))} of ${bytes(machine?.memory_bytes)}`, bytes);
  const level = (service) => service.alarm ? "bad" : ["ready", "done"].includes(service.state) ? "good" : service.wanted ? "busy" : "off";
  const order = ["bad", "busy", "good", "off"];
  const services = detail.services.map((service) => ({
    key: service.name,
    level: level(service),
    cells: [
      service.name,
      { state: level(service), word: service.state, note: service.alarm ?? service.status ?? "" },
      bytes(service.usage?.memory_bytes),
      String(Math.max(0, service.starts - 1)),
    ],
  }));
  const ready = services.filter((service) => service.level === "good").length;
  services.sort((a, b) => order.indexOf(a.level) - order.indexOf(b.level));
  groups(find("services"), services.length ? [{ key: "all services", summary: `${ready} of ${services.length} ready`, rows: services }] : []);
  const event = ({ service, from, to, cause }) => `${service ?? "machine"}: ${to && from ? `${from} → ${to}, ` : ""}${cause}`;
  lines(find("events"), detail.events.map((line) => [line.number, `${clock(line.time)}  ${event(line)}`]));
  lines(find("log"), detail.logs.map((line) => [`${line.boot}${line.service}${line.number}`, `${clock(line.time)}  ${line.service}: ${line.text}`]));
}

/** Shows the latest lines, unless the reader has scrolled up. */
function lines(list, items) {
  const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 30;
  sync(list, items.map(([key, text]) => ({ key: String(key), text })), "li", (line, item) => put(line, item.text));
  if (isAtEnd) list.scrollTop = list.scrollHeight;
}

// Requests

/** The key leaves the address, so that it is in no history and no screenshot. */
async function token() {
  const key = location.hash.slice(1);
  if (key) {
    history.replaceState(null, "", "/");
    const reply = await fetch("/token", { headers: { authorization: `Bearer ${key}` } });
    if (reply.ok) sessionStorage.setItem("token", await reply.text());
  }
  return sessionStorage.getItem("token") ?? "";
}

let access = token();

async function request(path) {
  const headers = { authorization: `Bearer ${await access}` };
  const reply = await fetch(path, { headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (reply.ok) return reply.json();
  throw new Error(reply.status === 401 ? "Open the address that the command has printed: this page has no access." : await reply.text());
}

function report(error) {
  const since = overview ? ` Data is from ${clock(overview.time)}.` : "";
  const isRefusal = !(error instanceof TypeError || error instanceof DOMException);
  put(find("stale"), (isRefusal ? error.message : "No answer from slipway dashboard --web. Has the command ended?") + since);
  find("stale").hidden = false;
  document.body.classList.add("is-stale");
}

async function refresh() {
  try {
    overview = await request("/overview");
    find("stale").hidden = true;
    document.body.classList.remove("is-stale");
    draw();
  } catch (error) {
    report(error);
  }
  setTimeout(refresh, REFRESH_MS);
}

async function refreshDetail() {
  const machine = selected;
  if (!machine) return;
  try {
    const detail = await request(`/machine/${encodeURIComponent(machine)}`);
    if (machine === selected) drawDetail(detail);
  } catch (error) {
    report(error);
  }
  if (machine === selected) setTimeout(refreshDetail, DETAIL_MS);
}

find("filter").addEventListener("input", draw);
refresh();
