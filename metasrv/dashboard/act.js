// What somebody does here: he fills in what is missing, reads the plan, and says yes, as with the command.
import { h } from "/dashboard/draw.js";

const STEPS_MAX = 20;
const dialog = document.body.appendChild(h("dialog", { "aria-labelledby": "act" }));
let turn = 0; // of those who opened the dialog: an answer for one who left it is not shown
const region = (id) => `${BigInt(id) >> 32n}.${BigInt(id) & 0xffffffffn}`;
const lasting = (plan) => plan.summary.replace(/[\d,.]+ s\b/g, ""); // that seconds pass changes no plan

function button(label, act) {
  const made = h("button", { type: "button" }, label);
  made.addEventListener("click", act);
  return made;
}

/** To leave comes first, so that Enter alone changes nothing. */
const focus = () => (dialog.querySelector("input") ?? dialog.querySelector(".choices button")).focus();

/** One page of the dialog. */
function show(title, content, leave, next) {
  dialog.replaceChildren(h("h2", { id: "act" }, title), ...content, h("p", { class: "choices" }, button(leave, () => dialog.close()), next));
  if (!dialog.open) dialog.showModal();
  focus();
}

/** `change` is what a button of the page holds; `ask` sends it to whoever serves the page. */
export function carryOut({ label, name, given, asks }, ask) {
  const mine = ++turn;
  let id = crypto.randomUUID(); // however often it is sent, it is done once
  let sent = false; // then it may be done already, and its plan is gone
  const send = (dryRun, shown = "") => ask("/v1/operate", { name, arguments: given, dry_run: dryRun, request_id: id, shown });
  const stays = () => dialog.open && turn === mine;

  /** A button for the next step. What is refused is told beside it. */
  const step = (text, work) => {
    const made = button(text, async () => {
      made.disabled = true;
      dialog.querySelector("[role=alert]")?.remove();
      try {
        await work();
      } catch (error) {
        if (error.final) [id, sent] = [crypto.randomUUID(), false]; // a refusal stands for its id
        made.disabled = false;
        made.parentNode.before(h("p", { role: "alert" }, error.message));
        if (stays()) focus(); // the button lost it when it was disabled
      }
    });
    return made;
  };
  const act = async (shown) => {
    dialog.querySelector(".choices button").textContent = "Close"; // it cannot be left undone any more
    const now = sent ? shown : await send(true);
    if (lasting(now) !== lasting(shown)) return offer(now, "The plan has changed meanwhile, and nothing was done.");
    const again = sent;
    sent = true;
    const done = await send(false, again ? shown.summary : ""); // then metasrv compares the plans, unless it is done
    if (stays()) show(label, [h("p", null, `${done.committed ? "Committed" : "Nothing to do"}: ${done.summary}`)], "Close");
  };
  const plan = async () => {
    for (const { name: field, value } of dialog.querySelectorAll("input")) given[field] = field === "region_ids" ? value.trim().split(/[\s,]+/) : value;
    offer(await send(true));
  };
  const offer = (found, warning) => {
    if (!stays()) return;
    const steps = found.steps.slice(0, STEPS_MAX).map((one) => h("li", null, `region ${region(one.region_id)}: ${one.from_node} → ${one.to_node}`));
    const more = found.steps.length - steps.length;
    const content = [h("p", { class: "plan" }, found.summary), h("ul", null, steps, more > 0 && h("li", null, `and ${more} more`))];
    show(label, warning ? [h("p", { role: "alert" }, warning), ...content] : content, "Leave it", step("Do it", () => act(found)));
  };
  const inputs = asks.map(([field, what, value]) => h("label", null, what, h("input", { name: field, value, autocomplete: "off" })));
  const first = step("Show the plan", plan);
  for (const input of inputs) input.addEventListener("keydown", ({ key }) => key === "Enter" && first.click());
  show(label, inputs, "Leave it", first);
  if (!asks.length) first.click();
}
