package node

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// world runs one node in virtual time, with a store that represents the cluster, a fake driver, and
// a fake leader that receives the reports.
type world struct {
	t          *testing.T
	store      *state.Store
	synced     chan struct{}
	driver     *containertest.Driver
	volumes    volumetest.Volumes
	recordDir  string        // directory for Pod records
	clock      atomic.Int64  // offset of the node's wall clock, in nanoseconds
	clientSkew time.Duration // clock offset of the client that deletes Pods

	leaderless atomic.Bool // the local state comes from a voter without a leader

	commitMu sync.Mutex // the test and the node's reports commit concurrently

	mu         sync.Mutex
	leaderDown bool // reports and lease requests fail
	reports    []*skeinv1.ReportRequest
	written    map[string]int64                  // disk usage in bytes, by root file system
	pullErrs   map[string]error                  // pull errors, by image
	ensure     func(req imagepull.Request) error // if set, overrides pullErrs
	node       *Node                             // the node that was last started
}

func newWorld(t *testing.T, program containertest.Program) *world {
	w := &world{t: t, store: state.New(), synced: make(chan struct{}), driver: containertest.New(program), pullErrs: map[string]error{}}
	close(w.synced)
	w.driver.SetClock(w.now)
	return w
}

func (w *world) now() time.Time { return time.Now().Round(0).Add(time.Duration(w.clock.Load())) }

// run runs a node until the returned function is called.
func (w *world) run() (stop func()) { return w.runNode(w.newNode()) }

func (w *world) newNode(change ...func(*Config)) *Node {
	cfg := Config{
		Name: "n1", Address: netip.MustParseAddr("192.0.2.1"), Replica: w, Driver: w.driver, Images: w,
		Reporter: w, Lessor: w, Volumes: &w.volumes, Machine: containerspec.Machine{CPUMilli: 2000, MemoryBytes: 1 << 30, Pods: 10}, Now: w.now, Records: w.recordDir, Logger: slog.New(slog.DiscardHandler),
	}
	for _, f := range change {
		f(&cfg)
	}
	return New(cfg)
}

func (w *world) runNode(n *Node) (stop func()) {
	w.node = n
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Errorf("Run: %v", err)
		}
	}
}

// Replica implementation.

func (w *world) Store() *state.Store      { return w.store }
func (w *world) SyncedC() <-chan struct{} { return w.synced }
func (w *world) SyncedWithLeader() bool   { return w.Synced() && !w.leaderless.Load() }
func (w *world) Synced() bool {
	select {
	case <-w.synced:
		return true
	default:
		return false
	}
}

// Images implementation. An image's digest is derived from its name.

func (w *world) Ensure(_ context.Context, req imagepull.Request) (string, error) {
	if w.ensure != nil {
		return "sha256:" + req.Reference, w.ensure(req)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return "sha256:" + req.Reference, w.pullErrs[req.Reference]
}

func (w *world) Config(context.Context, string) (image.Config, error) {
	return image.Config{Entrypoint: []string{"/run"}}, nil
}

func (w *world) Mounts(context.Context, string, string) ([]container.Mount, error) { return nil, nil }
func (w *world) Release(context.Context, string) error                             { return nil }
func (w *world) Used(_ context.Context, key string, entries int) (int64, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := w.written[key]
	return n, n/4096 > int64(entries), nil
}

func (w *world) Snapshots(context.Context) ([]string, error)              { return nil, nil }
func (w *world) Collect(context.Context) error                            { return nil }
func (w *world) Present(context.Context) ([]corev1.ContainerImage, error) { return nil, nil }
func (w *world) Changed() <-chan struct{}                                 { return nil }

var errNoLeader = errors.New("no leader")

// Report stores the reported Pod statuses, as the leader does.
func (w *world) Report(_ context.Context, req *skeinv1.ReportRequest) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.leaderDown {
		return errNoLeader
	}
	w.reports = append(w.reports, req)
	for _, p := range req.GetPods() {
		key := state.Key{Kind: object.KindPod, Namespace: p.GetNamespace(), Name: p.GetName()}
		row, ok := w.store.Get(key)
		if !ok || row.UID != p.GetUid() {
			continue
		}
		if p.GetGone() {
			w.commit(object.Delete(key, row.Version))
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		pod.Status = corev1.PodStatus{} // unmarshaling would merge with the old status
		if err := json.Unmarshal(p.GetStatus(), &pod.Status); err != nil {
			return err
		}
		w.putObject(pod)
	}
	return nil
}

// setLeaderDown makes the leader unreachable or reachable.
func (w *world) setLeaderDown(down bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.leaderDown = down
}

func (w *world) commit(op *logv1.Op) {
	w.commitMu.Lock()
	defer w.commitMu.Unlock()
	if err := w.store.Apply(w.store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		w.t.Error(err)
	}
}

func (w *world) putObject(obj object.Object) {
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		w.t.Error(err)
		return
	}
	w.commit(op)
}

// Test helpers.

func newPod(name string, change ...func(*corev1.Pod)) *corev1.Pod {
	grace := int64(30)
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name)},
		Spec: corev1.PodSpec{
			NodeName: "n1", RestartPolicy: corev1.RestartPolicyAlways, TerminationGracePeriodSeconds: &grace,
			Containers: []corev1.Container{{Name: "c", Image: "web"}},
		},
	}
	for _, f := range change {
		f(pod)
	}
	return pod
}

func (w *world) get(name string) *corev1.Pod {
	w.t.Helper()
	row, ok := w.store.Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: name})
	if !ok {
		return nil
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		w.t.Fatal(err)
	}
	return pod
}

func (w *world) delete(name string, grace int64) {
	w.mu.Lock() // a concurrent Report would write the Pod back without its deletion
	defer w.mu.Unlock()

	pod := w.get(name)
	pod.DeletionTimestamp = &metav1.Time{Time: time.Now().Add(w.clientSkew + time.Duration(grace)*time.Second)}
	pod.DeletionGracePeriodSeconds = &grace
	w.putObject(pod)
}

// running returns the running containers of a Pod.
func (w *world) running(name string) []container.Status {
	w.t.Helper()
	list, err := w.driver.List(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	var out []container.Status
	for _, s := range list {
		if s.ID.Pod == "uid-"+name && s.State == container.Running {
			out = append(out, s)
		}
	}
	return out
}

// advance advances virtual time by d and waits for all goroutines to block.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// Lease grants all leases while the leader is reachable.
func (w *world) Lease(_ context.Context, pods []string) ([]string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.leaderDown {
		return nil, errNoLeader
	}
	return pods, nil
}
