//go:build lab

package labtest

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

// A tab is a page in headless Chromium.
type tab struct {
	*testing.T
	ctx context.Context
}

func newTab(t *testing.T) tab {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.WindowSize(1100, 800),
		chromedp.Flag("no-sandbox", true), // the tests run as root
		chromedp.Flag("ignore-certificate-errors", true), chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-quic", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(stop)
	ctx, stop = chromedp.NewExecAllocator(ctx, options...)
	t.Cleanup(stop)
	ctx, stop = chromedp.NewContext(ctx)
	t.Cleanup(stop)
	return tab{t, ctx}
}

func (b tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.Fatal(err)
	}
}

// await waits until a JavaScript expression contains want.
func (b tab) await(expression, want string) {
	b.Helper()
	var (
		got string
		err error
	)
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		// An evaluation fails while the tab navigates.
		if got, err = chromedp.Run(b.ctx, chromedp.Evaluate[string]("String("+expression+")")); err == nil && strings.Contains(got, want) {
			return
		}
	}
	b.Fatalf("%s is %q (%v), want %q", expression, got, err, want)
}

func (b tab) awaitText(want string) {
	b.Helper()
	b.await("document.body.innerText", want)
}

// click waits until the page is live and has a matching element, and clicks that element.
func (b tab) click(selector string) {
	b.Helper()
	b.await(fmt.Sprintf(`Boolean(document.querySelector("#connection.good") && document.querySelector(%q))`, selector), "true")
	b.await(fmt.Sprintf(`document.querySelector(%q)?.click()`, selector), "undefined")
}

// signIn opens a link, and then a shell in Pod tools.
func (b tab) signIn(link string) {
	b.Helper()
	b.do(chromedp.Navigate(link))
	b.await(`/^\/ui\/\w+\/$/.test(location.pathname) && document.readyState`, "complete")
	b.click(`#applications a[href*="name=tools"]`)
	b.click(`#tabs a[href$="tab=shell"]`)
	b.click("#shell-form button")
	b.awaitText("Connected to tools")
	b.run("echo $((6*7))", "42")
}

// run types a line and waits for its output.
func (b tab) run(line, want string) {
	b.Helper()
	b.do(chromedp.KeyEvent(line + kb.Enter))
	b.awaitText(want)
}

// startProxy runs "skein open" and returns the argument that it passes to the browser.
func (l *lab) startProxy() string {
	l.Helper()
	home := l.TempDir()
	cmd := l.command("skein", "open")
	cmd.Env = append(cmd.Env, "HOME="+home, "BROWSER=true")
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		l.Fatal(err)
	}
	redirects := func() []string {
		files, _ := filepath.Glob(filepath.Join(home, "*.html"))
		return files
	}
	l.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
		if files := redirects(); len(files) > 0 {
			l.Errorf("skein open left %v behind", files)
		}
	})
	if link, err := bufio.NewReader(out).ReadString('\n'); !strings.HasPrefix(link, "http://127.0.0.1:") || len(redirects()) != 1 {
		l.Fatalf("skein open printed %q (%v) and wrote %v", link, err, redirects())
	}
	return "file://" + redirects()[0]
}

// screenCases are outputs for a screen of 6 columns and 3 rows, and the lines that they leave.
var screenCases = map[string]string{
	"abcdefgh":                             "abcdef|gh|",
	"abcdef\r\ng":                          "abcdef|g|",
	"1\r\n2\r\n3\r\n4":                     "2|3|4",
	"abc\x1b[2G\x1b[P\x1b[1G\x1b[2@":       "  ac||",
	"abc\x1b[?1049hxyz\x1b[?1049ld":        "abcd||",
	"1\r\n2\r\n3\x1b[1;2r\x1bM":            "|1|3",
	"1\r\n2\r\n3\x1b[2H\x1b[M":             "1|3|",
	"ab\r\ncd\r\nef\x1b[2;2H\x1b[J":        "ab|c|",
	"\x1b]0;title\aa\x1b]52;c;eA==\x1b\\b": "ab||",
	"日本語x":                                 "日本語|x|",
	"\x1b[99999999999;99999999999Hx":       "||     x",
	"\x1b[38;5;196;1ma\x1b[>4;2mb":         "ab||",
}

// checkScreen runs screenCases, and checks that random output keeps the screen's shape.
func (b tab) checkScreen() {
	b.Helper()
	b.await(`import(new URL("terminal-screen.js", location.href)).then((m) => { window.Screen2 = m.Screen; })`, "Promise")
	for output, want := range screenCases {
		quoted, err := json.Marshal(output)
		if err != nil {
			b.Fatal(err)
		}
		b.await(fmt.Sprintf(`((s) => (s.write(%s), "<" + s.lines.map((l) => l.map((c) => c.text).join("").trimEnd()).join("|") + ">"))(new Screen2(6, 3))`, quoted), "<"+want+">")
	}
	b.await(`(() => {
		const parts = ["\x1b[", "\x1b[", "\x1b[", "\x1b", "?1049", "999", "日", "\u0301", ..."0124;\r\n\b\t\x07@ABCDEFGHJKLMPSTXbcdhlmnrsu78"];
		const s = new Screen2(6, 3, () => {});
		let seed = 1;
		const random = (n) => (seed = (seed * 48271) % 2147483647) % n;
		for (let i = 0; i < 300000; i++) {
			if (random(500) === 0) s.resize(2 + random(9), 2 + random(5));
			s.write(parts[random(parts.length)]);
			if (s.lines.length !== s.rows || s.lines.some((l) => l.length !== s.columns || l.includes(undefined)) || s.x > s.columns || s.y >= s.rows) return "broken at " + i;
		}
		return "intact";
	})()`, "intact")
}

// A browser signs in through the proxy and through a link, and uses a shell until its token is
// revoked.
func TestOpenInBrowser(t *testing.T) {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Fatal(err)
	}
	l := startLab(t, 3)
	files := map[string]string{}
	for _, applet := range []string{"sh", "cat", "sleep", "stty", "top", "vi"} {
		files["bin/"+applet] = busybox
	}
	l.skein("image", "import", saveGuideImage(t, "shell:1", empty.Image, guideLayer(t, files), v1.Config{Env: []string{"PATH=/bin"}}))
	l.apply(`{apiVersion: v1, kind: Pod, metadata: {name: tools}, spec: {terminationGracePeriodSeconds: 0,
  containers: [{name: c, image: "shell:1", command: [sleep, "600"]}]}}`)

	b := newTab(t)
	b.signIn(l.startProxy())
	b.checkScreen()
	b.run(`echo "<img src=$((1+1))>"`, "<img src=2>")
	b.await(`document.querySelector("main img")`, "null")
	b.run(`printf '\033[30mblack%s\033[0m\n' 1`, "black1")
	b.await(`[...document.querySelectorAll("skein-terminal span")].find((s) => s.textContent === "black1").style.color`, "rgb(139, 148, 158)")
	b.run("top; echo quit$((1+1))", "Load average")
	b.do(chromedp.KeyEvent("q"))
	b.awaitText("quit2")
	b.run("vi /note; echo saved$((1+1))", "- /note 1/1")
	b.do(chromedp.KeyEvent("iwritten in vi"))
	b.awaitText("written in vi")
	b.do(chromedp.KeyEvent(kb.Escape))
	b.awaitText("- /note [Modified]")
	b.run(":wq", "saved2")
	contains(l, "the file", l.skein("exec", "tools", "--", "cat", "/note"), "written in vi")
	b.run("exit 3", "The shell exited with code 3.")

	var token struct{ ID, Token string }
	if err := json.Unmarshal([]byte(l.skein("token", "create", "--role", "edit", "-o", "json")), &token); err != nil {
		t.Fatal(err)
	}
	link := regexp.MustCompile(`https://\S+`).FindString(l.skein("open", "--print", "--token", token.Token))
	b.signIn(link)
	l.skein("token", "revoke", token.ID)
	b.awaitText("Your session has ended")
	b.do(chromedp.Navigate(link))
	b.awaitText("already used")
}
