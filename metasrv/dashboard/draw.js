// Makes the page from a summary. All that comes from the cluster is set as text, never as markup.
const SVG = new Set(["svg", "rect", "title"]);
const KEPT = new Set(["data-said", "value"]); // what main.js sets between two summaries
const GONE = ["lost", "released"];
const LEVELS = { down: "Not everything works", weak: "Everything works, but another loss may hurt" };

/** An element. Children are elements and texts; what is null or false is left out. */
export function h(tag, attributes, ...children) {
  const made = SVG.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value !== null && value !== false) made.setAttribute(name, value === true ? "" : value);
  }
  made.append(...children.flat(9).filter((child) => child || child === 0));
  return made;
}

/** Make the children of `old` like `fresh`, and keep what is the same: focus, selection and open details stay. */
export function morph(old, fresh) {
  fresh.forEach((node, at) => {
    const was = old.childNodes[at];
    if (!was) old.append(node);
    else if (was.nodeName !== node.nodeName) was.replaceWith(node);
    else if (node.nodeType === Node.TEXT_NODE) {
      if (was.data !== node.data) was.data = node.data;
    } else {
      for (const { name } of [...was.attributes]) {
        if (!node.hasAttribute(name) && !KEPT.has(name) && !(name === "open")) was.removeAttribute(name);
      }
      for (const { name, value } of node.attributes) if (was.getAttribute(name) !== value) was.setAttribute(name, value);
      morph(was, [...node.childNodes]);
    }
  });
  while (old.childNodes.length > fresh.length) old.lastChild.remove();
}

const number = (value) => value.toLocaleString("en");
const counted = (value, what) => `${number(value)} ${what}${value === 1 ? "" : "s"}`;
const clock = (wallMs) => new Date(wallMs).toISOString().slice(11, 19);
const begun = (text) => (/^[a-z]+ /.test(text) ? text[0].toUpperCase() + text.slice(1) : text); // but for a name, as dn-1
const sentence = (text) => `${begun(text)}.`;
export const leaseLeft = (silentMs, leaseMs) => Math.max(0, leaseMs - silentMs);

function ago(ms) {
  const s = Math.max(0, ms / 1000);
  return s < 90 ? `${Math.round(s)} s` : s < 5400 ? `${Math.round(s / 60)} min` : s < 172800 ? `${Math.round(s / 3600)} h` : `${Math.round(s / 86400)} days`;
}

function size(bytes) {
  const step = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${(bytes / 1024 ** step).toFixed(step ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][step]}`;
}

/** A text whose `commands` can be copied by a click. */
const withCommands = (text) =>
  text.split("`").map((part, at) => (at % 2 ? h("button", { class: "command", type: "button", title: "copy" }, h("code", null, part)) : part));

/** A change: a button that shows its plan, where this page may act; else its command, to be copied. `asks` is for what the button lacks. */
const change = (seen, label, command, name, given, asks = []) =>
  seen.acts ? h("button", { class: "act", type: "button", "data-change": JSON.stringify({ label, name, given, asks }) }, label) : withCommands(`\`${command}\``);
const FOR_A_TIME = [["for_ms", "For how long", "10m"], ["reason", "Why", ""]];

export function unanswered(seen, forMs, why) {
  if (why) return h("p", { class: "banner", role: "alert" }, sentence(why));
  const others = seen?.replicas.filter((replica) => replica.node_id !== seen.replica_id) ?? [];
  return h("p", { class: "banner", role: "alert" },
    `${seen?.replica_id ?? "metasrv"} has not answered for ${ago(forMs)}. `,
    seen && `What you see is from ${clock(seen.wall_ms)}. `,
    others.length > 0 && `Open this page at another replica: ${others.map((o) => `${o.node_id} (on ${o.address.replace(/:\d+$/, "")})`).join(", ")}.`);
}

// A replica that has applied nothing, as the first one after a power cut, must not show an empty cluster.
export const overview = (seen) => [verdict(seen), ...(seen.revision ? [now(seen), sites(seen), tables(seen), safety(seen), events(seen)]
  : [h("p", { class: "banner" }, `${seen.replica_id} has no state yet: it waits for the other replicas, or for the object store.`)])];

function verdict(seen) {
  const level = seen.findings[0]?.level ?? "well";
  const urgent = level === "down" || level === "weak";
  const [first, others] = urgent ? [seen.findings[0], seen.findings.slice(1)] : [null, seen.findings];
  return h("header", { class: `verdict ${level}` },
    urgent && h("p", { class: "label" }, LEVELS[level]),
    h("h1", { role: "status" }, sentence(first?.what ?? (others.length ? "Everything works, and there is something to do" : seen.well))),
    first && h("p", { class: "cure" }, h("b", null, "Next: "), withCommands(first.cure)),
    others.length > 0 && h("ul", { class: "findings" }, others.map((one) =>
      h("li", { class: one.level }, h("span", null, sentence(one.what)), " ", h("span", { class: "cure" }, withCommands(begun(one.cure)))))),
    seen.findings_all > seen.findings.length && h("p", null, `and ${number(seen.findings_all - seen.findings.length)} more: `, withCommands("`metactl doctor`")),
    h("ul", { class: "replicas", "aria-label": "replicas of metasrv" }, seen.replicas.map((replica) =>
      h("li", { class: replica.answers ? "up" : "lost" }, replica.node_id,
        h("small", null, replica.leads ? " leads" : replica.answers ? "" : replica.cut_from ? ` runs, but ${replica.cut_from} does not reach it` : " does not answer",
          replica.site && `, ${replica.site}`))),
      h("li", { class: "when" }, h("small", null, `${clock(seen.wall_ms)} UTC, told by ${seen.replica_id}`))),
    !seen.as_leader && h("p", { class: "alone" }, `No leader answers: this is what ${seen.replica_id} knows alone.`));
}

function now(seen) {
  const idle = !seen.work.length && !seen.failovers.length;
  return h("section", { "aria-labelledby": "now" }, h("h2", { id: "now" }, "What happens now"),
    idle && h("p", { class: "quiet" }, "Nothing: no failover of late, and no region on the move."),
    seen.failovers.length > 0 && h("p", { class: "quiet" }, "Whoever sends no heartbeat while its lease runs out is given up. ",
      "Others open its regions from the store that all share: no row is lost that was acknowledged."),
    seen.failovers.map((one) => failover(one, seen)),
    seen.work.length > 0 && h("ul", { class: "work" }, seen.work.map((one) =>
      h("li", null, h("b", null, one.kind), ` ${[one.from_node, one.to_node].filter(Boolean).join(" → ")}: ${one.state}`, one.why && h("small", null, `, ${one.why}`),
        ["migration", "drain"].includes(one.kind) && [" ", cancel(seen, one.procedure_id)]))),
    seen.acts && h("ul", { class: "work" }, seen.pauses.map((scope) => h("li", null, h("b", null, "paused"), ` ${scope} `, change(seen, "Resume", "", "resume", { scope }))),
      !seen.pauses.includes("cluster") && h("li", null, change(seen, "Pause all failovers", "", "pause", { scope: "cluster" }, FOR_A_TIME), " ",
        change(seen, "Pause a site or a table", "", "pause", {}, [["scope", "Which, such as site/site-1 or table/cpu", ""], ...FOR_A_TIME]))));
}

function cancel(seen, procedureId) {
  const procedure = `0x${procedureId.toString(16)}`;
  return change(seen, "Cancel", `metactl cancel ${procedure}`, "cancel", { procedure });
}

/** Its phases, each with the time since the one before. */
function failover(one, seen) {
  const served = one.serving >= one.regions || !(seen.phases.opening || seen.phases.lost); // some may have moved on since
  const which = seen.phases.lost ? counted(one.regions, "region") : "all"; // those that wait for an owner are not among its own
  const overMs = Math.min(one.suspected_wall_ms, one.heard_wall_ms + seen.lease_ms); // a pause puts off the suspicion, not the end of the lease
  const phases = [
    ["last heard", one.heard_wall_ms, 0],
    ["its lease was over", overMs, one.heard_wall_ms],
    ["given to others", one.decided_wall_ms, overMs],
    [served ? `${which} served again` : `${number(one.serving)} of ${counted(one.regions, "region")} served`, one.served_wall_ms, one.decided_wall_ms],
  ].filter(([, at], index) => at || index > 1);
  return h("article", { class: "failover" }, h("h3", null, "Failover"),
    h("p", null, h("time", null, clock(one.decided_wall_ms)), ` (${ago(seen.wall_ms - one.decided_wall_ms)} ago) `, sentence(one.sentence)),
    h("ol", { class: "phases" }, phases.map(([what, at, before], index) =>
      h("li", { class: index === phases.length - 1 && !served ? "under-way" : "done" }, what,
        h("small", null, !at ? (served ? "" : "not yet") : before ? `+${((at - before) / 1000).toFixed(2)} s` : clock(at))))));
}

function sites(seen) {
  const most = Math.max(1, ...seen.sites.flatMap((site) => site.nodes.map((node) => node.regions)));
  return h("section", { "aria-labelledby": "sites" }, h("h2", { id: "sites" }, "Sites and datanodes"),
    !seen.sites.length && h("p", { class: "quiet" }, "No datanode has registered yet."),
    h("div", { class: "sites" }, seen.sites.map((site, at) =>
      h("article", { class: `site ${site.lost ? "lost" : ""}` },
        h("h3", null, h("i", { class: `dot site-${at % 6}` }), site.name, site.lost && h("strong", null, " lost"),
          h("small", null, `${counted(site.datanodes, "datanode")}, ${counted(site.regions, "region")}`)),
        h("ul", null, site.nodes.map((node, index) => datanode(node, seen, most, site.nodes[index + 1]?.why !== node.why))),
        site.datanodes > site.nodes.length && h("p", { class: "quiet" }, `and ${number(site.datanodes - site.nodes.length)} more: `, withCommands("`metactl nodes`"))))));
}

/** What was decided about several at once is told once, at the last of them. */
function datanode(node, seen, most, tells) {
  const over = GONE.includes(node.status);
  return h("li", { class: `node ${node.status}` },
    h("a", { href: `#${node.node_id}` }, node.node_id), h("span", { class: "status" }, node.status),
    h("span", { class: "lease" }, lease(node, seen, over)),
    h("span", { class: "load" }, stack([[node.regions, "regions"]], most),
      h("span", null, counted(node.regions, "region"), !over && `, ${counted(node.lanes, "lane")}`, node.unflushed_bytes > 0 && `, ${size(node.unflushed_bytes)} to flush`)),
    tells && node.why && h("p", { class: "why" }, node.why_wall_ms > 0 && h("time", null, `${clock(node.why_wall_ms)} `),
      seen.failovers.some((one) => one.sentence === node.why) ? "Failed over: see above." : sentence(node.why)));
}

function lease(node, seen, over) {
  if (over) return "no lease";
  if (!seen.as_leader) return "";
  if (!node.late) return [h("progress", { max: 1, value: 1, "aria-label": "lease" }), h("span", null, "lease renewed")];
  return [h("progress", { max: seen.lease_ms, "data-silent": node.silent_ms, class: "late", "aria-label": "lease" }), h("span", null, "")];
}

/** Counts as parts of one bar, whose whole length is `most`. */
function stack(parts, most) {
  let x = 0;
  return h("svg", { viewBox: "0 0 100 10", preserveAspectRatio: "none", "aria-hidden": "true" }, parts.map(([count, kind]) => {
    const width = (100 * count) / most, part = h("rect", { x, width, height: 10, class: kind });
    x += width;
    return part;
  }));
}

function tables(seen) {
  const at = Object.fromEntries(seen.sites.map((site, index) => [site.name, index % 6]));
  const most = Math.max(1, ...seen.tables.map((table) => table.regions));
  return h("section", { "aria-labelledby": "tables" }, h("h2", { id: "tables" }, "Regions by table"),
    h("p", { class: "quiet" }, Object.entries(seen.phases).map(([phase, count]) => `${number(count)} ${phase}`).join(", ") || "There is no table yet.",
      seen.silent_regions > 0 && h("strong", null, `. Silent datanodes have ${counted(seen.silent_regions, "region")}, which may take no writes.`)),
    h("ul", { class: "tables" }, seen.tables.map((table) =>
      h("li", null, h("a", { href: `#${table.first}`, title: `its region ${table.first}` }, table.name), stack(Object.entries(table.sites).map(([site, count]) => [count, `site-${at[site] ?? 5}`]), most),
        h("span", null, counted(table.regions, "region"),
          table.lost > 0 && h("strong", null, `, ${number(table.lost)} without an owner`), table.opening > 0 && `, ${number(table.opening)} opening`,
          table.arriving > 0 && `, ${number(table.arriving)} arriving`)))),
    seen.tables_all > seen.tables.length && h("p", { class: "quiet" }, `and ${counted(seen.tables_all - seen.tables.length, "more table")}: `, withCommands("`metactl tables`")));
}

/** What is there to fall back on: backups, and where objects are in the sites, their stores. */
function safety(seen) {
  const said = { backup: "last backup", proof: "last proof of one", sites: "last proof that each site may be lost" };
  return h("section", { "aria-labelledby": "safety" }, h("h2", { id: "safety" }, "Backups", seen.stores_told && " and stores"),
    h("ul", { class: "facts" }, Object.entries(said).map(([kind, what]) => {
      const last = seen.backups.find((one) => one.kind === kind);
      return h("li", null, h("small", null, what), last ? `${ago(seen.wall_ms - last.ended_wall_ms)} ago` : "never",
        last && last.incomplete > 0 && h("strong", null, kind === "backup" ? ", incomplete" : ", failed"),
        last && h("small", null, kind !== "sites" && `number ${last.number}, `, `took ${ago(last.took_ms)}`));
    })),
    seen.stores_told && h("p", null, sentence(seen.stores_told), " ", !seen.stores_hidden && withCommands("`metactl stores`")),
    seen.stores.length > 0 && h("ul", { class: "facts" }, seen.stores.map((store) =>
      h("li", { class: store.answers ? "" : "lost" }, h("small", null, store.address), store.node_id || "does not answer",
        store.answers && h("small", null, store.leads && "leads, ", store.witness && "witness of ",
          `${counted(store.objects, "object")}, ${size(store.bytes)}, room for ${size(store.room_bytes)}`,
          store.lacking > 0 && `, lacks ${number(store.lacking)}`)))));
}

function events(seen) {
  return h("section", { "aria-labelledby": "events" }, h("h2", { id: "events" }, "Events"),
    h("ol", { class: "events" }, seen.events.map((event) =>
      h("li", null, h("time", { title: new Date(event.wall_ms).toISOString() }, event.wall_ms ? clock(event.wall_ms) : ""), h("b", null, event.kind.replaceAll("_", " ")), h("span", null, `${event.sentence}.`, event.more > 0 && h("small", null, ` And ${number(event.more)} more like it.`))))),
    h("p", { class: "quiet" }, "Times are UTC, as in logs and commands. All events: ", withCommands("`metactl events --follow`")));
}

/** One datanode or region: what `metactl explain` says, and what can be done with it. */
export function subject(seen, name, sentences) {
  const status = seen.sites.flatMap((site) => site.nodes).find((node) => node.node_id === name)?.status;
  const told = sentences.of === name ? sentences : { lines: [], error: "" };
  const since = told.lines.findIndex((line) => /^\d{4}-\d\d-\d\d /.test(line));
  const [present, past] = since < 0 ? [told.lines, []] : [told.lines.slice(0, since), told.lines.slice(since).reverse()];
  const isRegion = name.includes(".");
  return h("section", { class: "subject" }, h("p", null, h("a", { href: "#" }, "← the whole cluster"), isRegion && neighbours(name)),
    h("h1", null, isRegion && "Region ", name),
    told.error && h("p", { class: "banner" }, sentence(told.error)),
    present.map((line) => h("p", null, line)),
    h("h2", null, "What you can do"),
    h("ul", { class: "commands" }, [
      [withCommands(`\`metactl explain ${name}\``), "the same as here"],
      ...(isRegion ? withRegion(seen, name) : GONE.includes(status) ? withLost(seen, name) : withLiving(seen, name, status)),
    ].map(([offer, what]) => h("li", null, offer, h("small", null, ` ${what}`)))),
    !seen.acts && h("p", { class: "quiet" }, "To do it by a click, open this page by ", withCommands("`metactl dashboard`")),
    h("h2", null, "What happened, the last first"), h("ol", { class: "past" }, past.map((line) => h("li", null, line))));
}

/** The regions of its table before and after it. */
function neighbours(name) {
  const [table, partition] = name.split(".").map(Number);
  return [partition - 1, partition + 1].filter((one) => one >= 0).map((one) => [" · ", h("a", { href: `#${table}.${one}` }, `${table}.${one}`)]);
}

const withRegion = (seen, name) => [
  [change(seen, "Move it", `metactl migrate ${name} --dry-run`, "migrate", { region_ids: [name] }), "to the datanode that has most room"],
];

const withLost = (seen, name) => [
  [withCommands("`systemctl status datanode-agent`"), "on its host: why it does not run"],
  [change(seen, "Forget it", `metactl forget ${name}`, "forget", { node_id: name }), "take it off the books, if it never comes back"],
];

function withLiving(seen, name, status) {
  const scope = `node/${name}`;
  return [
    ["draining", "drained"].includes(status)
      ? [change(seen, "End its drain", `metactl drain ${name} --undo`, "drain", { node_id: name, undo: true }), "let it have regions again"]
      : [change(seen, "Drain it", `metactl drain ${name} --dry-run`, "drain", { node_id: name }), "what moving all its regions away would do"],
    seen.pauses.includes(scope)
      ? [change(seen, "Resume", `metactl resume ${scope}`, "resume", { scope }), "fail it over again when it is lost"]
      : [change(seen, "Pause", `metactl pause ${scope} --for 10m --reason maintenance`, "pause", { scope }, FOR_A_TIME), "no failover of it for a time"],
    seen.acts && [change(seen, "Move regions to it", "", "migrate", { to: name }, [["region_ids", "Regions, such as 1.0, cpu.0, or cpu for all of it", ""]]), "one or more"],
  ].filter(Boolean);
}
