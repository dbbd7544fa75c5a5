package directories_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A world is a leader whose namespace "default" writes to /srv/db on n1, and to /srv/files on n2.
type world struct {
	*leadertest.World
	generation atomic.Uint64
	skipped    atomic.Int64 // time by which the wall clock is ahead

	mu    sync.Mutex
	nodes map[string]*node
	log   []string // such as "n1 freezes"
}

var both = []string{"/srv/db", "/srv/files"}

func run(t *testing.T, test func(*world)) {
	leadertest.Run(t, []string{"n1", "n2"}, func(cluster *leadertest.World) {
		w := &world{World: cluster, nodes: map[string]*node{}}
		for _, name := range []string{"n1", "n2"} {
			w.nodes[name] = &node{w: w, name: name, stored: map[string][]string{}, failures: map[string]error{}}
		}

		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.Directories = func() directories.API { return w }
			cfg.Generation = w.generation.Load
			cfg.Now = func() time.Time { return time.Now().Add(time.Duration(w.skipped.Load())) }
		})
		w.StartLeader()

		w.Deploy("db", 1, "db:v1", mounts("n1", "/srv/db", false))
		w.Deploy("files", 1, "files:v1", mounts("n2", "/srv/files", false))
		w.Settle()
		test(w)
	})
}

func mounts(node, path string, readOnly bool) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		spec := &d.Spec.Template.Spec
		spec.NodeSelector = map[string]string{corev1.LabelHostname: node}
		spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}}}
		spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data", ReadOnly: readOnly}}
	}
}

// skip moves the wall clock ahead, and waits for the next sync.
func (w *world) skip(d time.Duration) {
	w.skipped.Add(int64(d))
	w.Advance(6 * time.Minute)
}

func (w *world) Supported() bool { return true }

func (w *world) Node(name string) directories.Node { return w.nodes[name] }

func (w *world) StopPod(_ context.Context, key state.Key) error {
	w.note("leader stops a Pod")
	w.Delete(key)
	return nil
}

func (w *world) note(format string, args ...any) {
	w.locked(func() { w.log = append(w.log, fmt.Sprintf(format, args...)) })
}

// takeLog returns what has happened since the last call, without repetitions in a row.
func (w *world) takeLog() (log []string) {
	w.locked(func() {
		log = slices.Compact(w.log)
		w.log = nil
	})
	return log
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// fail makes an action of a node return err. A nil error ends that.
func (w *world) fail(node, action string, err error) {
	w.locked(func() { w.nodes[node].failures[action] = err })
}

func (w *world) storedOn(node string) (ids []string) {
	w.locked(func() { ids = slices.Sorted(maps.Keys(w.nodes[node].stored)) })
	return ids
}

func (w *world) controller() *directories.Controller {
	w.T.Helper()
	c, err := w.Leader().Directories()
	if err != nil {
		w.T.Fatal(err)
	}
	return c
}

func (w *world) state() *directory.State {
	w.T.Helper()
	s, err := object.DirectoriesOf(w.Store, "default")
	if err != nil {
		w.T.Fatal(err)
	}
	return s
}

// snapshot takes a user's snapshot, and clears the log.
func (w *world) snapshot(name string, paths ...string) *directory.Snapshot {
	w.T.Helper()
	snapshot, err := w.controller().TakeForUser(w.Ctx, "default", paths, name, "")
	if err != nil {
		w.T.Fatal(err)
	}
	w.takeLog()
	return snapshot
}

// A node is a directories.Node that stores only the names of directories. w.mu guards its fields.
type node struct {
	directories.Node
	w    *world
	name string

	stored   map[string][]string // by snapshot ID
	failures map[string]error    // by action
	problem  string              // of each directory in a new snapshot
	users    []string            // Pods that use the directories for as long as they exist
	failed   []string            // requests of reverts
	lastSet  *skeinv1.DirectorySet
}

// do logs an action, unless it fails.
func (n *node) do(action string) (err error) {
	n.w.locked(func() { err = n.failures[action] })
	if err == nil {
		n.w.note("%s %s", n.name, action)
	}
	return err
}

func (n *node) store(id string, set *skeinv1.DirectorySet) *skeinv1.TakenDirectories {
	taken := &skeinv1.TakenDirectories{}
	n.w.locked(func() {
		n.lastSet = set
		for _, d := range set.GetDirectories() {
			taken.Directories = append(taken.Directories, &skeinv1.DirectoryResult{Name: d.GetName(), Problem: n.problem})
			if id != "" && n.problem == "" {
				n.stored[id] = append(n.stored[id], d.GetName())
			}
		}
	})
	return taken
}

func (n *node) Sync(_ context.Context, req *skeinv1.SyncDirectoriesRequest) (*skeinv1.SyncDirectoriesResponse, error) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	if err := n.failures["syncs"]; err != nil {
		return nil, err
	}

	n.failed = req.GetFailedReverts()
	for _, id := range req.GetDelete() {
		delete(n.stored, id)
	}
	res := &skeinv1.SyncDirectoriesResponse{}
	for id, names := range n.stored {
		res.Snapshots = append(res.Snapshots, &skeinv1.StoredDirectorySnapshot{Id: id, Directories: names})
	}
	return res, nil
}

func (n *node) Take(
	ctx context.Context, start *skeinv1.DirectorySnapshotStart, await func(context.Context, skeinv1.CaptureStep) error,
) (*skeinv1.TakenDirectories, error) {
	if !start.GetJoint() {
		return n.store(start.GetId(), start.GetSet()), nil
	}

	for _, step := range []skeinv1.CaptureStep{skeinv1.CaptureStep_CAPTURE_STEP_READ, skeinv1.CaptureStep_CAPTURE_STEP_READY} {
		if err := await(ctx, step); err != nil {
			return nil, err
		}
	}
	if err := n.do("freezes"); err != nil {
		return nil, err
	}
	defer n.w.note("%s thaws", n.name)

	taken := n.store(start.GetId(), start.GetSet())
	return taken, await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_CUT)
}

func (n *node) PrepareRevert(_ context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PrepareDirectoryRevertResponse, error) {
	res := &skeinv1.PrepareDirectoryRevertResponse{}
	n.w.locked(func() { res.Pods = slices.Clone(n.users) })
	res.Pods = slices.DeleteFunc(res.Pods, func(pod string) bool {
		namespace, name, _ := strings.Cut(pod, "/")
		_, exists := n.w.Store.Get(state.Key{Kind: object.KindPod, Namespace: namespace, Name: name})
		return namespace == "default" && !exists
	})
	if len(res.GetPods()) > 0 {
		return res, nil
	}

	if err := n.do("saves"); err != nil {
		return nil, err
	}
	res.SetAside = n.store(req.GetSetAside(), req.GetSet())
	return res, nil
}

func (n *node) Revert(context.Context, *skeinv1.DirectoryRevertRequest) error { return n.do("writes") }
