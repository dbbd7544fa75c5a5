//go:build browser

package dashboard_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A chattyNode runs containers that have logged some lines, and whose shells print the name of their Pod
// and container.
type chattyNode struct {
	fakeNode
	lines int
}

func withChattyNode(f *fixture, lines int) *fixture {
	f.Server.Cfg.Pods = chattyNode{fakeNode{store: f.Consensus.Store()}, lines}
	return f
}

func (n chattyNode) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	first := 0
	if req.GetTailLines() >= 0 {
		first = max(0, n.lines-int(req.GetTailLines()))
	}

	for i := first; i < n.lines; i++ {
		line := &skeinv1.LogsResponse{Pod: req.GetPod(), Container: "c", TimeUnixNano: int64(i+1) * int64(time.Second), Line: fmt.Appendf(nil, "Tick %d of %s.", i, req.GetPod())}
		if err := send(line); err != nil {
			return err
		}
	}

	if req.GetFollow() {
		n.awaitDeletion(ctx, state.Key{Kind: object.KindPod, Namespace: req.GetNamespace(), Name: req.GetPod()})
	}
	return nil
}

func (n chattyNode) awaitDeletion(ctx context.Context, key state.Key) {
	watch := n.store.Changed(state.Selector{Kind: key.Kind})
	defer watch.Close()
	for ctx.Err() == nil {
		if _, exists := n.store.Get(key); !exists {
			return
		}
		select {
		case <-ctx.Done():
		case <-watch.C():
		}
	}
}

func (chattyNode) PodExec(_ context.Context, req backend.ExecRequest) (int, error) {
	_, err := fmt.Fprintf(req.Stdout, "shell in %s/%s", strings.TrimPrefix(req.UID, "default"), req.Container)
	return 0, err
}

const soloPage = "app?ns=default&kind=statefulset&name=solo"

// replacePod deletes a Pod. The returned function creates its successor.
func (f *fixture) replacePod(name, successor string) (create func()) {
	pod := f.pod("default", name)
	f.remove(pod)
	return func() {
		pod.Name = successor
		pod.UID = types.UID("default" + successor)
		f.Put(pod)
	}
}

func TestBrowserLogFollowsTheNextPod(t *testing.T) {
	f := withChattyNode(populated(t), 1)
	f.run("default", "solo", 1, 1)
	b := newBrowser(t, f.user("view", ""))
	b.open(soloPage + "&tab=logs")
	b.awaitText("Tick 0 of solo-0.")

	create := f.replacePod("solo-0", "solo-1")
	b.awaitText("waiting for a Pod to start")
	create()
	b.awaitText("Tick 0 of solo-1.")
	b.wantText("#log", "Tick 0 of solo-0.")
	b.wantNoText("#log", "End of the log.")
}

func TestBrowserLogResumesWhenAPodStarts(t *testing.T) {
	f := withChattyNode(populated(t), 1)
	pod := f.pod("default", "web-0")
	running := pod.Status
	pod.Status = corev1.PodStatus{Phase: corev1.PodPending}
	f.Put(pod)
	b := newBrowser(t, f.user("view", ""))
	b.open("app?ns=default&kind=pod&name=web-0&tab=logs")
	b.awaitText("End of the log.")

	pod.Status = running
	f.Put(pod)
	b.awaitText("Tick 0 of web-0.")
}

func TestBrowserLogFilter(t *testing.T) {
	const cut = "begins with the last 1,000 lines"
	f := withChattyNode(populated(t), 1500)
	f.run("default", "solo", 1, 1)
	b := newBrowser(t, f.user("view", ""))
	b.open(soloPage + "&tab=logs")
	b.awaitText("Tick 1499 of")
	b.wantText("#log", cut)

	b.run(chromedp.KeyEvent(toFilter + "TICK 7 of"))
	b.awaitText("Tick 7 of")
	b.wantNoText("#log", cut, "Tick 1499 of")
	b.wantText("#logs .command", "--grep '(?i)TICK 7 of'")

	b.run(chromedp.KeyEvent(" nothing"))
	b.awaitText("No line matches the filter")
}

func TestBrowserTerminalReconnectsToTheNextPod(t *testing.T) {
	const reconnect = ".term-bar button:not([hidden])"
	f := withChattyNode(populated(t), 0)
	f.run("default", "solo", 1, 1)
	b := newBrowser(t, f.user("edit", ""))
	b.open(soloPage + "&tab=shell")
	b.click("#shell-form button")
	b.awaitText("shell in solo-0/c")

	create := f.replacePod("solo-0", "solo-1")
	b.awaitText("No Pod is running.")
	b.click(reconnect)
	b.wantText("#toast", "No Pod is running.")

	create()
	b.await(`document.getElementById("shell/solo-1")`)
	b.click(reconnect)
	b.awaitText("shell in solo-1/c")
}

func TestBrowserShellOpensInTheServiceThatNamesThePod(t *testing.T) {
	f := withChattyNode(populated(t), 0)
	f.run("default", "solo", 1, 1)
	set := f.statefulSet("default", "solo")
	set.Spec.Template.Labels["app.kubernetes.io/part-of"] = "default"
	set.Spec.Template.Spec.Containers = []corev1.Container{{Name: "client", Image: "client:1"}, {Name: "solo", Image: "vpn:1"}}
	f.Put(set)
	pod := f.pod("default", "solo-0")
	pod.Spec.Containers = set.Spec.Template.Spec.Containers
	f.Put(pod)

	b := newBrowser(t, f.user("edit", ""))
	b.open(soloPage + "&tab=shell")
	b.click("#shell-form button")
	b.awaitText("shell in solo-0/solo")
}
