package layers

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/layerstore"
	"github.com/skein-dev/skein/runtime/container"
)

// A node runs the service app of the project shop.
type node struct {
	*testing.T
	Manager
	now     time.Time
	uses    map[string]Use
	deleted bool // the project
}

func newNode(t *testing.T) *node {
	n := &node{T: t, now: time.Now(), uses: map[string]Use{}}
	n.Manager = Manager{
		Store: layerstore.In(t.TempDir()), Now: func() time.Time { return n.now },
		UseBy: func(_ context.Context, pod string) Use { return n.uses[pod] },
	}
	return n
}

func (n *node) check(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

func request(pod, version string) *Request {
	return &Request{Namespace: "shop", Container: "app", Image: "sha256:" + version, Pod: pod, Owner: "deployment", Replica: AnyReplica}
}

func overlay(upper string) []container.Mount {
	return []container.Mount{{Type: "overlay", Options: []string{"workdir=/work", "upperdir=" + upper, "lowerdir=/image"}}}
}

// start starts a container, which appends its Pod to a file. It must find the Pods in want there.
func (n *node) start(r *Request, want string) {
	n.Helper()
	n.now = n.now.Add(time.Second)
	n.uses[r.Pod] = Held
	mounts, err := n.Mounts(n.Context(), r, overlay(n.TempDir()))
	n.check(err)

	upper := option(mounts, "upperdir")
	top, _, _ := strings.Cut(option(mounts, "lowerdir"), ":")
	got, err := os.ReadFile(filepath.Join(upper, "pods"))
	if err != nil {
		got, _ = os.ReadFile(filepath.Join(top, "pods"))
	}
	if string(got) != want {
		n.Errorf("Pod %s has the files of %q, want %q", r.Pod, got, want)
	}
	n.check(os.WriteFile(filepath.Join(upper, "pods"), append(got, r.Pod...), 0o644))
}

// run is like start, for a Pod that is then deleted.
func (n *node) run(r *Request, want string) {
	n.Helper()
	n.start(r, want)
	n.uses[r.Pod] = Free
}

// pass sweeps before and after some time.
func (n *node) pass(d time.Duration) {
	n.Helper()
	for _, step := range []time.Duration{0, d} {
		n.now = n.now.Add(step)
		_, err := n.Sweep(n.Context(), func(string) bool { return !n.deleted }, Retention)
		n.check(err)
	}
}

func TestNextPodWaitsForTheLayer(t *testing.T) {
	n := newNode(t)
	n.start(request("a", "1"), "")
	n.start(request("a", "1"), "a") // a restart of the container

	n.uses["a"] = Stopping
	if _, err := n.Mounts(t.Context(), request("b", "1"), overlay(t.TempDir())); !errors.Is(err, ErrStopping) {
		t.Errorf("Mounts = %v while the predecessor stops", err)
	}
	n.check(n.Check(t.Context(), request("b", "2")))

	n.uses["a"] = Free
	n.start(request("b", "1"), "aa")
	n.start(request("c", "1"), "") // a second replica
}

func TestLayerOfAnEarlierImageStaysForAWeek(t *testing.T) {
	n := newNode(t)
	n.run(request("a", "1"), "")
	n.run(request("b", "2"), "")
	n.pass(Retention - time.Minute)
	n.run(request("c", "1"), "a")

	n.pass(Retention)
	n.run(request("d", "2"), "")
	n.run(request("e", "1"), "ac")
}

func TestStoppedServiceKeepsItsLayerUntilItsProjectIsDeleted(t *testing.T) {
	n := newNode(t)
	n.run(request("a", "1"), "")
	n.pass(10 * Retention)
	n.run(request("b", "1"), "a")

	n.deleted = true
	n.pass(Retention)
	if left, err := os.ReadDir(filepath.Join(n.Store.Dir, "shop")); err != nil || len(left) > 0 {
		t.Errorf("the store still has %v (%v)", left, err)
	}
}

func TestLayerIsNotGivenToOthers(t *testing.T) {
	for name, change := range map[string]func(*Request){
		"another workload":  func(r *Request) { r.Owner = "recreated" },
		"another replica":   func(r *Request) { r.Replica = 1 },
		"another service":   func(r *Request) { r.Container = "db" },
		"another namespace": func(r *Request) { r.Namespace = "blog" },
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.run(request("a", "1"), "")

			other := request("b", "1")
			change(other)
			n.run(other, "")
		})
	}
}

func TestRehearsalDoesNotChangeTheLayer(t *testing.T) {
	n := newNode(t)
	n.run(request("a", "1"), "")

	rehearsal := request("b", "1")
	rehearsal.Rehearsal = true
	n.run(rehearsal, "a")
	n.run(request("c", "1"), "a")
}

func TestFailedTrialLeavesNothingForTheNext(t *testing.T) {
	n := newNode(t)
	inTrial := func(r *Request) *Request {
		r.Trial = "first"
		return r
	}
	n.run(request("a", "1"), "")
	n.run(inTrial(request("b", "2")), "")
	n.run(inTrial(request("c", "1")), "a")
	n.run(request("d", "2"), "")
}

func TestSuccessorOfAnEvictedPodStartsEmpty(t *testing.T) {
	n := newNode(t)
	n.run(request("a", "1"), "")
	n.check(n.Discard(t.Context(), "shop", "a"))
	n.run(request("b", "1"), "")
}

func TestFilesOfAnEarlierReleaseAreAdopted(t *testing.T) {
	n := newNode(t)
	snapshot := t.TempDir()
	n.check(os.WriteFile(filepath.Join(snapshot, "pods"), []byte("old"), 0o644))
	old := request("a", "1")
	old.Owner = ""

	_, err := n.Mounts(t.Context(), old, overlay(snapshot))
	n.check(err)
	n.run(request("b", "1"), "old")
}

func TestJobLeavesNoLayer(t *testing.T) {
	n := newNode(t)
	job := request("a", "1")
	job.ExistingOnly = true
	n.run(job, "")
	n.run(request("b", "1"), "")
}
