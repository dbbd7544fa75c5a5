package updates_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/updates"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (w *world) install(id string, preview bool) (*skeinv1.SubmitReleaseResponse, error) {
	defer w.pass(time.Second)
	return w.controller.Install(w.Ctx, updates.InstallRequest{Namespace: shop, ID: id, Preview: preview, User: "ann", Submitter: &release.Submitter{}})
}

// updateWith has the first night's update end with a result.
func (w *world) updateWith(result release.Release) {
	w.T.Helper()
	w.set(func() { w.result = result })
	w.push(app, "app2")
	w.follow(shop, eager(app))
	w.pass(4 * time.Hour)
	w.wantSubmitted("Sat 03:00 app2")
	w.set(func() { w.result = passed })
	w.changeLeader()
}

var rolledBack = release.Release{Outcome: release.RolledBack, Problem: &release.Problem{Cause: release.CauseRolledBack, Service: "app"}}

func TestBadImageDoesNotReturn(t *testing.T) {
	for name, fail := range map[string]func(*world){
		"failed trial":   func(w *world) { w.updateWith(undone(release.VerdictFailed)) },
		"failed rollout": func(w *world) { w.updateWith(rolledBack) },
		"undone by a user": func(w *world) {
			w.updateWith(passed)
			w.release(shop, release.Release{Origin: release.ByUndo, ReturnsTo: 1, Outcome: release.Succeeded}, map[string]string{app: digestOf("app1")})
		},
		"failed manual trial": func(w *world) {
			w.follow(shop, eager(app))
			w.push(app, "app2")
			w.release(shop, undone(release.VerdictFailed), map[string]string{app: digestOf("app2")})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				fail(w)
				w.pass(6 * time.Hour)
				for range release.MaxReleases {
					w.deploy(shop)
				}
				w.pushIndex(app, "app2-and-more", variant("amd64", "app2"), variant("arm64", "app3"))
				w.pass(day)
				w.wantCandidate(release.CandidateRejected, "release 2")

				w.push(app, "app3")
				w.pass(day)
				w.wantSubmitted("Mon 03:00 app3")
			})
		})
	}
}

func TestBlamelessFailureIsRetriedInTheNextWindow(t *testing.T) {
	for name, fail := range map[string]func(*world){
		"aborted trial": func(w *world) { w.updateWith(undone(release.VerdictAborted)) },
		"failed pull": func(w *world) {
			w.putNode("amd64", "app1")
			w.updateWith(rolledBack)
		},
		"lost node": func(w *world) {
			w.updateWith(release.Release{Outcome: release.RollingOut, Problem: rolledBack.Problem})
			w.putNode("amd64")
			h := w.history(shop)
			h.Head().Outcome = release.RolledBack
			w.Put(h)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				fail(w)
				w.pass(day)
				w.wantSubmitted("Sun 03:00 app2")
			})
		})
	}
}

func TestUntriableProjectOnlyNotifiesUntilItChanges(t *testing.T) {
	inWorld(t, func(w *world) {
		w.updateWith(undone(release.VerdictInconclusive))
		w.push(app, "app3")
		w.pass(day + 2*time.Hour)
		w.wantCandidate(release.CandidateManual, "cannot be tried")

		w.deploy(shop)
		w.pass(day)
		w.wantSubmitted("Mon 03:00 app3")
	})
}

func TestUpdateThatALeaderDidNotSubmitIsRepeated(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push(app, "app2")
		w.follow(shop, eager(app))
		w.stop()
		w.pass(3 * time.Hour)
		s := w.state()
		s.Current = &release.Update{ID: "lost", Started: time.Now()}
		w.Put(s)

		w.startTerm()
		w.pass(time.Hour)
		w.wantSubmitted("Sat 03:01 app2")
	})
}

func TestUserInstallsAtOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.updateWith(undone(release.VerdictFailed))
		w.follow(shop, rule(app))
		w.pass(8 * time.Hour)

		writes := len(w.Transactions())
		if resp, err := w.install("", true); resp.GetPlan() == nil || len(w.Transactions()) != writes {
			w.T.Errorf("the preview returned %v, %v; want a plan and no write", resp, err)
		}
		for range 2 {
			_, err := w.install("retry", false)
			w.check(err)
		}
		w.wantSubmitted("Sat 12:00 app2")
		if last := w.state().Last; last.User != "ann" || len(w.tag().Rejected) > 0 {
			w.T.Errorf("the last update is %+v, and the tag %+v", last, w.tag())
		}
		if _, err := w.install("", false); !strings.Contains(fmt.Sprint(err), "no update is available") {
			w.T.Errorf("another Install() = %v", err)
		}
	})
}

func TestBadImageDoesNotReturnInAnIndexThatChangesBeforeTheNextCheck(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow(shop, eager(app))
		w.push(app, "app2")
		w.release(shop, undone(release.VerdictFailed), map[string]string{app: digestOf("app2")})
		w.pushIndex(app, "app2-attested", variant("amd64", "app2"), variant("arm64", "app2"))

		w.pass(2 * day)
		w.wantSubmitted()
		w.wantCandidate(release.CandidateRejected, "release 2")
	})
}

func TestUndoneImageIsNotOfferedAfterANewerOne(t *testing.T) {
	inWorld(t, func(w *world) {
		w.updateWith(passed)
		w.release(shop, release.Release{Origin: release.ByUndo, ReturnsTo: 1, Outcome: release.Succeeded}, map[string]string{app: digestOf("app1")})
		w.pass(time.Minute)
		w.Put(&cluster.Origin{ObjectMeta: meta("", cluster.OriginName), PausedUpdates: []string{shop}})
		w.pass(time.Minute)
		w.wantCandidate(release.CandidateRejected, "was undone")

		w.push(app, "app3")
		w.release(shop, passed, map[string]string{app: digestOf("app3")})
		w.pass(time.Minute)
		if c := w.tag().Available; c != nil {
			w.T.Errorf("the candidate is %+v, want none", c)
		}
	})
}

func TestRejectionOutlastsAnotherTag(t *testing.T) {
	inWorld(t, func(w *world) {
		w.updateWith(undone(release.VerdictFailed))

		w.Put(deployment(shop, "app:other", digestOf("other")))
		w.pass(time.Minute)
		w.Put(deployment(shop, app, digestOf("app1")))
		w.pass(7 * time.Hour)

		w.wantCandidate(release.CandidateRejected, "it failed")
	})
}

func TestHintToPullNamesTheImagesWithoutUpdates(t *testing.T) {
	inWorld(t, func(w *world) {
		w.updateWith(undone(release.VerdictFailed))
		if hint := w.tag().Available.Hint; !strings.Contains(hint, "also pulls the images without updates (db:1)") {
			w.T.Errorf("the hint is %q", hint)
		}
	})
}

func TestImagesThatFailTogetherNameEachOther(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set(func() { w.result = undone(release.VerdictFailed) })
		w.push(app, "app2")
		w.push(db, "db2")
		w.follow(shop, eager(app), eager(db))
		w.pass(4 * time.Hour)
		w.wantCandidate(release.CandidateRejected, "together with the new db:1, and may not be the cause")
	})
}

func TestWorkloadThatIsRestoredAfterThePolicyHasItsDigest(t *testing.T) {
	inWorld(t, func(w *world) {
		const cache = "cache:1"
		w.push(cache, "cache1")
		w.follow(shop, rule(cache))
		w.Put(deployment(shop, cache, digestOf("cache1")))
		w.pass(time.Second)

		if tag := w.state().Tags[0]; tag.Skipped != "" {
			w.T.Errorf("the tag is skipped, because %s", tag.Skipped)
		}
	})
}
