//go:build browser

package dashboard_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/chromedp/chromedp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestBrowserAppliesAfterScale(t *testing.T) {
	f := populated(t)
	b := newBrowser(t, f.user("edit", ""))
	b.open(webPage)
	b.click("#action-scale")
	eval[chromedp.Void](b, `document.querySelector("#confirm input").value = 5;0`)
	b.click("#confirm-submit")
	b.awaitText("2 of 5 Pods ready")

	b.open("apply")
	eval[chromedp.Void](b, fmt.Sprintf(`manifest.value = %q;0`, manifest("default", "web", 7)))
	b.click("#show-diff")
	b.awaitText("Overwrite and apply")
	b.wantText("#apply-result", "but the manifest specifies 7", "-n default --force")

	b.click("#apply-changes")
	b.awaitText("Applied")
	if got := *f.statefulSet("default", "web").Spec.Replicas; got != 7 {
		t.Errorf("got %d replicas, want 7", got)
	}
}

// fakeUndos receives the running release for each call, and refuses a plan that was made for another one.
type fakeUndos struct {
	backend.Releases
	from    chan int64
	started chan *skeinv1.UndoReleaseRequest
}

func withUndos(f *fixture) *fakeUndos {
	u := &fakeUndos{from: make(chan int64, 10), started: make(chan *skeinv1.UndoReleaseRequest, 10)}
	f.Server.Cfg.Releases = u
	return u
}

func (u *fakeUndos) UndoRelease(_ context.Context, req undocheck.Request) (*skeinv1.UndoPlan, error) {
	plan := &skeinv1.UndoPlan{From: <-u.from, To: max(req.GetTo(), 1)}
	switch {
	case req.GetConfirmed() == nil:
	case req.GetConfirmed().GetFrom() != plan.GetFrom():
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "the project has changed since the preview")
	default:
		u.started <- req.UndoReleaseRequest
	}
	return plan, nil
}

// putReleases makes default/web a project with two successful releases, and then the given ones.
func (f *fixture) putReleases(later ...release.Release) {
	web := f.statefulSet("default", "web")
	web.Labels = map[string]string{release.LabelProject: "default", release.LabelService: "web"}
	f.Put(web)

	releases := append([]release.Release{{Origin: release.ByApply}, {Origin: release.ByApply}}, later...)
	for i := range releases {
		r := &releases[i]
		r.Number = int64(i + 1)
		r.At = time.Now()
		r.ContentSize = 1
		if r.Outcome == "" {
			r.Outcome = release.Succeeded
		}
	}
	f.Put(&release.History{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "history"}, Releases: releases})
}

func TestBrowserReversesAnUndo(t *testing.T) {
	f := populated(t)
	undos := withUndos(f)
	f.putReleases(release.Release{Origin: release.ByUndo, ReturnsTo: 1, WithData: true})

	volume := f.putVolume("data", func(state *storage.VolumeState) {
		state.Mirror = mirrorWithSnapshot("set-aside")
	})
	h := f.history()
	h.Numbered(2).Data = &release.Data{Claims: []storage.ReleaseClaim{{Claim: "data", Volume: volume, State: storage.ClaimSaved, Snapshot: "set-aside"}}}
	f.Put(h)

	b := newBrowser(t, f.user("edit", ""))
	b.open(projectPage)
	b.wantNoText("#title", "Undo")
	b.wantText("#releases", "Return to 1", "Return to 2", "Return to 2 with data")
	b.wantNoText("#releases", "Return to 1 with data", "Return to 3")

	undos.from <- 3
	b.click("#action-return-to-2-with-data")
	b.awaitText("release 2 of project default, from release 3")
	b.wantText("#confirm", "skein rollout undo --to-revision 2 --data -n default")

	undos.from <- 3
	b.click("#confirm-submit")
	b.awaitText("Returning to release 2.")
	if req := <-undos.started; req.GetTo() != 2 || !req.GetData() {
		t.Errorf("started the undo %v, want release 2 with its data", req)
	}
}

func TestBrowserDiscardsAnOutdatedPlan(t *testing.T) {
	f := populated(t)
	undos := withUndos(f)
	f.putReleases()
	b := newBrowser(t, f.user("edit", ""))
	b.open(projectPage)

	undos.from <- 2
	b.click("#action-undo")
	b.awaitText("from release 2")

	// The page sees another release.
	f.putReleases(release.Release{Origin: release.ByApply})
	b.awaitText("the plan was out of date")
	b.wantNoText("#confirm", "from release 2")
	undos.from <- 3
	b.click("#confirm-submit")
	b.awaitText("from release 3")

	// Only the server sees the next one.
	undos.from <- 4
	b.click("#confirm-submit")
	b.awaitText("changed since the preview")
	b.wantNoText("#confirm", "from release 3")
	undos.from <- 4
	b.click("#confirm-submit")
	b.awaitText("from release 4")

	if len(undos.started) > 0 {
		t.Fatalf("started %v before its plan was confirmed", <-undos.started)
	}
	undos.from <- 4
	b.click("#confirm-submit")
	b.awaitText("Returning to release 1.")
}
