// Asks for the summary once a second, and shows it: the overview, or behind #dn-1 or #1.0 why a datanode or a region is as it is.
import { carryOut } from "/dashboard/act.js";
import { leaseLeft, morph, overview, subject, unanswered } from "/dashboard/draw.js";

const EVERY_MS = 1000, EXPLAIN_MS = 3000, HIDDEN_MS = 10000, PATIENCE_MS = 8000, ACT_MS = 15000, TICK_MS = 200;
const page = document.getElementById("page");
let seen = null; // the last summary
let trueAt = 0; // when it was true, by performance.now()
let failedAt = 0; // since when there is no answer
let refused = ""; // why, where there was one
let sentences = { of: "", lines: [], error: "", at: 0 };
let next = 0;

// The address that `metactl dashboard` prints ends in a key. Whoever has it may act here, so it does not stay there.
const [, given] = /^#key=([\w-]+)$/.exec(location.hash) ?? [];
if (given) {
  sessionStorage.setItem("key", given);
  history.replaceState(null, "", "/");
}
const key = sessionStorage.getItem("key");

// The id of a region in a plan may have more digits than a number keeps.
const exactly = (name, value, written) => (name === "region_id" && written?.source) || value;

async function ask(path, body) {
  const asked = { headers: key ? { "x-key": key } : {}, signal: AbortSignal.timeout(body ? ACT_MS : PATIENCE_MS) };
  const reply = await fetch(path, body ? { ...asked, method: "POST", body: JSON.stringify(body) } : asked);
  const found = JSON.parse(await reply.text(), body && exactly);
  if (!reply.ok) throw Object.assign(new Error(found.error.message ?? found.error), { refused: reply.status === 403, final: reply.status < 500 });
  return [found, Number(reply.headers.get("age-ms"))];
}

// Behind the # is a datanode's name, a region, or nothing: the page makes commands of it, and a link may come from anybody.
const named = () => /^#([a-z0-9][a-z0-9-]*|\d+\.\d+)$/.exec(location.hash)?.[1] ?? "";

function subjectOf(name) {
  const [table, partition] = name.split(".");
  return partition ? `region_id=${(BigInt(table) << 32n) | BigInt(partition)}` : `node_id=${encodeURIComponent(name)}`;
}

async function explain(name) {
  try {
    const [found] = await ask(`/v1/explain?${subjectOf(name)}`);
    sentences = { of: name, lines: found.sentences, error: "", at: performance.now() };
  } catch (error) {
    sentences = { of: name, lines: sentences.of === name ? sentences.lines : [], error: error.message, at: performance.now() };
  }
}

async function look() {
  clearTimeout(next);
  const askedAt = performance.now();
  try {
    const [found, ageMs] = await ask("/v1/overview");
    seen = { ...found, acts: Boolean(key) };
    trueAt = performance.now() - ageMs;
    failedAt = 0;
    refused = "";
    const name = named();
    if (name && (sentences.of !== name || performance.now() - sentences.at > EXPLAIN_MS)) await explain(name);
  } catch (error) {
    failedAt ||= askedAt;
    refused = error.refused ? error.message : "";
  }
  show();
  clearTimeout(next);
  next = setTimeout(look, document.hidden ? HIDDEN_MS : EVERY_MS);
}

function show() {
  const parts = failedAt ? [unanswered(seen, performance.now() - failedAt, refused)] : [];
  if (seen && named()) parts.push(subject(seen, named(), sentences));
  else if (seen) parts.push(...overview(seen));
  if (parts.length) morph(page, parts);
  const worst = seen?.findings[0];
  document.title = failedAt ? "no answer – metasrv" : worst && worst.level !== "later" ? `! ${worst.what}` : "metasrv";
  tick();
}

/** Leases run out between two answers. */
function tick() {
  for (const bar of document.querySelectorAll("progress[data-silent]")) {
    const left = leaseLeft(Number(bar.dataset.silent) + performance.now() - trueAt, bar.max);
    bar.value = left;
    bar.nextElementSibling.textContent = left ? `${(left / 1000).toFixed(1)} s left` : "lease over";
  }
}

document.addEventListener("click", (event) => {
  const chosen = event.target.closest("button.act");
  if (chosen) carryOut(JSON.parse(chosen.dataset.change), async (path, body) => (await ask(path, body))[0]);
});
document.addEventListener("click", async (event) => {
  const command = event.target.closest("button.command");
  if (!command) return;
  getSelection().selectAllChildren(command.firstChild); // to be copied by hand where the browser refuses
  try {
    await navigator.clipboard.writeText(command.firstChild.textContent);
    command.dataset.said = "copied";
  } catch {
    command.dataset.said = "selected";
  }
  setTimeout(() => delete command.dataset.said, 1500);
});
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && named() && !document.querySelector("dialog[open]")) location.hash = "";
});
document.addEventListener("visibilitychange", () => document.hidden || look());
addEventListener("hashchange", () => {
  if (location.hash.startsWith("#key=")) location.reload();
  scrollTo(0, 0);
  look();
});
setInterval(tick, TICK_MS);
look();
