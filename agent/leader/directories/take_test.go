package directories_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// mirrors is a directories.Partner.
type mirrors struct {
	w         *world
	finishErr error
}

func (m mirrors) Prepare(context.Context) error {
	m.w.note("mirrors prepare")
	return nil
}

func (m mirrors) Pause(context.Context) error {
	m.w.note("mirrors pause")
	return nil
}

func (m mirrors) Finish(context.Context) error { return m.finishErr }

func TestSnapshotHasOneInstant(t *testing.T) {
	run(t, func(w *world) {
		req := directories.Request{Namespace: "default", Directories: both, Name: "a", Partner: mirrors{w: w}}
		snapshot, err := w.controller().Take(w.Ctx, req)
		if err != nil {
			t.Fatal(err)
		}

		log := w.takeLog()
		slices.Sort(log[4:])
		want := []string{"mirrors prepare", "n1 freezes", "n2 freezes", "mirrors pause", "n1 thaws", "n2 thaws"}
		if diff := cmp.Diff(want, log); diff != "" {
			t.Errorf("the steps differ (-want +got):\n%s", diff)
		}
		if saved := w.state().Snapshot(snapshot.ID).Saved(); len(saved) != 2 {
			t.Errorf("the record has %v, want both directories", saved)
		}
	})
}

func TestFailedSnapshotThawsAndLeavesNothing(t *testing.T) {
	cause := errors.New("the disk has failed")
	for _, failing := range []string{"n2", "mirrors"} {
		t.Run(failing, func(t *testing.T) {
			run(t, func(w *world) {
				partner := mirrors{w: w}
				if failing == "n2" {
					w.fail("n2", "freezes", cause)
				} else {
					partner.finishErr = cause
				}

				_, err := w.controller().Take(w.Ctx, directories.Request{Namespace: "default", Directories: both, Name: "a", Partner: partner})
				if !errors.Is(err, cause) {
					t.Errorf("Take returned %v, want %v", err, cause)
				}
				if log := w.takeLog(); !slices.Contains(log, "n1 thaws") {
					t.Errorf("n1 stays frozen: %q", log)
				}

				w.Advance(time.Minute)
				if records, ids := w.state().Snapshots, w.storedOn("n1"); len(records)+len(ids) > 0 {
					t.Errorf("the records %v and the snapshots %v remain", records, ids)
				}
			})
		})
	}
}

func TestDirectoriesWithoutSnapshotAreNoError(t *testing.T) {
	run(t, func(w *world) {
		w.Deploy("monitor", 1, "monitor:v1", mounts("n1", "/proc", false))
		w.locked(func() { w.nodes["n2"].problem = "the disk has no room" })

		got := w.snapshot("a", "/proc", "/srv/db", "/srv/files").Members

		want := []directory.Member{
			{Name: "/proc", Label: "/proc", Problem: "it belongs to the operating system", Quiet: true},
			{Name: "/srv/db", Label: "/srv/db", Node: "n1"},
			{Name: "/srv/files", Label: "/srv/files", Node: "n2", Problem: "the disk has no room"},
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("the members differ (-want +got):\n%s", diff)
		}
	})
}

func TestNodesLearnWhichPathsToLeave(t *testing.T) {
	run(t, func(w *world) {
		w.Deploy("reader", 1, "reader:v1", mounts("n1", "/srv/db/uploads", true)) // db writes to it
		w.Deploy("app", 1, "app:v1", mounts("n1", "/srv/app", false), func(d *appsv1.Deployment) {
			spec := &d.Spec.Template.Spec
			source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/app/conf"}}
			spec.Volumes = append(spec.Volumes, corev1.Volume{Name: "conf", VolumeSource: source})
			spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: "conf", MountPath: "/data/conf", ReadOnly: true})
		})
		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other", UID: "other"}})
		for name, node := range map[string]string{"here": "n1", "elsewhere": "n2"} {
			neighbor := w.Deployment("db")
			neighbor.ObjectMeta = metav1.ObjectMeta{Namespace: "other", Name: name, UID: types.UID(name)}
			mounts(node, "/srv/db/"+name, false)(neighbor)
			w.Put(neighbor)
		}

		w.snapshot("a", "/srv/db")

		set := w.nodes["n1"].lastSet
		if !slices.Equal(set.GetLeave(), []string{"/srv/app/conf"}) || !slices.Equal(set.GetForeign(), []string{"/srv/db/here"}) {
			t.Errorf("n1 is to leave %q, and knows the foreign paths %q", set.GetLeave(), set.GetForeign())
		}
	})
}

func TestSourceFilesOfAnotherProjectAreLeft(t *testing.T) {
	run(t, func(w *world) {
		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "blog", UID: "blog"}})
		w.Put(&placement.ProjectPlacement{
			ObjectMeta: metav1.ObjectMeta{Namespace: "blog", Name: inplace.Name, UID: "placement"},
			Spec:       inplace.Spec{Node: "n1", Directory: "/srv/db/blog"},
		})

		w.snapshot("a", "/srv/db")

		if left := w.nodes["n1"].lastSet.GetLeave(); !slices.Contains(left, "/srv/db/blog/.env") {
			t.Errorf("n1 is to leave %q", left)
		}
	})
}

func TestRepeatedRequestTakesOneSnapshot(t *testing.T) {
	run(t, func(w *world) {
		for range 2 {
			if _, err := w.controller().TakeForUser(w.Ctx, "default", both, "a", "request"); err != nil {
				t.Fatal(err)
			}
		}
		if ids := w.storedOn("n1"); len(ids) != 1 {
			t.Errorf("n1 has the snapshots %q, want one", ids)
		}

		_, err := w.controller().TakeForUser(w.Ctx, "default", both, "a", "another request")
		if err == nil || !strings.Contains(err.Error(), "already has a snapshot a") {
			t.Errorf("the second use of a name returned %v", err)
		}
	})
}
