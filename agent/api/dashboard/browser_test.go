//go:build browser

package dashboard_test

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/websession"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var axePath = flag.String("axe", "", "path of axe-core's axe.min.js")

// A browser is a headless Chromium that is signed in to the dashboard.
type browser struct {
	tb   testing.TB
	ctx  context.Context
	base string
}

func newBrowser(tb testing.TB, u *user) *browser {
	tb.Helper()
	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]), chromedp.DisableGPU, chromedp.WindowSize(1280, 900),
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), chromedp.WSURLReadTimeout(time.Minute))
	allocator, cancelAllocator := chromedp.NewExecAllocator(context.Background(), options...)
	tb.Cleanup(cancelAllocator)
	ctx, cancel := chromedp.NewContext(allocator, chromedp.WithListener(func(event any) {
		if thrown, ok := event.(*runtime.EventExceptionThrown); ok {
			tb.Errorf("script error: %s: %+v", thrown.ExceptionDetails.Text, thrown.ExceptionDetails.Exception)
		}
	}))
	tb.Cleanup(cancel)
	var link websession.Link
	if _, body := u.fetch(http.MethodPost, websession.PathSession, ""); json.Unmarshal([]byte(body), &link) != nil {
		tb.Fatalf("no link: %s", body)
	}
	b := &browser{tb: tb, ctx: ctx}
	b.run(chromedp.Navigate(u.url + link.Path))
	b.await(isLive)
	b.base = eval[string](b, "location.href")
	return b
}

// toFilter moves the focus to the filter. Unlike a keyboard, chromedp types the slash even though the
// page cancels the key.
const toFilter = "/" + kb.Backspace

const isLive = `document.querySelector("#connection")?.textContent === "Live"`

func (b *browser) run(actions ...chromedp.Action[chromedp.Void]) {
	b.tb.Helper()
	if err := chromedp.Do(b.ctx, actions...); err != nil {
		b.tb.Fatal(err)
	}
}

func eval[T any](b *browser, expression string) T {
	b.tb.Helper()
	result, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		b.tb.Fatal(err)
	}
	return result
}

// await waits until an expression is true. It ignores errors, because the page may be navigating.
func (b *browser) await(expression string) {
	b.tb.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for range time.Tick(20 * time.Millisecond) {
		if ok, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool]("Boolean("+expression+")")); err == nil && ok {
			return
		}
		if time.Now().After(deadline) {
			text := eval[string](b, "document.body.innerText.slice(0, 2000)")
			b.tb.Fatalf("timed out waiting for %s; the page shows:\n%s", expression, text)
		}
	}
}

func (b *browser) awaitText(text string) {
	b.tb.Helper()
	b.await(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// text returns the visible text of an element.
func (b *browser) text(selector string) string {
	b.tb.Helper()
	element := fmt.Sprintf("document.querySelector(%q)", selector)
	b.await(element)
	return eval[string](b, element+".innerText")
}

func (b *browser) wantText(selector string, want ...string) {
	b.tb.Helper()
	wantText(b.tb, b.text(selector), want...)
}

func (b *browser) wantNoText(selector string, unwanted ...string) {
	b.tb.Helper()
	wantNoText(b.tb, b.text(selector), unwanted...)
}

func (b *browser) click(selector string) {
	b.tb.Helper()
	element := fmt.Sprintf("document.querySelector(%q)", selector)
	b.await(element)
	eval[chromedp.Void](b, element+".click();0")
}

func (f *fixture) pod(namespace, name string) *corev1.Pod {
	f.T.Helper()
	row, ok := f.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: namespace, Name: name})
	if !ok {
		f.T.Fatalf("%s does not exist", name)
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		f.T.Fatal(err)
	}
	return pod.DeepCopy()
}

func (f *fixture) remove(obj object.Object) {
	f.T.Helper()
	if _, err := f.Consensus.Commit(f.T.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(object.KeyOf(obj), object.AnyVersion)}}); err != nil {
		f.T.Fatal(err)
	}
}

func (b *browser) open(page string) {
	b.tb.Helper()
	b.run(chromedp.Navigate(b.base + page))
	b.await(isLive)
}

// tabTo presses the tab key until the element with the given text has the focus.
func (b *browser) tabTo(text string) {
	b.tb.Helper()
	for range 60 {
		b.run(chromedp.KeyEvent(kb.Tab))
		if eval[string](b, "document.activeElement.textContent.slice(0, 100)") == text {
			return
		}
	}
	b.tb.Fatalf("the tab key does not reach %q", text)
}

func TestBrowserAccessibility(t *testing.T) {
	axe, err := os.ReadFile(*axePath)
	if err != nil {
		t.Fatalf(`read axe-core: %v; run "make browser-test"`, err)
	}
	b := newBrowser(t, withForecast(withDatabases(withProject(populated(t)))).user("admin", ""))
	for _, tt := range []struct{ page, script, text string }{
		{"resources", "", "example.test"},
		{databasesPage, "", "ledger"},
		{ordersPage, "", "not Ready"},
		{"", "", "20Mi"},
		{projectPage, "", "40Mi"},
		{vaultPage, "", "peak 730m"},
		{webPage, `document.querySelector("#action-scale").click()`, "Equivalent command"},
		{webPage + "&tab=logs", "", "truncated"},
		{webPage + "&tab=shell", "", "Open shell"},
		{"node?name=n1", "", "vault-0"},
		{"failover", "", "3 problems"},
		{"events", "", "Unhealthy"},
		{"apply", fmt.Sprintf(`manifest.value = %q; document.querySelector("#show-diff").click()`, manifest("default", "web", 7)), "Apply these changes"},
		{"node?name=none", "", "not found"},
	} {
		b.open(tt.page)
		eval[chromedp.Void](b, tt.script+";0")
		b.awaitText(tt.text)
		eval[chromedp.Void](b, string(axe)+";0")
		for _, scheme := range []string{"light", "dark"} {
			for _, width := range []int64{320, 1280} {
				b.run(chromedp.EmulateViewport(width, 900))
				media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
				if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
					t.Fatal(err)
				}
				faults := eval[[]string](b, `axe.run().then(({violations}) => [
					...violations.flatMap((v) => v.nodes.map((n) => v.id + ": " + n.html + ": " + n.failureSummary)),
					...(document.documentElement.scrollWidth > innerWidth ? ["the page scrolls horizontally"] : []),
					...(document.querySelector("#injected") ? ["data was interpreted as HTML"] : []),
				])`)
				for _, fault := range faults {
					t.Errorf("page %q, %s, %d px: %s", tt.page, scheme, width, fault)
				}
			}
		}
	}
}

func TestBrowserKeyboard(t *testing.T) {
	f := populated(t)
	b := newBrowser(t, f.user("edit", ""))
	b.run(chromedp.KeyEvent(toFilter + "web"))
	b.await(`document.querySelectorAll("#applications tbody tr").length === 1 && document.activeElement.value === "web"`)
	b.tabTo("web")
	f.run("default", "another-web", 1, 1)
	b.awaitText("another-web") // the update must not move the focus
	b.run(chromedp.KeyEvent(kb.Enter))
	b.await(`document.title.startsWith("web") && ` + isLive)
	b.tabTo("Scale")
	b.run(chromedp.KeyEvent(kb.Enter + "5"))
	b.awaitText("skein scale statefulset/web -n default --replicas 5")
	b.run(chromedp.KeyEvent(kb.Enter))
	b.awaitText("2 of 5 Pods ready")
	b.await(`document.activeElement.id === "action-scale"`)
}

func TestBrowserSelectsInvalidLine(t *testing.T) {
	b := newBrowser(t, populated(t).user("edit", ""))
	b.open("apply")
	typo := strings.Replace(manifest("default", "web", 7), "replicas", "replcas", 1)
	eval[chromedp.Void](b, fmt.Sprintf(`manifest.value = %q; document.querySelector("#show-diff").click();0`, typo))
	b.await(`manifest.value.slice(manifest.selectionStart, manifest.selectionEnd) === "  replcas: 7"`)
}

func TestBrowserShowsTitleOfErrorPage(t *testing.T) {
	b := newBrowser(t, populated(t).user("edit", ""))
	b.open(webPage)
	eval[chromedp.Void](b, `fetch = async () => new Response("<!doctype html><h1>No node</h1>", {status: 502, headers: {"Content-Type": "text/html"}});
		document.querySelector("#action-restart").click(); document.querySelector("#confirm-submit").click();0`)
	b.await(`document.querySelector("#confirm-failure").textContent === "No node"`)
}

func TestBrowserThousandPods(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.run("default", "web", 1000, 999)
	b := newBrowser(t, f.user("view", ""))
	b.awaitText("999/1000")
	b.open(webPage)
	b.await(`document.querySelectorAll(".tiles i").length === 1000 && document.querySelector("#pods tbody tr").id.endsWith("web-999")`)
	b.run(chromedp.KeyEvent(toFilter + "web-777"))
	b.await(`document.querySelector("#pods tbody").rows.length === 1 && document.getElementById("pod/default/web-777")`)
}

func TestBrowserSessionEnds(t *testing.T) {
	f := populated(t)
	u := f.user("view", "")
	b := newBrowser(t, u)
	if _, err := f.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: u.token.GetId()}); err != nil {
		t.Fatal(err)
	}
	b.await(`document.body.innerText.includes("skein open") && !document.querySelector("#applications")`)
}

// BenchmarkFirstPaint reports the median time from navigation until an overview of 50 applications
// with three Pods each is painted, and until all of it is parsed.
func BenchmarkFirstPaint(b *testing.B) {
	f := newFixture(b)
	for i := range 50 {
		f.run("default", fmt.Sprint("app", i), 3, 3)
	}
	tab := newBrowser(b, f.user("admin", ""))
	var paints, loads []float64
	for b.Loop() {
		tab.open("")
		const paint = `performance.getEntriesByName("first-contentful-paint")[0]`
		tab.await(paint)
		times := eval[[]float64](tab, "["+paint+`.startTime, performance.getEntriesByType("navigation")[0].domInteractive]`)
		paints = append(paints, times[0])
		loads = append(loads, times[1])
	}
	slices.Sort(paints)
	slices.Sort(loads)
	b.ReportMetric(paints[len(paints)/2], "ms/paint")
	b.ReportMetric(loads[len(loads)/2], "ms/parsed")
	b.ReportMetric(0, "ns/op")
}
