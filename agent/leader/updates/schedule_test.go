package updates_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

func TestUpdateWaitsThreeDaysAndForTheNight(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow(shop, rule(app))
		w.push(app, "app2")
		w.pass(6 * time.Hour)
		w.wantCandidate(release.CandidateScheduled, "minimum age")
		if got := w.tag().Available.InstallAt.Format("Mon 15:04"); got != "Wed 03:00" {
			w.T.Errorf("it is announced for %s", got)
		}

		w.pass(3 * day)
		w.changeLeader()
		w.wantCandidate(release.CandidateScheduled, "window")
		w.pass(day)
		w.wantSubmitted("Wed 03:00 app2")
		if s := w.state(); s.Last.Verdict != release.VerdictPassed || s.Current != nil || w.tag().Available != nil {
			w.T.Errorf("the state after the update is %+v", s)
		}
	})
}

func TestWithdrawnImageIsNotInstalled(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push(app, "poisoned")
		w.follow(shop, eager(app))
		w.pass(3*time.Hour - time.Minute)
		w.push(app, "app1")
		w.pass(time.Hour)
		w.wantSubmitted()
	})
}

func TestTagThatMovesAfterTheLastCheckDoesNotChangeTheUpdate(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push(app, "app2")
		w.follow(shop, eager(app))
		w.set(func() { w.afterHead = func() { w.push(app, "app3") } })
		w.pass(6 * time.Hour)
		w.wantSubmitted("Sat 03:00 app2")
	})
}

func TestTagThatNeverRestsIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow(shop, rule(app))
		for i := range 7 {
			w.push(app, fmt.Sprint("nightly", i))
			w.pass(day)
		}
		w.wantCandidate(release.CandidateRestless, "keeps moving")
		w.pass(4 * day)
		w.wantSubmitted("Tue 03:00 nightly6")
	})
}

func TestTagThatMovesBeforeEachWindowIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		r := rule(app)
		r.Window = "sun 02:00-04:00"
		w.follow(shop, r)
		for i := range 4 {
			w.push(app, fmt.Sprint("saturday", i))
			w.pass(7 * day)
		}
		w.wantSubmitted()
		w.wantCandidate(release.CandidateRestless, "keeps moving")
	})
}

func TestImagesThatAppearTogetherAreOneRelease(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push(app, "app2") // old enough one night before the other
		w.follow(shop, rule(app), rule(db))
		w.push(db, "db2")
		w.pass(4*day + 6*time.Hour)
		w.wantSubmitted("Wed 03:00 app2 db2")
	})
}

func TestUpdateWaitsUntilAnObstacleIsRemoved(t *testing.T) {
	tests := map[string]struct {
		state release.CandidateState
		block func(w *world) (unblock func())
	}{
		"only stopped services": {release.CandidateWaiting, func(w *world) func() {
			d := deployment(shop, app, digestOf("app1"))
			d.Spec.Replicas = new(int32(0))
			w.Put(d)
			return func() { w.Put(deployment(shop, app, digestOf("app1"))) }
		}},
		"watchtower.enable=false": {release.CandidateManual, func(w *world) func() {
			d := deployment(shop, app, digestOf("app1"))
			d.Spec.Template.Labels = map[string]string{"com.centurylinklabs.watchtower.enable": "false"}
			w.Put(d)
			return func() { w.Put(deployment(shop, app, digestOf("app1"))) }
		}},
		"paused after a restore": {release.CandidateWaiting, func(w *world) func() {
			w.Put(&cluster.Origin{ObjectMeta: meta("", cluster.OriginName), PausedUpdates: []string{shop}})
			return func() { w.Delete(object.OriginKey()) }
		}},
		"to Docker": {release.CandidateScheduled, func(w *world) func() {
			record := &cluster.DockerProject{ObjectMeta: meta(shop, cluster.DockerProjectName), Spec: dockerproject.Spec{Phase: dockerproject.OutPreparing}}
			w.Put(record)
			return func() {
				record.Spec.Phase = dockerproject.Moved
				w.Put(record)
			}
		}},
		"cluster reboot": {release.CandidateScheduled, func(w *world) func() {
			w.Put(&cluster.Operation{ObjectMeta: meta("", cluster.OperationName), Spec: cluster.OperationSpec{Type: cluster.OperationReboot}})
			return func() { w.Delete(object.OperationKey()) }
		}},
		"needs a healthy project": {release.CandidateRefused, func(w *world) func() {
			w.set(func() { w.refusal = &store.Error{Reason: store.Refused, Message: "a trial needs a healthy project"} })
			return func() { w.set(func() { w.refusal = nil }) }
		}},
		"notify": {release.CandidateManual, func(w *world) func() {
			r := eager(app)
			r.Mode = autoupdate.Notify
			w.follow(shop, r)
			return func() { w.follow(shop, eager(app)) }
		}},
	}
	for reason, tt := range tests {
		t.Run(reason, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.push(app, "app2")
				w.follow(shop, eager(app))
				unblock := tt.block(w)
				w.pass(3 * time.Hour)
				writes := len(w.Transactions())
				w.pass(20 * time.Minute)
				w.wantCandidate(tt.state, reason)
				w.wantSubmitted()
				if len(w.Transactions()) != writes {
					w.T.Error("the wait grows the log")
				}

				unblock()
				w.pass(10 * time.Minute)
				if w.tag().Running != digestOf("app2") {
					w.T.Errorf("still not installed: %+v", w.tag().Available)
				}
			})
		})
	}
}

func TestRefusalIsShownBeforeTheWindow(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set(func() { w.refusal = &store.Error{Reason: store.Refused, Message: "the volume is a directory"} })
		w.push(app, "app2")
		w.follow(shop, rule(app))
		w.wantCandidate(release.CandidateRefused, "is a directory")
	})
}

func TestOneProjectAtATime(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set(func() { w.result = release.Release{Outcome: release.RollingOut} })
		w.deploy("blog")
		w.push(app, "app2")
		w.follow(shop, eager(app))
		w.follow("blog", eager(app))
		w.pass(3*time.Hour + 5*time.Minute)
		w.changeLeader()
		w.pass(5 * time.Minute)
		w.wantSubmitted("Sat 03:00 app2")
	})
}

func TestTrialOfAnotherProjectDelaysAnUpdateBriefly(t *testing.T) {
	for name, stuck := range map[string]string{"running": "", "stuck": "the snapshot was lost"} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.push(app, "app2")
				w.follow(shop, eager(app))
				w.pass(3*time.Hour - time.Minute)
				w.Put(&release.History{ObjectMeta: meta("blog", release.ProjectHistory), Trial: &release.Trial{Since: time.Now(), Stuck: stuck}})

				w.pass(10 * time.Minute)
				if stuck == "" {
					w.wantCandidate(release.CandidateScheduled, "another project, for up to 15 minutes")
					w.wantSubmitted()
					w.pass(10 * time.Minute)
				}
				if w.tag().Running != digestOf("app2") {
					w.T.Errorf("still not installed: %+v", w.tag().Available)
				}
			})
		})
	}
}
