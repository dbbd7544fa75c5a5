// The script of the dashboard. The server renders all HTML and escapes its data. This script keeps
// the page current, confirms actions and shows logs, and it inserts all other data as text.

const build = document.documentElement.dataset.build;
const $ = (selector, root = document) => root.querySelector(selector);

function element(tag, className, text) {
  const out = document.createElement(tag);
  if (className) out.className = className;
  if (text) out.textContent = text;
  return out;
}

function debounce(milliseconds, run) {
  let timer;
  return () => {
    clearTimeout(timer);
    timer = setTimeout(run, milliseconds);
  };
}

// urlWith returns a URL with this page's build and the given parameters.
function urlWith(base, params = {}) {
  const url = new URL(base, location.href);
  for (const [name, value] of Object.entries({ ...params, build })) url.searchParams.set(name, value);
  return url;
}

// errorMessage extracts the message of a failed response. A node that cannot reach the leader
// responds with the JSON of an RPC error, and a proxy that cannot reach the node with a page.
async function errorMessage(response) {
  const type = response.headers.get("Content-Type") ?? "", text = await response.text();
  if (type.startsWith("application/json")) return JSON.parse(text).message;
  if (!type.startsWith("text/html")) return text;
  return $("h1", new DOMParser().parseFromString(text, "text/html"))?.textContent ?? `HTTP status ${response.status}`;
}

function post(url, params, signal) {
  return fetch(urlWith(url), { method: "POST", body: new URLSearchParams(params), signal }).then(async (response) => {
    if (response.status === 401) throw new Error('The session has ended. Run "skein open" to sign in again.');
    if (response.ok) return response;
    throw new Error(await errorMessage(response));
  });
}

// Updating the page

// morph makes the children of target equal to those of source. It reuses nodes, so that focus,
// selections and scroll positions survive. It matches elements by ID, and otherwise by position.
function morph(target, source) {
  const wanted = new Set([...source.children].map((child) => child.id));
  const byID = new Map();
  for (const child of [...target.children]) {
    if (child.id && wanted.has(child.id)) byID.set(child.id, child);
    else if (child.id) child.remove();
  }
  let next = target.firstChild;
  for (const node of [...source.childNodes]) {
    const match = node.id ? byID.get(node.id) : next && !next.id && next;
    if (!match || match.nodeName !== node.nodeName) {
      target.insertBefore(node, next);
      continue;
    }
    // Moving an element would reset it, so the unnamed nodes before it are removed instead.
    while (next && next !== match && !next.id) {
      const extra = next;
      next = next.nextSibling;
      extra.remove();
    }
    if (match === next) next = next.nextSibling;
    else target.insertBefore(match, next);
    update(match, node);
  }
  while (next) {
    const extra = next;
    next = next.nextSibling;
    extra.remove();
  }
}

function update(node, source) {
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (node.data !== source.data) node.data = source.data;
    return;
  }
  if (node.hasAttribute("data-keep") || node.isEqualNode(source)) return;
  for (const { name } of [...node.attributes]) {
    if (name !== "open" && !source.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of source.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  morph(node, source);
}

// hasUnsavedWork reports whether reloading the page would lose a manifest, a shell or an action.
const hasUnsavedWork = () => Boolean($("#manifest")?.value || $("skein-terminal") || $("#confirm").open);

// reloadAfterUpgrade reloads at most every ten seconds, in case requests reach different builds.
function reloadAfterUpgrade() {
  if (hasUnsavedWork() || Date.now() - sessionStorage.getItem("skein-reloaded") < 10_000) {
    $("#upgraded").hidden = false;
    return;
  }
  sessionStorage.setItem("skein-reloaded", Date.now());
  location.reload();
}

// A Stream receives server-sent events while the tab is visible, and reconnects after errors.
// Browsers allow only six connections per host, so hidden tabs must not hold any.
class Stream {
  constructor(url, handlers) {
    Object.assign(this, { url, handlers, enabled: true });
    document.addEventListener("visibilitychange", () => this.enabled && this.open());
    addEventListener("pagehide", () => this.close());
    addEventListener("pageshow", (event) => event.persisted && this.enabled && this.open());
    this.open();
  }

  open() {
    this.close();
    this.enabled = true;
    if (document.hidden) return;
    this.source = new EventSource(this.url());
    for (const [name, handle] of Object.entries({ ...this.handlers, reload: () => { this.stop(); reloadAfterUpgrade(); } })) {
      this.source.addEventListener(name, (event) => handle(event.data && JSON.parse(event.data)));
    }
    this.source.onerror = () => {
      this.close();
      this.retry = setTimeout(() => this.open(), 1500);
    };
  }

  close() {
    clearTimeout(this.retry);
    this.source?.close();
  }

  stop() {
    this.enabled = false;
    this.close();
  }
}

function showConnection(tone, text) {
  const indicator = $("#connection");
  indicator.className = `state ${tone}`;
  if (indicator.textContent !== text) indicator.textContent = text;
  document.body.classList.toggle("offline", tone === "bad");
}

let updatedAt = new Date();
let watchdog;

function updated() {
  updatedAt = new Date();
  showConnection(...($("#stale") ? ["warning", "No leader"] : ["good", "Live"]));
  clearTimeout(watchdog);
  watchdog = setTimeout(() => { // the server sends an event every few seconds
    if (document.hidden || !updates.enabled) return;
    disconnected();
    updates.open();
  }, 20_000);
}

// disconnected checks whether the session has ended, which an EventSource does not reveal.
async function disconnected() {
  showConnection("bad", `Offline since ${updatedAt.toLocaleTimeString()}`);
  const response = await fetch("static/icon.svg", { cache: "no-store" }).catch(() => null);
  if (response?.status !== 401) return;
  updates.stop();
  showConnection("bad", "Session ended");
  if (!$("#manifest")?.value) location.reload(); // the response explains how to sign in
}

const updates = new Stream(() => urlWith(location.href), {
  content(html) {
    const template = document.createElement("template");
    template.innerHTML = html;
    morph($("#content"), template.content);
    if ($("#logs") && !$("#logs").started) startLogs($("#logs"));
    for (const listener of document.querySelectorAll("#logs, #confirm")) listener.oncontent?.();
    updated();
  },
  unchanged: updated,
  error: disconnected,
});

// Filters are parameters of the page's URL, and the server applies them.
const reopen = debounce(120, () => updates.open());
document.addEventListener("input", ({ target }) => {
  if (!target.matches("[data-query]")) return;
  const url = new URL(location.href);
  if (target.value) url.searchParams.set(target.name, target.value);
  else url.searchParams.delete(target.name);
  history.replaceState(null, "", url);
  if (target.name === "ns") {
    for (const link of document.querySelectorAll(".bar nav a")) link.search = new URLSearchParams(target.value && { ns: target.value });
  }
  reopen();
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey || !$("#filter")) return;
  if (event.target.closest("input, textarea, select, dialog, skein-terminal")) return;
  event.preventDefault();
  $("#filter").focus();
});

const clearToast = debounce(5000, () => $("#toast").replaceChildren());
function toast(text) {
  $("#toast").textContent = text;
  clearToast();
}

document.addEventListener("click", ({ target }) => {
  if (target.matches("[data-action]")) confirmAction(target);
  if (target.matches("[data-copy]")) {
    navigator.clipboard.writeText(target.previousElementSibling.textContent)
      .then(() => toast("Copied."), () => toast("The browser does not allow copying."));
  }
});

// Charts

document.addEventListener("pointermove", ({ target, clientX }) => {
  const chart = target.closest?.("svg[data-values]");
  $("#readout")?.remove();
  if (!chart) return;
  const box = chart.getBoundingClientRect();
  const values = chart.dataset.values.split("|");
  const index = Math.max(0, Math.min(values.length - 1, Math.floor((clientX - box.left) / box.width * values.length)));
  const time = new Date(Number(chart.dataset.start) + index * chart.dataset.step).toLocaleTimeString([], { timeStyle: "short" });
  const readout = element("div", "", `${time} · ${values[index] || "no data"}`);
  readout.id = "readout";
  Object.assign(readout.style, { left: `${clientX}px`, top: `${box.top + 12}px` });
  $("#main").append(readout);
});

// Actions

async function* jsonLines(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk; !(chunk = await reader.read()).done;) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    yield* lines.map((line) => JSON.parse(line));
  }
}

const failureText = ({ message, hint }) => (hint ? `${message}\nHint: ${hint}` : message);

function showPlan({ lines, question }) {
  $("#confirm-plan").hidden = lines.length === 0;
  $("#confirm-plan").replaceChildren(...lines.flatMap(({ title, text }) => [element("dt", "", title), element("dd", "", text)]));
  $("#confirm-question").textContent = question;
}

function confirmAction(button) {
  const { action, title, effect, command, replicas, disruptive, basis } = button.dataset;
  const dialog = $("#confirm"), input = $("input", dialog), submit = $("#confirm-submit");
  const progress = $("#confirm-progress"), failure = $("#confirm-failure");
  const request = new AbortController();
  $("#confirm-title").textContent = title;
  $("#confirm-effect").textContent = effect;
  $("#confirm-replicas").hidden = input.disabled = replicas === undefined;
  input.value = replicas ?? "";
  let confirmed = ""; // the plan that the user has seen, or the number of replicas whose warnings they have
  input.oninput = () => {
    $("code", dialog).textContent = command + input.value;
    if (!confirmed) return;
    confirmed = "";
    submit.textContent = button.textContent;
    failure.hidden = true;
  };
  input.oninput();
  Object.assign(submit, { textContent: button.textContent, className: disruptive === undefined ? "primary" : "primary bad", ariaDisabled: null });
  progress.hidden = failure.hidden = true;
  progress.textContent = "";
  showPlan({ lines: [], question: "" });
  $("#confirm-cancel").onclick = () => dialog.close();
  dialog.onclose = () => request.abort();

  // A new plan is shown only on request, so that none replaces the one that the user is about to confirm.
  const currentBasis = () => document.getElementById(button.id)?.dataset.basis;
  let shownBasis;
  function discardPlan() {
    confirmed = "";
    showPlan({ lines: [], question: "" });
    submit.textContent = "Show the plan again";
  }
  dialog.oncontent = () => {
    const showsPlan = dialog.open && basis && confirmed && !submit.ariaDisabled;
    if (!showsPlan || currentBasis() === shownBasis) return;
    discardPlan();
    Object.assign(failure, { hidden: false, textContent: "The project has changed, so the plan was out of date." });
  };

  $("form", dialog).onsubmit = async (event) => {
    event.preventDefault();
    if (submit.ariaDisabled) return;
    submit.ariaDisabled = "true";
    failure.hidden = true;
    if (!confirmed) shownBasis = currentBasis();
    try {
      for await (const step of jsonLines(await post(action, { replicas: input.value, confirmed }, request.signal))) {
        if (step.failure) {
          if (basis) discardPlan();
          throw new Error(failureText(step.failure));
        }
        if (step.plan) {
          confirmed = step.plan.request;
          submit.textContent = button.textContent;
          showPlan(step.plan);
          submit.ariaDisabled = null;
          return;
        }
        if (step.confirm) {
          confirmed = input.value;
          submit.textContent = `${button.textContent} anyway`;
          throw new Error(step.confirm);
        }
        if (step.done) {
          dialog.close();
          toast(step.done);
          return;
        }
        progress.hidden = false;
        progress.append(`${step.line}\n`);
        progress.scrollTop = progress.scrollHeight;
      }
      throw new Error("The connection was lost. The change may or may not have been made.");
    } catch (error) {
      if (request.signal.aborted) return;
      Object.assign(failure, { hidden: false, textContent: error.message });
      submit.ariaDisabled = null;
    }
  };
  dialog.showModal();
  (input.disabled ? $("#confirm-cancel") : input).focus();
  input.select();
  if (basis) $("form", dialog).requestSubmit(); // without a confirmed plan, this changes nothing
}

// Apply

async function submitManifest(form, button) {
  if (form.ariaBusy) return;
  const result = $("#apply-result");
  form.ariaBusy = "true";
  try {
    result.innerHTML = await (await post("apply", new FormData(form, button))).text();
  } catch (error) {
    result.replaceChildren(element("p", "failure", error.message));
  }
  form.ariaBusy = null;
  result.focus();
  const line = /^manifest:(\d+):/.exec($(".failure", result)?.textContent)?.[1];
  if (line) selectLine(form.manifest, Number(line));
}

// selectLine shows where an error is, because a textarea has no line numbers.
function selectLine(textarea, number) {
  const lines = textarea.value.split("\n");
  const start = lines.slice(0, number - 1).reduce((sum, line) => sum + line.length + 1, 0);
  textarea.focus();
  textarea.setSelectionRange(start, start + (lines[number - 1]?.length ?? 0));
  textarea.scrollTop = textarea.scrollHeight * (number - 1) / lines.length - textarea.clientHeight / 2;
}

$("#apply")?.addEventListener("input", () => {
  if ($("#apply-changes")) $("#apply-result").replaceChildren(element("p", "card empty", "The input has changed. Show the diff again."));
});

// Shell

function openShell(form) {
  const { pod, container } = Object.fromEntries(new FormData(form));
  const namespace = $("#shell").dataset.namespace;
  const terminal = document.createElement("skein-terminal");
  for (const [name, value] of Object.entries({ namespace, pod, container })) {
    if (value) terminal.setAttribute(name, value);
  }
  $("#terminal").replaceChildren(terminal);
  $("#shell-command").hidden = false;
  $("#shell-command code").textContent = `skein exec -it ${pod} -n ${namespace}${container ? ` -c ${container}` : ""} -- sh`;
}

// If the terminal's Pod no longer runs, the shell opens in the selected one.
document.addEventListener("reconnect", (event) => {
  const form = $("#shell-form");
  const running = [...form.pod?.options ?? []].map((option) => option.value);
  if (running.includes(event.target.getAttribute("pod"))) return;
  event.preventDefault();
  if (running.length) openShell(form);
  else toast("No Pod is running.");
});

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.matches("#apply, #shell-form, #logs form")) event.preventDefault();
  if (form.matches("#apply")) submitManifest(form, event.submitter);
  if (form.matches("#shell-form")) openShell(form);
});

// Logs

const maxLogLines = 2000;
const timeOfDay = new Intl.DateTimeFormat([], { timeStyle: "medium", hourCycle: "h23" });
const dayAndTime = new Intl.DateTimeFormat([], { dateStyle: "short", timeStyle: "medium", hourCycle: "h23" });
const shellQuote = (text) => `'${text.replaceAll("'", "'\\''")}'`;

const isOutput = (line) => !line.notice;

function logRow({ time = 0, pod = "", container, text, stderr, notice }, withContainer) {
  if (notice) return element("div", "notice", text);
  const row = element("div", stderr && "stderr");
  const source = element("span", "source", withContainer ? `${pod}/${container}` : pod);
  source.style.setProperty("--hue", [...pod].reduce((hue, c) => (hue * 31 + c.charCodeAt(0) * 47) % 360, 0));
  const today = new Date(time).toDateString() === new Date().toDateString();
  row.append(element("time", "", (today ? timeOfDay : dayAndTime).format(time)), " ", source, " ", text);
  return row;
}

function startLogs(section) {
  section.started = true;
  const form = $("form", section), log = $("#log"), pause = $("#logs-pause");
  let pending = [], skipped = 0, tail = 0, timer, knownPods;
  const startedPods = () => $("#started-pods")?.textContent.split(" ") ?? [];

  // Lines are drawn in batches and only the newest are kept, so that a flood cannot freeze the page.
  function draw() {
    timer = null;
    if (pause.ariaPressed === "true") return;
    const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
    if (pending.some(isOutput)) $(".none", log)?.remove();
    log.append(...pending.map((line) => logRow(line, Boolean(form.container))));
    pending = [];
    $(".skipped", log)?.remove();
    for (; log.childElementCount > maxLogLines; skipped++) log.firstChild.remove();
    const omitted = [
      tail && `This log begins with the last ${tail.toLocaleString("en")} lines of each container. To find earlier ones, use the filter or the command below.`,
      skipped && `${skipped} earlier lines are not shown.`,
    ].filter(Boolean).join(" ");
    if (omitted) log.prepend(element("div", "notice skipped", omitted));
    if (atEnd) log.scrollTop = log.scrollHeight;
  }

  function add(lines) {
    pending = pending.concat(lines);
    skipped += pending.splice(0, Math.max(0, pending.length - maxLogLines)).length;
    timer ??= setTimeout(draw, 100);
  }

  function url() {
    const { since, container } = Object.fromEntries(new FormData(form));
    const grep = form.grep.value && `(?i)${form.grep.value}`;
    $(".command code", section).textContent = [`skein logs -f ${section.dataset.ref}`,
      container && `-c ${container}`, since && `--since ${since}`, grep && `--grep ${shellQuote(grep)}`].filter(Boolean).join(" ");
    return urlWith(section.dataset.source, { grep, since, container: container ?? "" });
  }

  const hasOutput = () => Boolean($("time", log)) || pending.some(isOutput);
  const explainEmpty = debounce(500, () => {
    if (!stream.enabled || hasOutput()) return;
    log.prepend(element("div", "notice none", form.grep.value ? "No line matches the filter so far." : "No lines so far."));
  });

  const stream = new Stream(url, {
    start() { // every stream begins with the past lines
      [pending, skipped, tail, pause.ariaPressed] = [[], 0, 0, "false"];
      knownPods = startedPods();
      log.replaceChildren();
      explainEmpty();
    },
    cut(lines) {
      tail = lines;
    },
    lines: add,
    end(failure) {
      stream.stop();
      $(".none", log)?.remove();
      const ending = form.grep.value && !hasOutput() ? "No line matches the filter." : "End of the log.";
      add([{ notice: true, text: failure ? failureText(failure) : ending }]);
      section.oncontent();
    },
  });
  section.oncontent = () => { // such as the next run of a CronJob
    if (!stream.enabled && knownPods && startedPods().some((pod) => !knownPods.includes(pod))) stream.open();
  };
  form.addEventListener("input", debounce(300, () => stream.open()));
  pause.onclick = () => {
    pause.ariaPressed = String(pause.ariaPressed !== "true");
    draw();
  };
}

if ($("#logs")) startLogs($("#logs"));
