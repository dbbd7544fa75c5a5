// <skein-terminal namespace="…" pod="…" container="…"> runs a shell in a Pod while it is in the
// document. Output only ever becomes text nodes. The page can cancel the event "reconnect".
import { COLORS, MAX_SCROLLBACK, Screen } from "./terminal-screen.js";

const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];
const CHUNK = 16384; // bytes of input per message
const CURSOR_KEYS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };
const KEYS = {
  Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b", Insert: "\x1b[2~", Delete: "\x1b[3~", PageUp: "\x1b[5~", PageDown: "\x1b[6~",
  F1: "\x1bOP", F2: "\x1bOQ", F3: "\x1bOR", F4: "\x1bOS", F5: "\x1b[15~", F6: "\x1b[17~", F7: "\x1b[18~", F8: "\x1b[19~", F9: "\x1b[20~", F10: "\x1b[21~",
};

function element(tag, className, properties) {
  return Object.assign(document.createElement(tag), { className }, properties);
}

// keySequence returns the input for a key, or nothing if the browser handles the key.
function keySequence(event, applicationKeys) {
  const { key, ctrlKey, altKey, shiftKey } = event;
  if (event.isComposing || event.metaKey || (shiftKey && (key === "Tab" || key === "Insert"))) return;
  if (CURSOR_KEYS[key]) {
    const modifiers = 1 + shiftKey + 2 * altKey + 4 * ctrlKey;
    return (modifiers > 1 ? `\x1b[1;${modifiers}` : applicationKeys ? "\x1bO" : "\x1b[") + CURSOR_KEYS[key];
  }
  if (KEYS[key]) return (altKey ? "\x1b" : "") + KEYS[key];
  if (ctrlKey && !altKey && /^[a-uw-z@[\\\]^_ ]$/.test(key)) return String.fromCharCode(key.charCodeAt(0) & 31); // Ctrl+V pastes
  if (altKey && !ctrlKey && /^[a-z.]$/.test(key)) return "\x1b" + key;
}

// drawLine returns the element for a line, with the cursor in column cursor.
function drawLine(cells, cursor = -1) {
  const line = element("div", "");
  let end = cells.length;
  while (end > cursor + 1 && cells[end - 1].text === " " && !cells[end - 1].style.background && !cells[end - 1].style.inverse) end--;
  for (let x = 0; x < end;) {
    const start = x, { style, wide } = cells[x];
    let text = cells[x++].text;
    while (x < end && !wide && !cells[x].wide && start !== cursor && x !== cursor && cells[x].style === style) text += cells[x++].text;
    const span = element("span", "", { textContent: text });
    for (const [name, on] of Object.entries({ ...style, wide, cursor: start === cursor })) if (on === true) span.classList.add("term-" + name);
    const [color, background] = style.inverse ? [style.background, style.color] : [style.color, style.background];
    // Black would be unreadable on the terminal's own background.
    if (color) span.style.color = color === COLORS[0] && !background && !style.inverse ? COLORS[8] : color;
    if (background) span.style.backgroundColor = background;
    line.append(span);
  }
  return line;
}

class Terminal extends HTMLElement {
  #history = element("div", "");
  #lines = element("div", "");
  #view = element("div", "term-view", { tabIndex: 0, role: "log", ariaLabel: "Terminal output", ariaLive: "off" });
  #input = element("textarea", "term-input", { ariaLabel: "Terminal input. Shift+Tab leaves the terminal.", spellcheck: false, autocapitalize: "off" });
  #probe = element("span", "term-probe", { textContent: "0".repeat(20), ariaHidden: "true" });
  #status = element("span", "", { role: "status" });
  #again = element("button", "", { type: "button", textContent: "Reconnect", hidden: true });
  #observer = new ResizeObserver(() => this.#resize());
  #screen;
  #socket;
  #frame = 0;

  constructor() {
    super();
    const input = this.#input, view = this.#view;
    view.append(this.#history, this.#lines);
    this.#again.addEventListener("click", () => {
      if (this.dispatchEvent(new Event("reconnect", { bubbles: true, cancelable: true }))) this.#connect();
    });
    view.addEventListener("click", () => getSelection().isCollapsed && input.focus({ preventScroll: true }));
    view.addEventListener("keydown", (event) => { // typing after selecting text
      if (!event.ctrlKey && !event.metaKey && event.key.length === 1) input.focus({ preventScroll: true });
      event.stopPropagation();
    });
    input.addEventListener("keydown", (event) => {
      event.stopPropagation(); // the page's shortcuts do not apply
      const sequence = keySequence(event, this.#screen.applicationKeys);
      if (sequence === undefined) return;
      event.preventDefault();
      this.#type(sequence);
    });
    for (const name of ["input", "compositionend"]) {
      input.addEventListener(name, (event) => {
        if (event.isComposing) return;
        this.#type(input.value.replaceAll("\n", "\r"));
        input.value = "";
      });
    }
    this.addEventListener("paste", (event) => {
      event.preventDefault();
      // Without escapes, the text cannot end the bracketed paste early.
      const text = event.clipboardData.getData("text/plain").replace(/\r?\n/g, "\r").replaceAll("\x1b", "");
      this.#type(this.#screen.bracketedPaste ? `\x1b[200~${text}\x1b[201~` : text);
    });
  }

  connectedCallback() {
    const bar = element("div", "term-bar");
    bar.append(this.#status, this.#again);
    this.replaceChildren(this.#view, this.#input, this.#probe, bar);
    this.#connect();
    this.#observer.observe(this.#view);
  }

  disconnectedCallback() {
    this.#observer.disconnect();
    this.#socket.onclose = this.#socket.onmessage = null;
    this.#socket.close();
  }

  #size() {
    const cell = this.#probe.getBoundingClientRect();
    if (cell.width === 0) return { columns: this.#screen?.columns ?? 80, rows: this.#screen?.rows ?? 24 }; // not displayed
    return {
      columns: Math.max(10, Math.floor(this.#lines.clientWidth / (cell.width / 20))),
      rows: Math.max(2, Math.floor(this.#view.clientHeight / cell.height)),
    };
  }

  #resize() {
    const size = this.#size();
    if (size.columns === this.#screen.columns && size.rows === this.#screen.rows) return;
    this.#screen.resize(size.columns, size.rows);
    this.#send({ resize: size });
    this.#redraw();
  }

  #connect() {
    const pod = { kind: "pod", namespace: this.getAttribute("namespace") ?? "", name: this.getAttribute("pod") };
    this.#status.textContent = "Connecting…";
    this.#again.hidden = true;
    const { columns, rows } = this.#size();
    const screen = (this.#screen = new Screen(columns, rows, (text) => this.#sendInput(text)));
    const socket = (this.#socket = new WebSocket(new URL("shell", import.meta.url).href.replace(/^http/, "ws")));
    socket.binaryType = "arraybuffer";
    socket.onopen = () => {
      const size = { columns: screen.columns, rows: screen.rows };
      this.#send({ start: { pod, container: this.getAttribute("container") ?? "", command: SHELL, stdin: true, tty: true, size } });
      this.#status.textContent = `Connected to ${pod.name}. Shift+Tab leaves the terminal.`;
      this.#input.focus({ preventScroll: true });
    };

    // The stream consists of Connect envelopes: a byte of flags, a length and a JSON message.
    const decoder = new TextDecoder();
    let buffer = new Uint8Array(), result = "";
    socket.onmessage = ({ data }) => {
      const joined = new Uint8Array(buffer.length + data.byteLength);
      joined.set(buffer);
      joined.set(new Uint8Array(data), buffer.length);
      for (buffer = joined; buffer.length >= 5;) {
        const end = 5 + new DataView(buffer.buffer, buffer.byteOffset).getUint32(1);
        if (buffer.length < end) break;
        const message = JSON.parse(new TextDecoder().decode(buffer.subarray(5, end)));
        buffer = buffer.subarray(end);
        const output = message.stdout ?? message.stderr;
        if (output) screen.write(decoder.decode(Uint8Array.from(atob(output), (c) => c.charCodeAt(0)), { stream: true }));
        if ("exitCode" in message) result = `The shell exited with code ${message.exitCode}.`;
        if (message.error) result = `The shell ended: ${message.error.message ?? message.error.code}`;
      }
      this.#redraw();
    };
    socket.onclose = ({ code }) => {
      this.#status.textContent = result || (code === 4401 ? "Your session has ended." : "The connection was lost.");
      this.#again.hidden = false;
      screen.cursorVisible = false;
      this.#redraw();
    };
  }

  #send(message) {
    if (this.#socket.readyState !== WebSocket.OPEN) return;
    const body = new TextEncoder().encode(JSON.stringify(message)), envelope = new Uint8Array(5 + body.length);
    new DataView(envelope.buffer).setUint32(1, body.length);
    envelope.set(body, 5);
    this.#socket.send(envelope);
  }

  #sendInput(text) {
    const bytes = new TextEncoder().encode(text);
    for (let i = 0; i < bytes.length; i += CHUNK) this.#send({ stdin: btoa(String.fromCharCode(...bytes.subarray(i, i + CHUNK))) });
  }

  #type(text) {
    this.#sendInput(text);
    this.#view.scrollTop = this.#view.scrollHeight;
  }

  #redraw() {
    this.#frame ||= requestAnimationFrame(() => {
      this.#frame = 0;
      const screen = this.#screen, view = this.#view, history = this.#history;
      const following = view.scrollHeight - view.scrollTop - view.clientHeight < 8;
      history.append(...screen.scrolledOff.splice(0).map((cells) => drawLine(cells)));
      for (let n = history.childElementCount; n > MAX_SCROLLBACK; n--) history.firstChild.remove();
      const cursor = screen.cursorVisible ? Math.min(screen.x, screen.columns - 1) : -1;
      screen.lines.forEach((cells, y) => {
        const line = drawLine(cells, y === screen.y ? cursor : -1), old = this.#lines.children[y];
        if (!old) this.#lines.append(line);
        else if (!old.isEqualNode(line)) old.replaceWith(line); // an unchanged line keeps its selection
      });
      while (this.#lines.childElementCount > screen.rows) this.#lines.lastChild.remove();
      if (following) view.scrollTop = view.scrollHeight;
    });
  }
}

customElements.define("skein-terminal", Terminal);
