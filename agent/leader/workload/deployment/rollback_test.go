package deployment_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
)

// annotated returns an option that sets an annotation on a Deployment.
func annotated(key, value string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		if d.Annotations == nil {
			d.Annotations = map[string]string{}
		}
		d.Annotations[key] = value
	}
}

// podsByImage counts non-terminating Pods by image.
func podsByImage(w *leadertest.World) map[string]int {
	got := map[string]int{}
	for _, p := range w.Pods() {
		if p.DeletionTimestamp == nil {
			got[p.Spec.Containers[0].Image]++
		}
	}
	return got
}

func wantImages(w *leadertest.World, when string, want map[string]int) {
	w.T.Helper()
	if diff := cmp.Diff(want, podsByImage(w)); diff != "" {
		w.T.Errorf("%s: Pods by image (-want +got):\n%s", when, diff)
	}
}

// revisionOf returns the oldest Revision that runs image.
func revisionOf(w *leadertest.World, image string) *object.Revision {
	w.T.Helper()
	var first *object.Revision // there may be several, with different ConfigMap contents
	for _, row := range w.Store.List(object.KindRevision, "", "") {
		rev := leadertest.Decode[object.Revision](w, row)
		if rev.Spec.Template.Spec.Containers[0].Image == image && (first == nil || rev.Spec.Number < first.Spec.Number) {
			first = rev
		}
	}
	if first == nil {
		w.T.Fatalf("no revision runs %s", image)
	}
	return first
}

func TestCrashingVersionIsRolledBack(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name               string
		surge, unavailable int
	}{{"start first", 1, 0}, {"stop first", 0, 1}, {"both", 2, 2}} {
		t.Run(tt.name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 4, "web:v1", leadertest.Rolling(tt.surge, tt.unavailable))
				w.Settle()
				if revisionOf(w, "web:v1").Status.Healthy == nil {
					t.Fatal("revision is not healthy although all its Pods are available")
				}
				before := w.PodUIDs()
				w.EnforceBounds(4+tt.surge, 4-tt.unavailable)
				w.Deploy("web", 4, "web:crash", leadertest.Rolling(tt.surge, tt.unavailable))
				w.Sleep(4 * time.Second) // the second crash happens after about 1s
				wantImages(w, "after 4s", map[string]int{"web:v1": 4})
				kept := 0
				for uid := range w.PodUIDs() {
					if before[uid] {
						kept++
					}
				}
				if kept < 4-tt.unavailable {
					t.Errorf("%d of 4 old Pods were kept, want at least %d", kept, 4-tt.unavailable)
				}
				const why = "container main has exited twice, most recently with exit code 1 (Error)"
				w.WantProgress("after 4s", object.ReasonRolledBack, "revision 2 was rolled back to revision 1: pod web-", why)
				f := revisionOf(w, "web:crash").Status.Failure
				if f == nil || f.Message != why || f.Reason != "CrashLoopBackOff" || f.Container != "main" || f.Node == "" ||
					!slices.Equal(f.Output, []string{"cannot open the database", "giving up"}) {
					t.Errorf("revision failure = %+v, want CrashLoopBackOff of container main, with its node and last output", f)
				}
				w.Sleep(50 * time.Minute) // events are kept for an hour
				repeats := 0
				for _, row := range w.Store.List(object.KindEvent, "", "") {
					if e := leadertest.Decode[corev1.Event](w, row); e.InvolvedObject.Name == "web" && strings.Contains(e.Message, why) {
						repeats++
					}
				}
				if repeats > 0 {
					t.Errorf("%d events repeat the condition's message, want 0", repeats)
				}
				got := w.Events("web")
				for _, reason := range []string{"RevisionFailed", object.ReasonRollingBack, object.ReasonRolledBack} {
					if got[reason] != 1 {
						t.Errorf("got %d %s events, want 1", got[reason], reason)
					}
				}
				if d := w.Deployment("web"); d.Spec.Template.Spec.Containers[0].Image != "web:crash" || d.Status.UpdatedReplicas != 0 {
					t.Errorf("template image = %s with %d updated Pods; want web:crash and 0", d.Spec.Template.Spec.Containers[0].Image, d.Status.UpdatedReplicas)
				}
			})
		})
	}
}

func TestRevisionFailureReasons(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		tag            string
		after, before  time.Duration // window in which the failure is detected
		reason, substr string
	}{
		{"missing", 2 * time.Second, 5 * time.Second, "ImagePullBackOff", "404 image or tag not found"},
		{"misspelt", time.Second, 6 * time.Second, object.ReasonStartError, "slep: executable file not found"},
		{"failed", 10 * time.Second, 14 * time.Second, "Failed", "the Pod failed"},
		{"away", time.Minute, 64 * time.Second, "RegistryUnavailable", "no progress for 1m0s: pull image web:away"},
		{"bad", time.Minute, 64 * time.Second, "", "no progress for 1m0s"},
		{"minute", 2 * time.Minute, 2*time.Minute + 5*time.Second, "CrashLoopBackOff", "has exited twice"},
	} {
		t.Run(tt.tag, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(60))
				w.Settle()
				w.Deploy("web", 4, "web:"+tt.tag, leadertest.Rolling(1, 0), leadertest.ProgressDeadline(60))
				w.Sleep(tt.after)
				if f := revisionOf(w, "web:"+tt.tag).Status.Failure; f != nil {
					t.Errorf("failed too early, after %s: %+v", tt.after, f)
				}
				w.Sleep(tt.before - tt.after)
				f := revisionOf(w, "web:"+tt.tag).Status.Failure
				if f == nil || tt.reason != "" && f.Reason != tt.reason || !strings.Contains(f.Message, tt.substr) {
					t.Fatalf("failure after %s = %+v, want %s with %q", tt.before, f, tt.reason, tt.substr)
				}
				w.Settle()
				w.WantProgress("immediately", object.ReasonRolledBack)
				w.Sleep(10 * time.Second)
				wantImages(w, "at the end", map[string]int{"web:v1": 4})
			})
		})
	}
}

// A failing init container only fails the revision once the progress deadline is exceeded.
func TestInitContainerIsRetriedUntilDeadline(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:waits", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(60))
		w.Sleep(30 * time.Second)
		w.WantProgress("while the first start is waiting", deployment.ReasonProgress, "container wait-for-db has exited ")
		w.Sleep(20 * time.Second)
		w.WantComplete("web", 2)

		w.Deploy("web", 2, "web:waiting", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(60))
		w.Sleep(55 * time.Second)
		if f := revisionOf(w, "web:waiting").Status.Failure; f != nil {
			t.Errorf("failed before the deadline: %+v", f)
		}
		w.Sleep(10 * time.Second)
		w.WantProgress("after the deadline", object.ReasonRolledBack, "no progress for 1m0s: container wait-for-db has exited ")
	})
}

func TestFlappingReadinessFailsOnlyAtDeadline(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		steady := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 2 }
		w.Deploy("web", 2, "web:v1", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(120), steady)
		w.Sleep(10 * time.Second)
		w.EnforceBounds(3, 2)
		w.Deploy("web", 2, "web:flaps", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(120), steady)
		w.Sleep(time.Minute)
		w.WantProgress("after a minute", deployment.ReasonProgress)
		w.Sleep(2 * time.Minute)
		w.WantProgress("after three minutes", object.ReasonRolledBack, "no progress for 2m0s")
	})
}

func TestUserChangesAfterRollback(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	scale := func(w *leadertest.World, n int32) {
		d := w.Deployment("web")
		d.Spec.Replicas = &n
		d.Generation++
		w.Put(d)
	}
	for name, tt := range map[string]struct {
		do     func(*leadertest.World)
		images map[string]int
		reason string
	}{
		"reapplying the same version stays rolled back": {func(w *leadertest.World) { w.Deploy("web", 3, "web:crash") }, map[string]int{"web:v1": 3}, object.ReasonRolledBack},
		"scaling applies to the running version":        {func(w *leadertest.World) { scale(w, 5) }, map[string]int{"web:v1": 5}, object.ReasonRolledBack},
		"new version is rolled out":                     {func(w *leadertest.World) { w.Deploy("web", 3, "web:v3") }, map[string]int{"web:v3": 3}, object.ReasonComplete},
		"applying the old version completes":            {func(w *leadertest.World) { w.Deploy("web", 3, "web:v1") }, map[string]int{"web:v1": 3}, object.ReasonComplete},
		"another bad version is rolled back":            {func(w *leadertest.World) { w.Deploy("web", 3, "web:missing") }, map[string]int{"web:v1": 3}, object.ReasonRolledBack},
		"reapplying after another version retries": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v1")
			w.Settle()
			w.Deploy("web", 3, "web:crash")
			w.Sleep(500 * time.Millisecond)
			w.WantProgress("during the retry", deployment.ReasonProgress)
		}, map[string]int{"web:v1": 3}, object.ReasonRolledBack},
	} {
		for _, when := range []time.Duration{300 * time.Millisecond, 1100 * time.Millisecond, 10 * time.Second} {
			t.Run(fmt.Sprint(name, " after ", when), func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					w.Deploy("web", 3, "web:v1")
					w.Settle()
					w.Deploy("web", 3, "web:crash")
					w.Sleep(when)
					tt.do(w)
					w.Sleep(20 * time.Second)
					wantImages(w, "at the end", tt.images)
					w.WantProgress("at the end", tt.reason)
				})
			})
		}
	}
}

func TestFailedVersionStaysWithoutRollback(t *testing.T) {
	t.Parallel()
	t.Run("manual rollback", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			manual := annotated(object.AnnotationRollback, object.RollbackManual)
			w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), manual)
			w.Settle()
			w.Deploy("web", 3, "web:minute", leadertest.Rolling(1, 0), manual, func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 50 })
			w.Sleep(10 * time.Minute)
			w.WantProgress("after ten minutes", object.ReasonRevFailed, "skein.dev/rollback is manual")
			if got := podsByImage(w)["web:v1"]; got == 0 {
				t.Error("no old Pods remain")
			}
			if got := w.Events("web")["RevisionFailed"]; got != 1 {
				t.Errorf("got %d RevisionFailed events, want 1", got)
			}
			w.Deploy("web", 3, "web:minute", leadertest.Rolling(1, 0), annotated(object.AnnotationRollback, ""), func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 50 })
			w.Settle()
			w.Settle()
			wantImages(w, "after enabling rollback", map[string]int{"web:v1": 3})
		})
	})
	t.Run("first revision recovers", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.Deploy("web", 3, "web:late")
			w.Sleep(1200 * time.Millisecond)
			w.WantProgress("initially", object.ReasonRevFailed, "0 of 3 available; pod web-", "no earlier revision is known to be healthy")
			w.Sleep(20 * time.Second)
			w.WantProgress("at the end", object.ReasonComplete)
			w.WantComplete("web", 3)
			w.Sleep(2*time.Minute + 5*time.Second)
			if s := revisionOf(w, "web:late").Status; s.Healthy == nil || s.Failure != nil {
				t.Errorf("revision status after two stable minutes = %+v, want healthy", s)
			}
			w.Sleep(5 * time.Minute)
			wantImages(w, "five minutes later", map[string]int{"web:late": 3})
		})
	})
}

func TestRollbackSurvivesLeaderChange(t *testing.T) {
	t.Parallel()
	for at := 50 * time.Millisecond; at < 2*time.Second; at += leadertest.Stride(50 * time.Millisecond) {
		t.Run(at.String(), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
				w.Settle()
				before := w.PodUIDs()
				w.EnforceBounds(4, 3)
				w.Deploy("web", 3, "web:crash", leadertest.Rolling(1, 0))
				w.Sleep(at)
				w.StopLeader()
				w.Sleep(time.Second)
				w.StartLeader()
				w.Sleep(5 * time.Second)
				w.WantProgress("at the end", object.ReasonRolledBack)
				if got := w.PodUIDs(); !maps.Equal(got, before) {
					t.Errorf("Pods = %v, want the original Pods %v", got, before)
				}
			})
		})
	}
}

func TestRollbackTargetIsNeverTrimmed(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		noHistory := func(d *appsv1.Deployment) { d.Spec.RevisionHistoryLimit = new(int32) }
		w.Deploy("web", 2, "web:v1", noHistory)
		w.Settle()
		w.Deploy("web", 2, "web:minute", noHistory)
		w.Settle()
		wantImages(w, "initially", map[string]int{"web:minute": 2})
		w.Sleep(3 * time.Minute)
		wantImages(w, "after three minutes", map[string]int{"web:v1": 2})
		w.Deploy("web", 2, "web:v3", noHistory)
		w.Settle()
		w.Deploy("web", 2, "web:v4", noHistory)
		w.Settle()
		if got := len(w.Store.List(object.KindRevision, "", "")); got != 2 {
			t.Errorf("got %d revisions, want 2 (current and previous)", got)
		}
	})
}

// A revision that was only briefly healthy may be as bad as its successor, so it can fail after it
// has become the rollback target.
func TestRollbackTargetOnTrialCanFail(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, change := range map[string]func(*appsv1.Deployment){"start first": leadertest.Rolling(1, 0), "recreate": leadertest.Recreate} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 3, "web:v1", change)
				w.Sleep(time.Hour)
				w.Deploy("web", 3, "web:minute", change)
				w.Sleep(10 * time.Second)
				w.WantProgress("initially", object.ReasonComplete)
				w.Deploy("web", 3, "web:crash", change)
				w.Sleep(10 * time.Second)
				wantImages(w, "then", map[string]int{"web:minute": 3})
				w.WantProgress("then", object.ReasonRolledBack, "revision 3 was rolled back to revision 2")
				w.Sleep(5 * time.Minute)
				wantImages(w, "at the end", map[string]int{"web:v1": 3})
				w.WantProgress("at the end", object.ReasonRolledBack, "revision 3 was rolled back to revision 1: pod web-", "has exited twice")
			})
		})
	}
	t.Run("not from a revision past its trial period", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.Deploy("web", 2, "web:v1", leadertest.Recreate)
			w.Settle()
			w.Deploy("web", 2, "web:fails-late", leadertest.Recreate)
			w.Sleep(time.Hour)
			w.Deploy("web", 2, "web:crash", leadertest.Recreate)
			w.Sleep(10 * time.Minute)
			wantImages(w, "at the end", map[string]int{"web:fails-late": 2})
		})
	})
}
