package updates_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestChecksAreCheapAcrossLeaders(t *testing.T) {
	for interval, want := range map[time.Duration]struct{ heads, writes int }{6 * time.Hour: {2, 2}, 10 * time.Minute: {64, 12}} {
		t.Run(interval.String(), func(t *testing.T) {
			inWorld(t, func(w *world) {
				r := rule(app)
				r.Interval = interval
				w.push(app, "app2")
				w.follow(shop, r)
				before := len(w.Transactions())
				for range 16 {
					w.pass(45 * time.Minute)
					w.changeLeader()
				}

				w.wantHeads(1 + want.heads)
				if writes := len(w.Transactions()) - before; writes > want.writes {
					w.T.Errorf("%d writes in 12 hours, want at most %d", writes, want.writes)
				}
				if reads := w.seen().reads; reads != 2 {
					w.T.Errorf("read %d images, want the running and the new one once", reads)
				}
			})
		})
	}
}

func TestChecksUseTheTagAndTheProjectsCredentials(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, name := range []string{"login", "unused"} {
			secret, err := object.SealSecret(&corev1.Secret{
				ObjectMeta: meta(shop, name), Type: corev1.SecretTypeDockerConfigJson, Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte(name)},
			}, nil, leadertest.Sealer{})
			w.check(err)
			w.Put(secret)
		}
		w.Put(&corev1.ServiceAccount{ObjectMeta: meta(shop, "default"), ImagePullSecrets: []corev1.LocalObjectReference{{Name: "missing"}, {Name: "login"}}})
		w.push("app:2", "app2")
		w.follow(shop, eager("docker.io/library/app:1"))

		if got := fmt.Sprintf("%s", w.seen().heads); got != "[{app:1 [login] [amd64]}]" || w.tag().Available != nil {
			w.T.Errorf("the queries are %s, and the candidate is %v", got, w.tag().Available)
		}
	})
}

func TestRetryAfterAppliesToTheRegistryAndOutlivesTheLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set(func() { w.failure = &autoupdate.RetryError{Err: errors.New("429"), After: 10 * time.Hour} })
		w.follow(shop, rule(app), rule(db))
		w.set(func() { w.failure = nil })
		w.changeLeader()
		w.pass(10*time.Hour - time.Second)
		w.wantHeads(1)
		w.pass(time.Second)
		w.wantHeads(3)
	})
}

func TestFailingChecksInstallNothingAndBecomeAProblem(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push(app, "app2")
		w.follow(shop, eager(app))
		w.set(func() { w.failure = errors.New("404 <b>tag</b>\r\n\x1bdeleted\u202e" + strings.Repeat("x", 5000)) })
		w.pass(3 * day)
		w.wantSubmitted()
		w.wantCandidate(release.CandidateWaiting, "check of the registry failed")
		w.wantHeads(13)

		tag := w.tag()
		if !strings.HasPrefix(tag.Error, "404 <b>tag</b> deleted x") || len(tag.Error) > 500 {
			w.T.Errorf("the stored error is %q, want one short printable line", tag.Error)
		}
		if tag.Overdue(time.Now().Add(-time.Minute)) || !tag.Overdue(time.Now()) {
			w.T.Errorf("%+v does not become overdue after three days", tag)
		}

		w.set(func() { w.failure = nil })
		w.pass(6 * time.Hour)
		w.wantSubmitted("Tue 03:00 app2")
		if w.tag().Overdue(time.Now()) {
			w.T.Error("the tag is overdue after a successful check")
		}
	})
}

func TestNothingIsPolledOrStored(t *testing.T) {
	for name, prepare := range map[string]func(*world){
		"without a policy": func(*world) {},
		"after the policy's removal": func(w *world) {
			w.follow(shop, eager(app))
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: shop, Name: autoupdate.ObjectName})
			w.set(func() { w.heads = nil })
		},
		"in a preview": func(w *world) {
			w.Put(&corev1.Namespace{ObjectMeta: meta("", shop)})
			w.Put(&cluster.ProjectCopy{ObjectMeta: meta("", shop), Source: "production", NamespaceUID: shop})
			w.follow(shop, eager(app))
		},
		"after a return to Docker": func(w *world) {
			w.Put(&cluster.DockerProject{ObjectMeta: meta(shop, cluster.DockerProjectName), Spec: dockerproject.Spec{Phase: dockerproject.Returned}})
			w.follow(shop, eager(app))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.push(app, "app2")
				prepare(w)
				w.pass(7 * time.Hour)
				w.wantHeads(0)
				if _, err := w.install("", false); err == nil || len(w.Store.List(release.KindUpdates, "", "")) > 0 {
					w.T.Errorf("Install() = %v; want a refusal and no stored state", err)
				}
			})
		})
	}
}

func TestImagesWithoutATagInARegistryAreSkipped(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, reference := range []string{app, object.NamespaceImage(shop, db)} {
			w.Put(&object.Image{ObjectMeta: meta("", object.ImageName(reference)), Spec: object.ImageSpec{Reference: reference, Digest: digestOf("local")}})
		}
		w.follow(shop, rule(app), rule(db), rule("cache@"+digestOf("cache")))

		w.wantHeads(0)
		for i, want := range []string{"imported", "built", "pinned"} {
			if tag := w.state().Tags[i]; !strings.Contains(tag.Skipped, want) {
				w.T.Errorf("%+v is not skipped as %s", tag, want)
			}
		}
	})
}

func TestInvalidPolicyIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		r := eager(app)
		w.push(app, "app2")
		w.follow(shop, r)
		r.Window = "at night"
		w.follow(shop, r)
		w.pass(6 * time.Hour)

		w.wantSubmitted()
		w.wantCandidate(release.CandidateWaiting, "invalid")
		if got := w.state().Error; !strings.Contains(got, "update window of app:1") {
			w.T.Errorf("the error is %q", got)
		}
	})
}

func TestOnlyTheNodesPlatformsCount(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pushIndex(app, "arm-only", variant("amd64", "app1"), variant("arm64", "app2"))
		w.follow(shop, rule(app))
		if c := w.tag().Available; c != nil {
			w.T.Errorf("another platform's image is a candidate: %+v", c)
		}

		w.push(app, "app2")
		w.pass(2 * day)
		w.pushIndex(app, "app2-and-more", variant("amd64", "app2"), variant("arm64", "app3")) // keeps its age
		w.pass(2*day + 4*time.Hour)
		w.wantSubmitted("Wed 03:00 app2-and-more")
	})
}

func TestImageFromDockerFollowsItsTag(t *testing.T) {
	inWorld(t, func(w *world) {
		name := imagename.FromDocker(shop, app, digestOf("id"))
		w.Put(&object.Image{ObjectMeta: meta("", object.ImageName(name)), Spec: object.ImageSpec{Reference: name, Digest: digestOf("app1")}})
		exported, published := variant("amd64", "app1"), variant("amd64", "compressed")
		exported.ID = digestOf("id")
		published.ID = digestOf("id")
		w.pushIndex(app, "app1", exported, autoupdate.Variant{})
		w.pushIndex(app, "compressed", published, variant("arm64", "app1"))

		w.follow(shop, eager(app))
		w.pass(day)
		if tag := w.tag(); tag.Skipped != "" || tag.Available != nil || tag.Latest != digestOf("compressed") {
			w.T.Errorf("the tag is %+v, want it checked and up to date", tag)
		}
		w.wantSubmitted()

		w.push(app, "app2")
		w.pass(2 * day)
		w.wantSubmitted("Mon 03:00 app2")
	})
}

func TestUpdateWaitsForAllPlatforms(t *testing.T) {
	for name, late := range map[string]autoupdate.Variant{"missing": {}, "unchanged": variant("arm64", "app1"), "32 bits": variant("arm", "app2")} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.putNode("arm64")
				w.pass(time.Second)
				w.pushIndex(app, "partial", variant("amd64", "app2"), late)
				w.follow(shop, eager(app))
				w.pass(6 * time.Hour)
				w.wantCandidate(release.CandidateWaiting, "no new build for arm64")

				w.push(app, "app2")
				w.pass(day)
				w.wantSubmitted("Sun 03:00 app2")
			})
		})
	}
}

func TestChangedConfigurationOnlyNotifies(t *testing.T) {
	inWorld(t, func(w *world) {
		next := variant("amd64", "app2")
		next.Config = &skeinv1.ImageConfig{
			Volumes: []string{"/data"}, Command: []string{"serve"}, DataVariables: map[string]string{"PGDATA": "/data/18", "PG\x1b\n_MAJOR": "18"},
		}
		w.pushIndex(app, "app2", next, next)
		r := eager(app)
		r.Overridden = []autoupdate.Field{autoupdate.Command}
		w.follow(shop, r)
		w.pass(6 * time.Hour)

		w.wantCandidate(release.CandidateManual, "it changes PG _MAJOR, PGDATA, VOLUME")
		if _, err := w.install("", false); !strings.Contains(fmt.Sprint(err), "PGDATA") {
			w.T.Errorf("Install() = %v, want a refusal", err)
		}
		w.wantSubmitted()
	})
}

func TestTemporaryFailureDoesNotCostTheWindow(t *testing.T) {
	for name, tt := range map[string]struct {
		outage, after time.Duration
		newLeader     bool
		want          string
	}{
		"one failure": {outage: time.Second, want: "Sat 03:00 app2"},
		"Retry-After": {outage: time.Second, after: 20 * time.Minute, want: "Sat 03:20 app2"},
		"new leader":  {outage: time.Second, newLeader: true, want: "Sat 03:00 app2"},
		"long outage": {outage: 90 * time.Minute, want: "Sat 04:35 app2"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.push(app, "app2")
				w.follow(shop, eager(app))
				w.set(func() { w.failure = &autoupdate.RetryError{Err: errors.New("429"), After: tt.after} })
				w.pass(3*time.Hour + tt.outage)
				w.set(func() { w.failure = nil })
				if tt.newLeader {
					w.changeLeader()
				}

				w.pass(time.Hour)
				w.wantSubmitted(tt.want)
			})
		})
	}
}

func TestMajorVersionIsOnlyReported(t *testing.T) {
	inWorld(t, func(w *world) {
		for i, version := range []string{"10.11.8", "11.4.2"} {
			build := fmt.Sprint("app", i+1)
			v := variant("amd64", build)
			v.Build.Env = []string{"MARIADB_VERSION=" + version}
			w.pushIndex(app, build, v, v)
		}
		w.push(db, "db2")
		reported := eager(db)
		reported.Mode = autoupdate.Notify
		w.follow(shop, eager(app), reported)

		// Release 0.6.0 has found no difference.
		w.stop()
		s := w.state()
		s.Tags[0].Available.Differences = nil
		s.Tags[0].Compared = autoupdate.Hash(digestOf("app1"), []string{"amd64"})
		w.Put(s)
		w.startTerm()

		w.pass(6 * time.Hour)
		w.wantSubmitted()
		w.wantCandidate(release.CandidateManual, "major version of mariadb from 10.11.8 to 11.4.2")
		if hint := w.state().Tags[1].Available.Hint; !strings.Contains(hint, "also installs the new app:1") {
			w.T.Errorf("the hint for the other image is %q", hint)
		}
	})
}
