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

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A world is node n1 with its volumes, and a leader that hears of copies.
type world struct {
	t      *testing.T
	store  *state.Store
	index  uint64
	synced chan struct{}
	copier *Copier

	mu      sync.Mutex
	owned   map[string]int64
	here    map[string]bool // as a copy, or set aside
	sent    []string        // "v1 n2", as it was sent
	took    time.Duration
	fails   map[string]error // by node
	files   int64
	used    bool // a Pod has the volumes
	moved   int
	hooks   []string
	hookErr error
	reports []*skeinv1.CopyReport
	freed   chan struct{}
	calls   int // of the leader
	deaf    bool
	kept    []replication.Copy
	removed []string

	verified int
	disk     float64
	asked    []int    // how many images came with each copy
	prepared []string // images
}

func inWorld(t *testing.T, test func(*world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, store: state.New(), synced: make(chan struct{}), owned: map[string]int64{}, fails: map[string]error{}, used: true, freed: make(chan struct{}, 1)}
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

// tell has the leader tell node n1 of volumes.
func (w *world) tell(here map[string]storage.NodeVolume) {
	w.t.Helper()
	op, err := object.Put(&storage.VolumeAssignment{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "1"}, Volumes: here}, object.AnyVersion)
	if err != nil {
		w.t.Fatal(err)
	}
	w.index++
	if err := w.store.Apply(w.index, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		w.t.Fatal(err)
	}
}

// own has node n1 own a volume, of which others keep copies.
func (w *world) own(id string, copies ...string) {
	w.mu.Lock()
	w.owned[id] = 1
	w.mu.Unlock()
	w.tell(map[string]storage.NodeVolume{id: {Claim: "default/" + id, Generation: 1, Copies: copies}})
}

func (w *world) Store() *state.Store      { return w.store }
func (w *world) SyncedC() <-chan struct{} { return w.synced }

func (w *world) connect(_ context.Context, node, _ string, _ int64, images map[string]string) (io.ReadWriteCloser, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asked = append(w.asked, len(images))
	if err := w.fails[node]; err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	return &link{near, far, node}, nil
}

type link struct {
	net.Conn
	far  net.Conn
	node string
}

func (l *link) Close() error { return errors.Join(l.Conn.Close(), l.far.Close()) }

func (w *world) Send(ctx context.Context, conns []io.ReadWriteCloser, src replication.Group) (r []replication.Report, err error) {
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
		src.Progress(replication.Progress{Pass: 1})
		if !sleep(ctx, min(took, time.Minute)) {
			return r, context.Cause(ctx)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	var ids []string
	for _, m := range src.Members {
		ids = append(ids, m.ID)
		r = append(r, replication.Report{Copy: replication.Copy{ID: m.ID, Generation: m.Generation, Number: 1, At: at, Files: w.files, Bytes: 7}})
	}
	w.sent = append(w.sent, fmt.Sprintf("%s %s", strings.Join(ids, "+"), conns[0].(*link).node))
	return r, nil
}

func (w *world) Receive(_ context.Context, _ io.ReadWriteCloser, t replication.Target) (replication.Copy, error) {
	return replication.Copy{ID: t.ID, Generation: t.Generation}, nil
}

func (w *world) Copies() ([]replication.Copy, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.kept, nil
}

func (w *world) Remove(_ context.Context, id string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.removed, w.kept = append(w.removed, id), nil
	return nil
}

func (w *world) Verify(_ context.Context, id string) (replication.Copy, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.verified++
	return replication.Copy{ID: id, Damaged: 1}, nil
}

func (w *world) Owned() (map[string]int64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[string]int64{}
	for id, n := range w.owned {
		out[id] = n
	}
	return out, nil
}

func (w *world) Adopt(_ context.Context, id string, generation int64, _ string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.here[id] {
		w.owned[id] = generation
	}
	return nil
}

func (w *world) Moved(string, int64, time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.moved++
	return nil
}

func (w *world) Mounted(string) (bool, error) { return false, nil }

func (w *world) VolumeUsed(context.Context, string) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.used, nil
}

func (w *world) VolumesFreed() <-chan struct{} { return w.freed }

func (w *world) FreezeVolumes(ctx context.Context, _ []string, _ time.Duration, work func(context.Context) error) error {
	return work(ctx)
}

func (*world) LockVolumes(context.Context, []string) (func(), error) { return func() {}, nil }

func (w *world) VolumeHook(_ context.Context, _ []string, annotation string) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hooks = append(w.hooks, annotation)
	return true, w.hookErr
}

func (w *world) VolumeImages(string) (map[string]string, error) {
	return map[string]string{"app:v1": "sha256:1"}, nil
}

func (w *world) prepare(_ context.Context, reference, digest string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.prepared = append(w.prepared, reference+"@"+digest)
	return errors.New("nobody has it")
}

func (w *world) report(_ context.Context, copies []*skeinv1.CopyReport) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deaf {
		return errors.New("no leader")
	}
	w.calls++
	w.reports = append(w.reports, copies...)
	return nil
}

// pass lets time pass, and returns what was sent and told since the last call.
func (w *world) pass(d time.Duration) (sent []string, told []*skeinv1.CopyReport) {
	w.mu.Lock()   // what the test has changed is seen by all who lock it next
	w.mu.Unlock() //nolint:staticcheck // see above
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	sent, told = w.sent, w.reports
	w.sent, w.reports = nil, nil
	return sent, told
}

func TestACopyIsMadeSoonAndThenEveryFewMinutes(t *testing.T) {
	inWorld(t, func(w *world) {
		w.own("v1", "n2", "n3")
		sent, told := w.pass(time.Minute)
		if len(sent) != 2 || len(told) != 2 || told[0].GetTimeMs() == 0 || told[0].GetProblem() != "" || w.calls != 1 {
			t.Errorf("in the first minute %v were sent, and %v told in %d calls", sent, told, w.calls)
		}
		if sent, _ := w.pass(time.Hour); len(sent) != 24 {
			t.Errorf("in an hour %d copies were made, want 24", len(sent))
		}
		w.mu.Lock()
		w.files = manyFiles + 1
		w.mu.Unlock()
		w.pass(every)
		if sent, _ := w.pass(time.Hour); len(sent) != 12 {
			t.Errorf("with many files %d copies were made in an hour, want 12", len(sent))
		}
		w.tell(map[string]storage.NodeVolume{})
		if sent, _ := w.pass(time.Hour); len(sent) != 0 {
			t.Errorf("with none wanted %v were sent", sent)
		}
	})
}

func TestAVolumeWithoutDataWaits(t *testing.T) {
	inWorld(t, func(w *world) {
		w.tell(map[string]storage.NodeVolume{"v1": {Generation: 1, Copies: []string{"n2"}}})
		if sent, told := w.pass(time.Hour); len(sent)+len(told) > 0 {
			t.Errorf("without data %v were sent and %v told", sent, told)
		}
		w.mu.Lock()
		w.owned["v1"] = 1
		w.mu.Unlock()
		if sent, _ := w.pass(absent); len(sent) != 1 {
			t.Errorf("once it has data %v were sent", sent)
		}
	})
}

func TestAVolumeThatMovedHereIsSentOnThoughNoPodHasUsedItHere(t *testing.T) {
	inWorld(t, func(w *world) {
		w.here = map[string]bool{"v1": true}
		move := &storage.VolumeMove{To: "n2", Since: time.Now(), Stopping: true}
		w.used = false
		w.tell(map[string]storage.NodeVolume{"v1": {Generation: 2, Copies: []string{"n2"}, Move: move}})
		sent, told := w.pass(time.Minute)
		if len(sent) == 0 || len(told) == 0 || !told[0].GetStopped() || told[0].GetTimeMs() == 0 {
			t.Errorf("%v were sent, and %v told", sent, told)
		}
	})
}

func TestOneFirstCopyHoldsUpNoOthers(t *testing.T) {
	inWorld(t, func(w *world) {
		w.own("v1", "n2")
		w.pass(time.Minute)
		w.mu.Lock()
		w.owned["v2"], w.owned["v3"], w.took = 1, 1, time.Hour
		w.mu.Unlock()
		w.tell(map[string]storage.NodeVolume{"v1": {Generation: 1, Copies: []string{"n2"}}, "v2": {Generation: 1, Copies: []string{"n2"}}, "v3": {Generation: 1, Copies: []string{"n2"}}})
		time.Sleep(time.Minute)
		w.mu.Lock()
		w.took = time.Second // of those that begin from now on
		w.mu.Unlock()
		if sent, _ := w.pass(30 * time.Minute); len(sent) < 5 || strings.Contains(strings.Join(sent, " "), "v2") {
			t.Errorf("beside a first copy that takes an hour %v were sent", sent)
		}
	})
}

func TestWhatHealsByItselfIsToldLate(t *testing.T) {
	inWorld(t, func(w *world) {
		w.fails["n2"] = fmt.Errorf("dial node n2: %w", &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded})
		w.fails["n3"] = replication.ErrFull
		w.fails["n4"] = connect.NewError(connect.CodeUnimplemented, "404")
		w.own("v1", "n2", "n3", "n4")
		problems := func(told []*skeinv1.CopyReport) string {
			var out []string
			for _, r := range told {
				out = append(out, r.GetProblem())
			}
			return strings.Join(out, "; ")
		}
		_, told := w.pass(time.Minute)
		if got := problems(told); len(told) != 2 || !strings.Contains(got, "disk of node n3 has no room") || !strings.Contains(got, "n4 has an older build") {
			t.Errorf("in the first minute it is told: %s", got)
		}
		if _, told = w.pass(time.Hour); len(told) != 1 || problems(told) != "node n2 cannot be reached" {
			t.Errorf("in an hour it is told: %s", problems(told))
		}
		w.mu.Lock()
		clear(w.fails)
		w.mu.Unlock()
		if _, told = w.pass(retryMost + time.Minute); len(told) < 3 || problems(told[len(told)-3:]) != "; ; " {
			t.Errorf("once all is well it is told: %s", problems(told))
		}
	})
}

func TestNoCopyIsMadeIfTheCommandBeforeItFails(t *testing.T) {
	inWorld(t, func(w *world) {
		w.hookErr = errors.New("the password was changed")
		w.own("v1", "n2")
		sent, told := w.pass(time.Minute)
		if len(sent) > 0 || len(told) != 1 || !strings.Contains(told[0].GetProblem(), "skein.dev/before-copy: the password was changed") {
			t.Errorf("%v were sent, and %v told", sent, told)
		}
	})
}

func TestACopyThatIsAskedForIsMadeAtOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.own("v1", "n2", "n3")
		w.fails["n3"] = replication.ErrFull
		w.pass(time.Minute)
		w.mu.Lock()
		w.took = 2 * time.Second
		w.mu.Unlock()
		asked, ends := time.Now(), map[string]*skeinv1.CopyVolumeResponse{}
		err := w.copier.Now(w.t.Context(), "v1", func(p *skeinv1.CopyVolumeResponse) error {
			if p.GetDone() {
				ends[p.GetNode()] = p
			}
			return nil
		})
		if err != nil || len(ends) != 2 || ends["n2"].GetTimeMs() < asked.UnixMilli() || !strings.Contains(ends["n3"].GetProblem(), "no room") {
			t.Errorf("it answers %v, %v", ends, err)
		}
		if err := w.copier.Now(w.t.Context(), "v2", nil); !errors.Is(err, ErrNoCopies) {
			t.Errorf("of a volume without copies it answers %v", err)
		}
	})
}

// The agent of its node was killed a moment ago, or the claim is new.
func TestACopyIsMadeThoughItsNodeHearsOfItLater(t *testing.T) {
	inWorld(t, func(w *world) {
		time.AfterFunc(5*time.Second, func() { w.own("v1", "n2") })
		done := false
		err := w.copier.Now(w.t.Context(), "v1", func(p *skeinv1.CopyVolumeResponse) error {
			done = done || p.GetDone() && p.GetProblem() == ""
			return nil
		})
		if err != nil || !done {
			t.Errorf("made: %v, %v", done, err)
		}
	})
}

func TestACopyThatIsAskedForIsDoneWhenTheLeaderKnowsOfIt(t *testing.T) {
	for away, unknown := range map[time.Duration]bool{0: false, 10 * time.Second: false, time.Hour: true} {
		inWorld(t, func(w *world) {
			w.own("v1", "n2")
			w.pass(time.Minute)
			w.mu.Lock()
			w.deaf = away > 0
			w.mu.Unlock()
			time.AfterFunc(away, func() {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.deaf = false
			})
			err := w.copier.Now(w.t.Context(), "v1", func(p *skeinv1.CopyVolumeResponse) error {
				w.mu.Lock()
				defer w.mu.Unlock()
				if p.GetDone() && (len(w.reports) == 0) != unknown || (p.GetProblem() != "") != (p.GetDone() && unknown) {
					t.Errorf("with no leader for %v it tells %v, and the leader knows %v", away, p, w.reports)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestAMoveGetsAllThatTheLastPodLeaves(t *testing.T) {
	inWorld(t, func(w *world) {
		w.own("v1", "n2")
		w.pass(time.Minute)
		move := storage.NodeVolume{Generation: 1, Copies: []string{"n2"}, Move: &storage.VolumeMove{To: "n2"}}
		w.tell(map[string]storage.NodeVolume{"v1": move})
		if sent, _ := w.pass(time.Minute); len(sent) < 10 {
			t.Errorf("while it moves %d copies are made in a minute", len(sent))
		}
		move.Move.Stopping = true
		w.tell(map[string]storage.NodeVolume{"v1": move})
		if sent, told := w.pass(time.Minute); len(sent) > 0 || len(told) > 0 {
			t.Errorf("while a Pod has it %v were sent and %v told", sent, told)
		}
		time.Sleep(time.Second) // between two looks
		w.mu.Lock()
		w.used = false
		w.mu.Unlock()
		w.freed <- struct{}{}
		sent, told := w.pass(time.Millisecond)
		if len(sent) != 1 || len(told) != 1 || !told[0].GetStopped() || w.moved != 1 {
			t.Errorf("once no Pod has it %v were sent and %v told, and it was noted %d times", sent, told, w.moved)
		}
		if sent, told = w.pass(time.Minute); len(sent) > 0 || len(told) < 10 {
			t.Errorf("until the move is over %v were sent, and the leader was told %d times", sent, len(told))
		}
	})
}

func TestTheLastCopyOfAMoveIsTriedAgainAtOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.own("v1", "n2")
		w.pass(time.Minute)
		w.tell(map[string]storage.NodeVolume{"v1": {Generation: 1, Copies: []string{"n2"}, Move: &storage.VolumeMove{To: "n2", Stopping: true}}})
		w.pass(time.Minute) // a container takes its time to end
		w.mu.Lock()
		w.used, w.fails["n2"] = false, replication.ErrBusy
		w.mu.Unlock()
		w.freed <- struct{}{}
		time.Sleep(time.Millisecond)
		w.mu.Lock()
		clear(w.fails)
		w.mu.Unlock()
		if sent, told := w.pass(100 * time.Millisecond); len(sent) != 1 || len(told) != 1 || !told[0].GetStopped() {
			t.Errorf("soon after a failure %v were sent and %v told", sent, told)
		}
	})
}

func TestAVolumeThatNobodyHasUsedMovesWithoutData(t *testing.T) {
	inWorld(t, func(w *world) {
		w.used = false
		w.tell(map[string]storage.NodeVolume{"v1": {Generation: 1, Copies: []string{"n2"}, Move: &storage.VolumeMove{To: "n2", Stopping: true, Since: time.Unix(1, 0)}}})
		if sent, told := w.pass(time.Second); len(sent) > 0 || len(told) != 1 || !told[0].GetStopped() || told[0].GetMoveNs() != 1e9 || told[0].GetProblem() != "" {
			t.Errorf("%v were sent and %v told", sent, told)
		}
	})
}

func TestReportsWaitForALeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.deaf = true
		w.own("v1", "n2")
		w.pass(17 * time.Minute)
		w.mu.Lock()
		w.deaf = false
		w.mu.Unlock()
		if _, told := w.pass(reportMost); len(told) != 1 {
			t.Errorf("a new leader is told %v, want the last copy", told)
		}
	})
}

func TestOnlyTheOwnerSendsACopy(t *testing.T) {
	inWorld(t, func(w *world) {
		w.tell(map[string]storage.NodeVolume{"v1": {Generation: 2, Owner: "n2"}})
		w.pass(time.Second)
		if err := w.copier.Take(w.t.Context(), "n2", "v1", 2, nil, nil); err != nil {
			t.Errorf("the owner's copy is refused: %v", err)
		}
		for _, c := range []struct {
			from, id   string
			generation int64
		}{{"n3", "v1", 2}, {"n2", "v1", 1}, {"n2", "v2", 2}} {
			if err := w.copier.Take(w.t.Context(), c.from, c.id, c.generation, nil, nil); !errors.Is(err, ErrNotTold) {
				t.Errorf("%+v: %v, want %v", c, err, ErrNotTold)
			}
		}
	})
}

// Whoever goes on from a copy waits for no image.
func TestTheImagesOfItsPodsComeWithACopy(t *testing.T) {
	inWorld(t, func(w *world) {
		w.own("v1", "n2")
		w.pass(time.Minute)
		w.mu.Lock()
		if len(w.asked) != 1 || w.asked[0] != 1 {
			t.Errorf("the copies came with %v images, want one with 1", w.asked)
		}
		w.asked, w.used = nil, false
		w.mu.Unlock()
		w.tell(map[string]storage.NodeVolume{"v1": {Generation: 1, Copies: []string{"n2"}, Move: &storage.VolumeMove{To: "n2", Stopping: true, Since: time.Now()}}})
		w.pass(time.Minute)
		w.mu.Lock()
		if len(w.asked) == 0 || w.asked[0] != 0 {
			t.Errorf("while its Pods are stopped the copies came with %v images, want none", w.asked)
		}
		w.mu.Unlock()

		w.tell(map[string]storage.NodeVolume{"v2": {Generation: 1, Owner: "n2"}})
		w.pass(time.Second)
		take := func() {
			t.Helper()
			if err := w.copier.Take(w.t.Context(), "n2", "v2", 1, map[string]string{"app:v1": "sha256:1"}, nil); err != nil {
				t.Errorf("an image that is not to be had keeps a copy from being taken: %v", err)
			}
		}
		take()
		w.disk = 0.9
		take()
		if want := []string{"app:v1@sha256:1"}; !slices.Equal(w.prepared, want) {
			t.Errorf("prepared are %v, want %v, and nothing while there is little disk", w.prepared, want)
		}
	})
}

func TestCopiesAreReadBackEachDay(t *testing.T) {
	inWorld(t, func(w *world) {
		w.kept = []replication.Copy{{ID: "v1", Number: 1}, {ID: "v2", Number: 3}, {ID: "v3"}}
		w.pass(3*verifyEvery + time.Hour)
		if w.verified != 6 {
			t.Errorf("in three days two copies were read back %d times, want 6", w.verified)
		}
	})
}

func TestCopiesThatNobodyWantsAreRemovedAfterADay(t *testing.T) {
	inWorld(t, func(w *world) {
		w.kept = []replication.Copy{{ID: "old"}}
		w.pass(48 * time.Hour)
		if w.removed != nil {
			t.Errorf("before the leader said anything %v were removed", w.removed)
		}
		w.tell(map[string]storage.NodeVolume{})
		w.pass(23 * time.Hour)
		if w.removed != nil {
			t.Errorf("after 23 hours %v were removed", w.removed)
		}
		w.pass(2 * time.Hour)
		if len(w.removed) != 1 {
			t.Errorf("after 25 hours %v were removed", w.removed)
		}
		w.kept = []replication.Copy{{ID: "given-up"}}
		w.tell(map[string]storage.NodeVolume{"given-up": {Generation: 1, Remove: true}})
		synctest.Wait()
		w.tell(map[string]storage.NodeVolume{}) // its node has removed the data meanwhile
		w.pass(2 * time.Minute)
		if len(w.removed) != 2 {
			t.Errorf("of data that was given up %v were removed", w.removed)
		}
		w.kept, w.disk = []replication.Copy{{ID: "other"}}, 0.9
		w.pass(2 * time.Minute)
		if len(w.removed) != 3 {
			t.Errorf("with little disk left %v were removed", w.removed)
		}
	})
}
