// Screen interprets the subset of xterm's control sequences that shells, top and vi use. It has no
// access to the page. It ignores sequences that would set a title, a link or the clipboard.

const PLAIN = Object.freeze({});
const BLANK = Object.freeze({ text: " ", style: PLAIN });
const MAX_PARAMETERS = 128; // characters in one control sequence
const MAX_CELL = 16; // code units in one cell, including combining marks
export const MAX_SCROLLBACK = 2000;

const LINE_DRAWING = { j: "┘", k: "┐", l: "┌", m: "└", n: "┼", q: "─", t: "├", u: "┤", v: "┴", w: "┬", x: "│", a: "▒", "`": "◆", "~": "·" };
const FLAGS = { 1: "bold", 2: "faint", 3: "italic", 4: "underline", 7: "inverse" };
export const COLORS = ["#1c2128", "#ff7b72", "#56d364", "#e3b341", "#6cb6ff", "#d2a8ff", "#56d4dd", "#c9d1d9",
  "#8b949e", "#ffa198", "#7ee787", "#f2cc60", "#96d0ff", "#e2c5ff", "#b3f0ff", "#ffffff"];
const COMBINING = /[\p{Mn}\p{Me}\p{Cf}]/u;
const WIDE = /[\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{20000}-\u{3fffd}\p{Emoji_Presentation}]/u;

const clamp = (n, low, high) => Math.min(Math.max(n, low), high);
const rgb = (...parts) => `rgb(${parts.map((n) => clamp(n || 0, 0, 255)).join(",")})`;

function indexedColor(n) {
  if (n < 16) return COLORS[n];
  if (n >= 232) return rgb(...Array(3).fill(8 + 10 * (n - 232)));
  return rgb(...[36, 6, 1].map((unit) => Math.floor((n - 16) / unit) % 6).map((level) => level && 55 + 40 * level));
}

export class Screen {
  // reply receives the responses to queries, such as the cursor position.
  constructor(columns, rows, reply) {
    Object.assign(this, { columns, rows, reply });
    this.scrolledOff = []; // lines that left the top; the view takes them
    this.reset();
  }

  reset() {
    Object.assign(this, {
      x: 0, y: 0, top: 0, bottom: this.rows - 1, style: PLAIN, state: "text", saved: null, main: null, last: " ",
      wrap: true, insert: false, lineDrawing: false, cursorVisible: true, applicationKeys: false, bracketedPaste: false,
    });
    this.lines = this.blankLines(this.rows);
  }

  blanks(n) {
    return Array(n).fill(this.style.background ? { text: " ", style: { background: this.style.background } } : BLANK);
  }

  blankLines(n) {
    return Array.from({ length: n }, () => this.blanks(this.columns));
  }

  resize(columns, rows) {
    const excess = Math.max(0, this.y - (rows - 1));
    const removed = this.lines.splice(0, excess);
    if (!this.main) this.scrolledOff.push(...removed);
    const fit = (lines) => Array.from({ length: rows }, (_, y) => Array.from({ length: columns }, (_, x) => lines[y]?.[x] ?? BLANK));
    Object.assign(this, { columns, rows, top: 0, bottom: rows - 1, lines: fit(this.lines), main: this.main && fit(this.main) });
    this.moveTo(this.x, this.y - excess);
  }

  write(text) {
    for (const c of text) this.consume(c);
    this.scrolledOff.splice(0, this.scrolledOff.length - MAX_SCROLLBACK);
  }

  consume(c) {
    if (c === "\x1b") {
      this.state = "escape";
    } else if (c === "\x18" || c === "\x1a") {
      this.state = "text";
    } else if (this.state === "string") {
      if (c === "\x07") this.state = "text";
    } else if (c < " " || (c >= "\x7f" && c <= "\x9f")) {
      this.control(c);
    } else if (this.state === "text") {
      this.print((this.lineDrawing && LINE_DRAWING[c]) || c);
    } else if (this.state === "escape") {
      this.state = "text";
      this.escape(c);
    } else if (this.state !== "sequence") { // the final character after an intermediate one
      if (this.state === "(") this.lineDrawing = c === "0";
      this.state = "text";
    } else if (c >= "@") {
      this.state = "text";
      this.sequence(c, this.parameters);
    } else if (this.parameters.length < MAX_PARAMETERS) {
      this.parameters += c;
    }
  }

  control(c) {
    if (c === "\r") this.x = 0;
    else if (c === "\b") this.moveTo(Math.min(this.x, this.columns - 1) - 1, this.y);
    else if (c === "\t") this.moveTo((this.x | 7) + 1, this.y);
    else if ("\n\v\f".includes(c)) this.lineFeed();
  }

  escape(c) {
    if (c === "[") Object.assign(this, { state: "sequence", parameters: "" });
    else if ("]PX^_".includes(c)) this.state = "string";
    else if (c < "0") this.state = c;
    else if (c === "7") this.save();
    else if (c === "8") this.restore();
    else if (c === "c") this.reset();
    else if (c === "D") this.lineFeed();
    else if (c === "E") this.write("\r\n");
    else if (c === "M" && this.y === this.top) this.scrollDown(this.top, 1);
    else if (c === "M") this.moveTo(this.x, this.y - 1);
  }

  // print writes a character. After the last column, x equals columns until the next one wraps.
  print(c) {
    if (c > "~" && COMBINING.test(c)) {
      const line = this.lines[this.y], cell = line[this.x - 1];
      if (cell?.text.length < MAX_CELL) line[this.x - 1] = { ...cell, text: cell.text + c };
      return;
    }
    const wide = c > "~" && WIDE.test(c), width = wide ? 2 : 1;
    if (this.x + width > this.columns) {
      this.x = this.wrap ? 0 : this.columns - width;
      if (this.wrap) this.lineFeed();
    }
    if (this.insert) this.insertBlanks(width);
    const line = this.lines[this.y];
    line[this.x++] = { text: c, style: this.style, wide };
    if (wide) line[this.x++] = { text: "", style: this.style };
    this.last = c;
  }

  moveTo(x, y) {
    this.x = clamp(x, 0, this.columns - 1);
    this.y = clamp(y, 0, this.rows - 1);
  }

  save() {
    this.saved = { x: this.x, y: this.y, style: this.style };
  }

  restore() {
    this.moveTo(this.saved?.x ?? 0, this.saved?.y ?? 0);
    this.style = this.saved?.style ?? PLAIN;
  }

  lineFeed() {
    if (this.y !== this.bottom) {
      this.y = Math.min(this.y + 1, this.rows - 1);
      return;
    }
    if (this.top === 0 && !this.main) this.scrolledOff.push(this.lines[0]);
    this.scrollUp(this.top, 1);
  }

  scrollUp(from, count) {
    const n = Math.min(count, this.bottom - from + 1);
    this.lines.splice(this.bottom + 1, 0, ...this.blankLines(n));
    this.lines.splice(from, n);
  }

  scrollDown(from, count) {
    const n = Math.min(count, this.bottom - from + 1);
    this.lines.splice(this.bottom + 1 - n, n);
    this.lines.splice(from, 0, ...this.blankLines(n));
  }

  insertBlanks(n) {
    this.lines[this.y].splice(this.x, 0, ...this.blanks(n));
    this.lines[this.y].length = this.columns;
  }

  erase(y, from, to) {
    this.lines[y].fill(this.blanks(1)[0], from, to);
  }

  sequence(final, parameters) {
    const values = parameters.replace(/^\?/, "").split(";").map((p) => Math.min(parseInt(p, 10) || 0, 9999));
    if (parameters[0] === "?" && "hl".includes(final)) values.forEach((mode) => this.setMode(mode, final === "h"));
    if (/[^\d;:]/.test(parameters)) return;
    const [first, second] = values, n = first || 1, { x, y } = this;
    const inRegion = y >= this.top && y <= this.bottom, cells = Math.min(n, this.columns - x);
    switch (final) {
      case "A": return this.moveTo(x, Math.max(y - n, inRegion ? this.top : 0));
      case "B": case "e": return this.moveTo(x, Math.min(y + n, inRegion ? this.bottom : this.rows));
      case "C": case "a": return this.moveTo(x + n, y);
      case "D": return this.moveTo(Math.min(x, this.columns - 1) - n, y);
      case "E": return this.moveTo(0, y + n);
      case "F": return this.moveTo(0, y - n);
      case "G": case "`": return this.moveTo(n - 1, y);
      case "d": return this.moveTo(x, n - 1);
      case "H": case "f": return this.moveTo((second || 1) - 1, n - 1);
      case "J":
        if (first > 2) return;
        for (let i = 0; i < this.rows; i++) if (first === 2 || (first === 0 ? i > y : i < y)) this.erase(i, 0, this.columns);
      // falls through
      case "K": return this.erase(y, first === 0 ? x : 0, first === 1 ? x + 1 : this.columns);
      case "X": return this.erase(y, x, x + n);
      case "@": return this.insertBlanks(cells);
      case "P":
        this.lines[y].splice(x, cells);
        return this.lines[y].push(...this.blanks(cells));
      case "L": return inRegion && this.scrollDown(y, n);
      case "M": return inRegion && this.scrollUp(y, n);
      case "S": return this.scrollUp(this.top, n);
      case "T": return this.scrollDown(this.top, n);
      case "b": return this.write(this.last.repeat(Math.min(n, this.columns)));
      case "m": return this.setStyle(values);
      case "s": return this.save();
      case "u": return this.restore();
      case "h": case "l": return first === 4 && (this.insert = final === "h");
      case "c": return this.reply("\x1b[?1;2c");
      case "n": return first === 6 && this.reply(`\x1b[${y + 1};${Math.min(x + 1, this.columns)}R`);
      case "r": {
        const bottom = Math.min(second || this.rows, this.rows);
        if (n < bottom) Object.assign(this, { top: n - 1, bottom: bottom - 1, x: 0, y: 0 });
      }
    }
  }

  setMode(mode, on) {
    const flag = { 1: "applicationKeys", 7: "wrap", 25: "cursorVisible", 2004: "bracketedPaste" }[mode];
    if (flag) this[flag] = on;
    if (![47, 1047, 1049].includes(mode) || on === Boolean(this.main)) return;
    if (on) {
      this.save();
      [this.main, this.lines] = [this.lines, this.blankLines(this.rows)];
    } else {
      [this.main, this.lines] = [null, this.main];
      this.restore();
    }
  }

  setStyle(values) {
    let style = { ...this.style };
    while (values.length > 0) {
      const n = values.shift();
      const layer = [4, 10].includes(Math.floor(n / 10)) ? "background" : "color";
      if (n === 0) style = {};
      else if (FLAGS[n]) style[FLAGS[n]] = true;
      else if (n === 22) style.bold = style.faint = false;
      else if (FLAGS[n - 20]) style[FLAGS[n - 20]] = false;
      else if (n === 39 || n === 49) delete style[layer];
      else if (n === 38 || n === 48) style[layer] = values.shift() === 5 ? indexedColor(values.shift() & 255) : rgb(values.shift(), values.shift(), values.shift());
      else if (n >= 30 && n < 48) style[layer] = COLORS[n % 10];
      else if (n >= 90 && n < 108) style[layer] = COLORS[8 + (n % 10)];
    }
    this.style = style;
  }
}
