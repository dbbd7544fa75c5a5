package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// database writes the same counter to the volumes "wal" and "data". Its volume "config" never
// changes.
type database struct {
	t     *testing.T
	store *Store
	mu    sync.Mutex
	n     int
}

var databaseVolumes = []Member{{"wal", 1}, {"config", 1}, {"data", 1}}

func newDatabase(t *testing.T) *database {
	t.Helper()
	d := &database{t: t, store: Open(memoryDir(t))}
	for _, m := range databaseVolumes {
		write(t, d.store.volumePath(m.ID, dataDir, "name"), m.ID)
		if err := writeJSON(d.store.volumePath(m.ID, identityFile), identity{ID: m.ID, Generation: 1}); err != nil {
			t.Fatal(err)
		}
	}
	d.commit()
	return d
}

func (d *database) commit() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.n++
	for _, id := range []string{"wal", "data"} {
		write(d.t, d.store.volumePath(id, dataDir, "n"), strings.Repeat("x", d.n))
	}
}

// group returns a Group that keeps writing during the transfer, except while it is frozen.
func (d *database) group(freezes *int) Group {
	return Group{
		Members: databaseVolumes, Progress: func(Progress) { d.commit() },
		Freeze: func(ctx context.Context, work func(context.Context) error) error {
			*freezes++
			d.commit()
			defer d.commit()
			return work(ctx)
		},
	}
}

// counter promotes the replicas in a store and returns the counter, which must be the same in both
// volumes.
func counter(t *testing.T, s *Store) int {
	t.Helper()
	var values []int
	for _, id := range []string{"data", "wal"} {
		if _, err := s.Promote(t.Context(), id, 2); err != nil {
			t.Fatal(err)
		}
		body, err := os.ReadFile(s.volumePath(id, dataDir, "n"))
		if err != nil {
			t.Fatal(err)
		}
		values = append(values, len(body))
	}
	if values[0] != values[1] {
		t.Errorf("the counter is %d in volume data and %d in volume wal, want them equal", values[0], values[1])
	}
	return values[0]
}

func TestGroupIsReplicatedWithOneFreeze(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	to := Open(memoryDir(t))
	for range 3 {
		freezes := 0
		reports, err := to.ReplicateFrom(t.Context(), d.store, d.group(&freezes))
		if err != nil || freezes != 1 {
			t.Fatalf("got %d freezes and error %v, want one freeze", freezes, err)
		}
		for _, r := range reports {
			if r.Replica.At.IsZero() || !r.Replica.At.Equal(reports[0].Replica.At) {
				t.Errorf("replica of %s is from %v, but the wal replica is from %v", r.Replica.ID, r.Replica.At, reports[0].Replica.At)
			}
		}
	}
	if left, _ := filepath.Glob(to.commitRecord("*")); len(left) > 0 {
		t.Errorf("commit records remain: %v", left)
	}
	counter(t, to)
}

// The test copies the receiver's directory before each step. Each copy has the state that a crash
// at that step would leave.
func TestGroupCommitIsAtomicAcrossCrashes(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	to := Open(memoryDir(t))
	if _, err := to.ReplicateFrom(t.Context(), d.store, Group{Members: databaseVolumes}); err != nil {
		t.Fatal(err)
	}
	before := d.n
	d.commit()

	// Each receiver blocks at its next step until the test has copied the directory, so only the
	// receiver that was released last can be running.
	var mu sync.Mutex
	var crashes []string
	to.step = func(string) {
		mu.Lock()
		defer mu.Unlock()
		for { // retry if another receiver changed the directory during the copy
			dir := memoryDir(t)
			first, err := listing(to.dir)
			if err == nil {
				err = os.CopyFS(dir, os.DirFS(to.dir))
			}
			if second, _ := listing(to.dir); err == nil && first == second {
				crashes = append(crashes, dir)
				return
			}
		}
	}
	if _, err := to.ReplicateFrom(t.Context(), d.store, Group{Members: databaseVolumes}); err != nil {
		t.Fatal(err)
	}
	seen := map[int]int{}
	for _, dir := range crashes {
		seen[counter(t, Open(dir))]++
	}
	if len(seen) != 2 || seen[before] == 0 || seen[d.n] == 0 {
		t.Errorf("counters after crashes: %v, want both %d and %d", seen, before, d.n)
	}
}

func listing(dir string) (string, error) {
	var out strings.Builder
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil {
			fmt.Fprintln(&out, path, info.Size(), info.ModTime())
		}
		return err
	})
	return out.String(), err
}

// dropsTrailer is a connection that breaks before the last frame.
type dropsTrailer struct{ io.ReadWriteCloser }

func (c dropsTrailer) Write(frame []byte) (int, error) {
	if frame[0] == frameEnd {
		return 0, errors.Join(io.ErrClosedPipe, c.Close())
	}
	return c.ReadWriteCloser.Write(frame)
}

func TestGroupKeepsItsReplicasIfOneConnectionBreaks(t *testing.T) {
	t.Parallel()
	for broken := range databaseVolumes {
		d := newDatabase(t)
		to := Open(memoryDir(t))
		if _, err := to.ReplicateFrom(t.Context(), d.store, Group{Members: databaseVolumes}); err != nil {
			t.Fatal(err)
		}
		before := d.n
		d.commit()
		var conns []io.ReadWriteCloser
		var wg sync.WaitGroup
		for _, m := range databaseVolumes {
			sendEnd, recvEnd := pipe()
			conns = append(conns, sendEnd)
			wg.Go(func() {
				defer recvEnd.Close()
				if _, err := to.Receive(t.Context(), recvEnd, Target(m)); err == nil {
					t.Errorf("%s was committed although connection %d broke", m.ID, broken)
				}
			})
		}
		conns[broken] = dropsTrailer{conns[broken]}
		if _, err := d.store.Send(t.Context(), conns, Group{Members: databaseVolumes}); err == nil || errors.Is(err, errAborted) {
			t.Errorf("Send: got %v, want the error of the broken connection", err)
		}
		wg.Wait()
		if got := counter(t, to); got != before {
			t.Errorf("the replicas are at %d, want %d", got, before)
		}
	}
}
