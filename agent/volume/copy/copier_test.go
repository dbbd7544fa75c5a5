package copy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// fixture simulates node n1, its volumes, and a leader that receives the reports.
type fixture struct {
	t      *testing.T
	store  *state.Store
	index  uint64
	synced chan struct{}
	copier *Copier

	mu         sync.Mutex
	owned      map[string]int64
	adoptable  map[string]bool // exists as a replica or as quarantined data
	sent       []string        // transfers, such as "v1 n2"
	took       time.Duration
	fails      map[string]error // by node
	files      int64
	used       bool // a Pod uses the volumes
	moved      int
	hooks      []string
	hookErr    error
	reports    []*skeinv1.CopyReport
	freed      chan struct{}
	calls      int // reports to the leader
	leaderDown bool
	kept       []replication.Replica
	removed    []string

	verified    int
	disk        float64
	imageCounts []int    // number of images sent with each transfer
	prepared    []string // images
}

func withFixture(t *testing.T, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &fixture{t: t, store: state.New(), synced: make(chan struct{}), owned: map[string]int64{}, fails: map[string]error{}, used: true, freed: make(chan struct{}, 1)}
		close(w.synced)
		w.copier = New(Config{
			Name: "n1", Replica: w, Copies: w, Volumes: w, Pods: w, Connect: w.connect, Report: w.report, Prepare: w.prepare,
			DiskUsed: func() float64 { return w.disk }, Logger: slog.New(slog.DiscardHandler),
		})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- w.copier.Run(ctx) }()
		synctest.Wait() // Tests set fields without the lock, so the copier must be idle.
		test(w)
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// assign sets the volume assignment of node n1.
func (w *fixture) assign(volumes map[string]storage.NodeVolume) {
	w.t.Helper()
	op, err := object.Put(&storage.VolumeAssignment{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "1"}, Volumes: volumes}, object.AnyVersion)
	if err != nil {
		w.t.Fatal(err)
	}
	w.index++
	if err := w.store.Apply(w.index, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		w.t.Fatal(err)
	}
}

// own makes n1 the owner of a volume with replicas on the given nodes.
func (w *fixture) own(id string, copies ...string) {
	w.mu.Lock()
	w.owned[id] = 1
	w.mu.Unlock()
	w.assign(map[string]storage.NodeVolume{id: {Claim: "default/" + id, Generation: 1, Replicas: copies}})
}

func (w *fixture) Store() *state.Store      { return w.store }
func (w *fixture) SyncedC() <-chan struct{} { return w.synced }

func (w *fixture) connect(_ context.Context, node, _ string, _ int64, images map[string]string) (io.ReadWriteCloser, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.imageCounts = append(w.imageCounts, len(images))
	if err := w.fails[node]; err != nil {
		return nil, err
	}
	local, remote := net.Pipe()
	return &link{local, remote, node}, nil
}

type link struct {
	net.Conn
	remote net.Conn
	node   string
}

func (l *link) Close() error { return errors.Join(l.Conn.Close(), l.remote.Close()) }

func (w *fixture) Send(ctx context.Context, conns []io.ReadWriteCloser, src replication.Group) (r []replication.Report, err error) {
	var at time.Time
	if src.Await != nil {
		if err := src.Await(ctx); err != nil {
			return r, err
		}
	}
	work := func(context.Context) error { at = time.Now(); return nil }
	if src.Freeze != nil {
		err = src.Freeze(ctx, work)
	} else {
		err = work(ctx)
	}
	if err != nil {
		return r, err
	}
	w.mu.Lock()
	took := w.took
	w.mu.Unlock()
	for ; took > 0; took -= time.Minute {
		src.Progress(replication.Progress{Pass: 1, Read: 3, Total: 7})
		if !sleep(ctx, min(took, time.Minute)) {
			return r, context.Cause(ctx)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	var ids []string
	for _, m := range src.Members {
		ids = append(ids, m.ID)
		r = append(r, replication.Report{Replica: replication.Replica{ID: m.ID, Generation: m.Generation, Number: 1, At: at, Files: w.files, Bytes: 7}})
	}
	w.sent = append(w.sent, fmt.Sprintf("%s %s", strings.Join(ids, "+"), conns[0].(*link).node))
	return r, nil
}

func (w *fixture) Receive(_ context.Context, _ io.ReadWriteCloser, t replication.Target) (replication.Replica, error) {
	return replication.Replica{ID: t.ID, Generation: t.Generation}, nil
}

func (w *fixture) Replicas() ([]replication.Replica, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.kept, nil
}

func (w *fixture) Remove(_ context.Context, id string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.removed = append(w.removed, id)
	w.kept = nil
	return nil
}

func (w *fixture) Verify(_ context.Context, id string) (replication.Replica, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.verified++
	return replication.Replica{ID: id, Damaged: 1}, nil
}

func (w *fixture) Owned() (map[string]int64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[string]int64{}
	for id, n := range w.owned {
		out[id] = n
	}
	return out, nil
}

func (w *fixture) Adopt(_ context.Context, id string, generation int64, _ string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.adoptable[id] {
		w.owned[id] = generation
	}
	return nil
}

func (w *fixture) Moved(string, int64, time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.moved++
	return nil
}

func (w *fixture) Mounted(string) (bool, error) { return false, nil }

func (w *fixture) VolumeUsed(context.Context, string) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.used, nil
}

func (w *fixture) VolumesFreed() <-chan struct{} { return w.freed }

func (w *fixture) FreezeVolumes(ctx context.Context, _ []string, _ time.Duration, work func(context.Context) error) error {
	return work(ctx)
}

func (*fixture) LockVolumes(context.Context, []string) (func(), error) { return func() {}, nil }

func (w *fixture) VolumeHook(_ context.Context, _ []string, annotation string) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hooks = append(w.hooks, annotation)
	return true, w.hookErr
}

func (w *fixture) VolumeImages(string) (map[string]string, error) {
	return map[string]string{"app:v1": "sha256:1"}, nil
}

func (w *fixture) prepare(_ context.Context, reference, digest string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.prepared = append(w.prepared, reference+"@"+digest)
	return errors.New("image not found")
}

func (w *fixture) report(_ context.Context, copies []*skeinv1.CopyReport) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.leaderDown {
		return errors.New("no leader")
	}
	w.calls++
	w.reports = append(w.reports, copies...)
	return nil
}

// advance advances time and returns the transfers and reports since the last call.
func (w *fixture) advance(d time.Duration) (sent []string, reports []*skeinv1.CopyReport) {
	w.mu.Lock()   // make the test's writes visible to goroutines that take the lock later
	w.mu.Unlock() //nolint:staticcheck // see above
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	sent = w.sent
	reports = w.reports
	w.sent = nil
	w.reports = nil
	return sent, reports
}

func TestReplicationInterval(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.own("v1", "n2", "n3")
		sent, reports := w.advance(time.Minute)
		if len(sent) != 2 || len(reports) != 2 || reports[0].GetTimeMs() == 0 || reports[0].GetProblem() != "" || w.calls != 1 {
			t.Errorf("first minute: sent %v and reported %v in %d calls, want two of each in one call", sent, reports, w.calls)
		}
		if sent, _ := w.advance(time.Hour); len(sent) != 24 {
			t.Errorf("got %d transfers in an hour, want 24", len(sent))
		}
		w.mu.Lock()
		w.files = manyFiles + 1
		w.mu.Unlock()
		w.advance(interval)
		if sent, _ := w.advance(time.Hour); len(sent) != 12 {
			t.Errorf("with many files: got %d transfers in an hour, want 12", len(sent))
		}
		w.assign(map[string]storage.NodeVolume{})
		if sent, _ := w.advance(time.Hour); len(sent) != 0 {
			t.Errorf("without an assignment: sent %v, want nothing", sent)
		}
	})
}

func TestRequestedInterval(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.files = manyFiles + 1
		w.own("v1", "n2")
		w.advance(time.Minute)
		every := func(interval time.Duration) {
			w.assign(map[string]storage.NodeVolume{"v1": {Generation: 1, Replicas: []string{"n2"}, Interval: interval}})
			w.advance(time.Second)
		}
		every(10 * time.Second)
		if sent, _ := w.advance(time.Minute); len(sent) != 6 {
			t.Errorf("every 10s: got %d transfers in a minute, want 6", len(sent))
		}
		every(2 * time.Hour)
		if sent, _ := w.advance(time.Hour); len(sent) != 0 {
			t.Errorf("every 2h: got %d transfers in an hour, want none", len(sent))
		}
		w.mu.Lock()
		w.fails["n2"] = replication.ErrFull
		w.mu.Unlock()
		every(10 * time.Second)
		if _, reports := w.advance(5 * time.Second); len(reports) != 1 || !reports[0].GetFull() {
			t.Errorf("got the reports %v, want one about the full disk", reports)
		}
		w.mu.Lock()
		delete(w.fails, "n2")
		w.mu.Unlock()
		if sent, _ := w.advance(10 * time.Second); len(sent) != 1 {
			t.Errorf("got %d transfers within one interval after a failure, want 1", len(sent))
		}
	})
}

func TestVolumeWithoutDataIsNotSent(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.assign(map[string]storage.NodeVolume{"v1": {Generation: 1, Replicas: []string{"n2"}}})
		if sent, reports := w.advance(time.Hour); len(sent)+len(reports) > 0 {
			t.Errorf("without data: sent %v and reported %v, want nothing", sent, reports)
		}
		w.mu.Lock()
		w.owned["v1"] = 1
		w.mu.Unlock()
		if sent, _ := w.advance(shortRetry); len(sent) != 1 {
			t.Errorf("once the volume has data: sent %v, want one transfer", sent)
		}
	})
}

func TestUnusedMovedVolumeIsAdoptedAndSent(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.adoptable = map[string]bool{"v1": true}
		move := &storage.VolumeMove{To: "n2", Since: time.Now(), Stopping: true}
		w.used = false
		w.assign(map[string]storage.NodeVolume{"v1": {Generation: 2, Replicas: []string{"n2"}, Move: move}})
		sent, reports := w.advance(time.Minute)
		if len(sent) == 0 || len(reports) == 0 || !reports[0].GetStopped() || reports[0].GetTimeMs() == 0 {
			t.Errorf("sent %v and reported %v, want a transfer and a final report", sent, reports)
		}
	})
}

func TestInitialTransferDoesNotBlockIncrementals(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.own("v1", "n2")
		w.advance(time.Minute)
		w.mu.Lock()
		w.owned["v2"] = 1
		w.owned["v3"] = 1
		w.took = time.Hour
		w.mu.Unlock()
		w.assign(map[string]storage.NodeVolume{"v1": {Generation: 1, Replicas: []string{"n2"}}, "v2": {Generation: 1, Replicas: []string{"n2"}}, "v3": {Generation: 1, Replicas: []string{"n2"}}})
		time.Sleep(time.Minute)
		w.mu.Lock()
		w.took = time.Second // for transfers that start from now on
		w.mu.Unlock()
		if sent, _ := w.advance(30 * time.Minute); len(sent) < 5 || strings.Contains(strings.Join(sent, " "), "v2") {
			t.Errorf("during an hour-long initial transfer: sent %v, want at least 5 incremental transfers of v1", sent)
		}
	})
}

func TestProgressIsThatOfOneReplica(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.mu.Lock()
		w.took = time.Hour
		w.mu.Unlock()
		w.own("v1", "n2")
		w.advance(time.Minute)

		for node, want := range map[string]int64{"n2": 3, "n3": 0} {
			if read, _ := w.copier.Progress("v1", node); read != want {
				t.Errorf("the transfer to %s has read %d bytes, want %d", node, read, want)
			}
		}
	})
}

func TestTransientFailuresAreReportedLate(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.fails["n2"] = fmt.Errorf("dial node n2: %w", &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded})
		w.fails["n3"] = replication.ErrFull
		w.fails["n4"] = errors.New("the disk is read-only")
		w.own("v1", "n2", "n3", "n4")
		problems := func(reports []*skeinv1.CopyReport) string {
			var out []string
			for _, r := range reports {
				out = append(out, r.GetProblem())
			}
			return strings.Join(out, "; ")
		}
		_, reports := w.advance(time.Minute)
		if got := problems(reports); len(reports) != 2 || !strings.Contains(got, "disk of node n3 does not have enough free space") || !strings.Contains(got, "the disk is read-only") {
			t.Errorf("problems in the first minute = %s, want only those of n3 and n4", got)
		}
		if _, reports = w.advance(time.Hour); len(reports) != 1 || problems(reports) != "node n2 is unreachable" {
			t.Errorf("problems after an hour = %s, want only that n2 is unreachable", problems(reports))
		}
		w.mu.Lock()
		clear(w.fails)
		w.mu.Unlock()
		if _, reports = w.advance(maxBackoff + time.Minute); len(reports) < 3 || problems(reports[len(reports)-3:]) != "; ; " {
			t.Errorf("problems after recovery = %s, want three reports without a problem", problems(reports))
		}
	})
}

func TestFailedBeforeCopyHookPreventsTransfer(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.hookErr = errors.New("the password was changed")
		w.own("v1", "n2")
		sent, reports := w.advance(time.Minute)
		if len(sent) > 0 || len(reports) != 1 || !strings.Contains(reports[0].GetProblem(), "skein.dev/before-copy: the password was changed") {
			t.Errorf("sent %v and reported %v, want no transfer and one report of the hook error", sent, reports)
		}
	})
}

func TestNow(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.own("v1", "n2", "n3")
		w.fails["n3"] = replication.ErrFull
		w.advance(time.Minute)
		w.mu.Lock()
		w.took = 2 * time.Second
		w.mu.Unlock()
		start := time.Now()
		results := map[string]*skeinv1.CopyVolumeResponse{}
		err := w.copier.Now(w.t.Context(), "v1", func(p *skeinv1.CopyVolumeResponse) error {
			if p.GetDone() {
				results[p.GetNode()] = p
			}
			return nil
		})
		if err != nil || len(results) != 2 || results["n2"].GetTimeMs() < start.UnixMilli() || !strings.Contains(results["n3"].GetProblem(), "not have enough free space") {
			t.Errorf("Now() = %v, %v; want a new replica on n2 and a full disk on n3", results, err)
		}
		if err := w.copier.Now(w.t.Context(), "v2", nil); !errors.Is(err, ErrNoCopies) {
			t.Errorf("Now for a volume without replicas = %v, want ErrNoCopies", err)
		}
	})
}

// The assignment can arrive after the request if the agent has just restarted or the claim is new.
func TestNowWaitsForAssignment(t *testing.T) {
	withFixture(t, func(w *fixture) {
		time.AfterFunc(5*time.Second, func() { w.own("v1", "n2") })
		done := false
		err := w.copier.Now(w.t.Context(), "v1", func(p *skeinv1.CopyVolumeResponse) error {
			done = done || p.GetDone() && p.GetProblem() == ""
			return nil
		})
		if err != nil || !done {
			t.Errorf("done = %v, err %v; want a successful transfer", done, err)
		}
	})
}

func TestNowWaitsForLeader(t *testing.T) {
	for outage, unknown := range map[time.Duration]bool{0: false, 10 * time.Second: false, time.Hour: true} {
		withFixture(t, func(w *fixture) {
			w.own("v1", "n2")
			w.advance(time.Minute)
			w.mu.Lock()
			w.leaderDown = outage > 0
			w.mu.Unlock()
			time.AfterFunc(outage, func() {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.leaderDown = false
			})
			err := w.copier.Now(w.t.Context(), "v1", func(p *skeinv1.CopyVolumeResponse) error {
				w.mu.Lock()
				defer w.mu.Unlock()
				if p.GetDone() && (len(w.reports) == 0) != unknown || (p.GetProblem() != "") != (p.GetDone() && unknown) {
					t.Errorf("without a leader for %v: got progress %v with leader reports %v", outage, p, w.reports)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestFinalTransferWaitsForPodExit(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.own("v1", "n2")
		w.advance(time.Minute)
		move := storage.NodeVolume{Generation: 1, Replicas: []string{"n2"}, Move: &storage.VolumeMove{To: "n2"}}
		w.assign(map[string]storage.NodeVolume{"v1": move})
		if sent, _ := w.advance(time.Minute); len(sent) < 10 {
			t.Errorf("during a move: got %d transfers in a minute, want at least 10", len(sent))
		}
		move.Move.Stopping = true
		w.assign(map[string]storage.NodeVolume{"v1": move})
		if sent, reports := w.advance(time.Minute); len(sent) > 0 || len(reports) > 0 {
			t.Errorf("while a Pod uses the volume: sent %v and reported %v, want nothing", sent, reports)
		}
		time.Sleep(time.Second) // between two polls
		w.mu.Lock()
		w.used = false
		w.mu.Unlock()
		w.freed <- struct{}{}
		sent, reports := w.advance(time.Millisecond)
		if len(sent) != 1 || len(reports) != 1 || !reports[0].GetStopped() || w.moved != 1 {
			t.Errorf("after the Pod exited: sent %v, reported %v, and called Moved %d times; want one of each", sent, reports, w.moved)
		}
		if sent, reports = w.advance(time.Minute); len(sent) > 0 || len(reports) < 10 {
			t.Errorf("until the move completes: sent %v and reported %d times, want no transfers and at least 10 reports", sent, len(reports))
		}
	})
}

func TestFinalTransferRetriesQuickly(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.own("v1", "n2")
		w.advance(time.Minute)
		w.assign(map[string]storage.NodeVolume{"v1": {Generation: 1, Replicas: []string{"n2"}, Move: &storage.VolumeMove{To: "n2", Stopping: true}}})
		w.advance(time.Minute) // a container is slow to exit
		w.mu.Lock()
		w.used = false
		w.fails["n2"] = replication.ErrBusy
		w.mu.Unlock()
		w.freed <- struct{}{}
		time.Sleep(time.Millisecond)
		w.mu.Lock()
		clear(w.fails)
		w.mu.Unlock()
		if sent, reports := w.advance(100 * time.Millisecond); len(sent) != 1 || len(reports) != 1 || !reports[0].GetStopped() {
			t.Errorf("shortly after a failure: sent %v and reported %v, want one final transfer and its report", sent, reports)
		}
	})
}

func TestUnusedVolumeMovesWithoutData(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.used = false
		w.assign(map[string]storage.NodeVolume{"v1": {Generation: 1, Replicas: []string{"n2"}, Move: &storage.VolumeMove{To: "n2", Stopping: true, Since: time.Unix(1, 0)}}})
		if sent, reports := w.advance(time.Second); len(sent) > 0 || len(reports) != 1 || !reports[0].GetStopped() || reports[0].GetMoveNs() != 1e9 || reports[0].GetProblem() != "" {
			t.Errorf("sent %v and reported %v, want only a final report", sent, reports)
		}
	})
}

func TestReportsWaitForLeader(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.leaderDown = true
		w.own("v1", "n2")
		w.advance(17 * time.Minute)
		w.mu.Lock()
		w.leaderDown = false
		w.mu.Unlock()
		if _, reports := w.advance(maxReportRetry); len(reports) != 1 {
			t.Errorf("the new leader received %v, want only the latest report", reports)
		}
	})
}

func TestReceiveOnlyFromOwner(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.assign(map[string]storage.NodeVolume{"v1": {Generation: 2, Owner: "n2"}})
		w.advance(time.Second)
		if err := w.copier.Receive(w.t.Context(), "n2", "v1", 2, nil, nil); err != nil {
			t.Errorf("the owner's transfer was rejected: %v", err)
		}
		for _, c := range []struct {
			from, id   string
			generation int64
		}{{"n3", "v1", 2}, {"n2", "v1", 1}, {"n2", "v2", 2}} {
			if err := w.copier.Receive(w.t.Context(), c.from, c.id, c.generation, nil, nil); !errors.Is(err, ErrNotAssigned) {
				t.Errorf("Receive(%+v) = %v, want %v", c, err, ErrNotAssigned)
			}
		}
	})
}

// A failover must not have to wait for images.
func TestTransferPullsPodImages(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.own("v1", "n2")
		w.advance(time.Minute)
		w.mu.Lock()
		if len(w.imageCounts) != 1 || w.imageCounts[0] != 1 {
			t.Errorf("image counts per transfer = %v, want [1]", w.imageCounts)
		}
		w.imageCounts = nil
		w.used = false
		w.mu.Unlock()
		w.assign(map[string]storage.NodeVolume{"v1": {Generation: 1, Replicas: []string{"n2"}, Move: &storage.VolumeMove{To: "n2", Stopping: true, Since: time.Now()}}})
		w.advance(time.Minute)
		w.mu.Lock()
		if len(w.imageCounts) == 0 || w.imageCounts[0] != 0 {
			t.Errorf("image counts while the Pods are stopped = %v, want 0", w.imageCounts)
		}
		w.mu.Unlock()

		w.assign(map[string]storage.NodeVolume{"v2": {Generation: 1, Owner: "n2"}})
		w.advance(time.Second)
		receive := func() {
			t.Helper()
			if err := w.copier.Receive(w.t.Context(), "n2", "v2", 1, map[string]string{"app:v1": "sha256:1"}, nil); err != nil {
				t.Errorf("a failed image pull prevented the transfer: %v", err)
			}
		}
		receive()
		w.disk = 0.9
		receive()
		if want := []string{"app:v1@sha256:1"}; !slices.Equal(w.prepared, want) {
			t.Errorf("pulled %v, want %v and no pulls while the disk is nearly full", w.prepared, want)
		}
	})
}

func TestReplicasAreVerifiedDaily(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.kept = []replication.Replica{{ID: "v1", Number: 1}, {ID: "v2", Number: 3}, {ID: "v3"}}
		w.advance(3*verifyInterval + time.Hour)
		if w.verified != 6 {
			t.Errorf("two replicas were verified %d times in three days, want 6", w.verified)
		}
	})
}

func TestUnassignedReplicasAreRemoved(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.kept = []replication.Replica{{ID: "old"}}
		w.advance(48 * time.Hour)
		if w.removed != nil {
			t.Errorf("removed %v before the first assignment", w.removed)
		}
		w.assign(map[string]storage.NodeVolume{})
		w.advance(23 * time.Hour)
		if w.removed != nil {
			t.Errorf("after 23 hours: removed %v, want none", w.removed)
		}
		w.advance(2 * time.Hour)
		if len(w.removed) != 1 {
			t.Errorf("after 25 hours: removed %v, want the unassigned replica", w.removed)
		}
		w.kept = []replication.Replica{{ID: "given-up"}}
		w.assign(map[string]storage.NodeVolume{"given-up": {Generation: 1, Remove: true}})
		synctest.Wait()
		w.assign(map[string]storage.NodeVolume{}) // the owner has removed the data meanwhile
		w.advance(2 * time.Minute)
		if len(w.removed) != 2 {
			t.Errorf("after a volume was deleted: removed %v, want its replica too", w.removed)
		}
		w.kept = []replication.Replica{{ID: "other"}}
		w.disk = 0.9
		w.advance(2 * time.Minute)
		if len(w.removed) != 3 {
			t.Errorf("with a nearly full disk: removed %v, want the third replica too", w.removed)
		}
	})
}
