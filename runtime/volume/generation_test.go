//go:build kernel

package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

// testNode is a store whose volume v1 the test writes to.
type testNode struct {
	*Store
	t    *testing.T
	pods int
}

func newTestNode(t *testing.T) *testNode {
	s, _ := open(t)
	return &testNode{Store: s, t: t}
}

// write mounts the volume at the given generation in a new Pod, creates the named file, and removes
// the Pod.
func (m *testNode) write(generation int64, name string) error {
	m.t.Helper()
	m.pods++
	pod := "p" + string(rune('a'+m.pods))
	at, err := m.Persistent(m.t.Context(), pod, "c.0", 0, Persistent{ID: "v1", New: generation == 1, Generation: generation}, "")
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(filepath.Join(at, name), nil, 0o600), m.Remove(pod))
}

// fileNames returns the names in dir, each followed by a space.
func fileNames(t *testing.T, dir string) (out string) {
	t.Helper()
	list, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		out += e.Name() + " "
	}
	return out
}

// copyTo replicates the volume to another node.
func (m *testNode) copyTo(to *testNode) error {
	owned, err := m.Owned()
	if err != nil {
		return err
	}
	_, err = to.ReplicaStore.ReplicateFrom(m.t.Context(), m.ReplicaStore, replication.Group{Members: []replication.Member{{ID: "v1", Generation: owned["v1"]}}})
	return err
}

func TestVolumeMovesToAnotherNodeAndBack(t *testing.T) {
	a, b := newTestNode(t), newTestNode(t)
	if err := errors.Join(a.write(1, "one"), a.copyTo(b), a.Moved("v1", 1, time.Now())); err != nil {
		t.Fatal(err)
	}
	if err := b.write(2, "two"); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := a.Yield(t.Context(), "v1", 2); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.write(1, "stray"); !errors.Is(err, ErrNoData) {
		t.Errorf("mount with a stale generation = %v, want ErrNoData", err)
	}
	if err := errors.Join(b.copyTo(a), b.Moved("v1", 2, time.Now())); err != nil {
		t.Fatal(err)
	}
	if err := a.write(3, "three"); err != nil {
		t.Fatal(err)
	}
	if got, want := fileNames(t, a.persistent("v1", dataDir)), "one three two "; got != want {
		t.Errorf("files after moving there and back = %q, want %q", got, want)
	}
	if quarantined, err := a.ReplicaStore.ListQuarantined(); err != nil || len(quarantined) != 0 {
		t.Errorf("quarantined after a move: %v, %v; want none", quarantined, err)
	}
}

func TestLostOwnerDataIsQuarantined(t *testing.T) {
	a, b := newTestNode(t), newTestNode(t)
	if err := errors.Join(a.write(1, "one"), a.copyTo(b), a.Moved("v1", 1, time.Now()), a.write(1, "later")); err != nil {
		t.Fatal(err) // the move was canceled, and a Pod wrote again
	}
	if err := errors.Join(b.write(2, "two"), a.Yield(t.Context(), "v1", 2)); err != nil {
		t.Fatal(err)
	}
	quarantined, err := a.ReplicaStore.ListQuarantined()
	if err != nil || len(quarantined) != 1 || quarantined[0].Name != "owner-1" {
		t.Fatalf("quarantined = %v, %v; want owner-1", quarantined, err)
	}
	if got, want := fileNames(t, quarantined[0].Dir), "later one "; got != want {
		t.Errorf("quarantined files = %q, want %q", got, want)
	}
	if err := a.write(2, "x"); !errors.Is(err, ErrNoData) {
		t.Errorf("mount of a quarantined volume = %v, want ErrNoData", err)
	}
}

func TestNewerLocalGenerationWins(t *testing.T) {
	a, b := newTestNode(t), newTestNode(t)
	if err := errors.Join(a.write(1, "one"), a.copyTo(b), b.write(4, "four")); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(b.Yield(t.Context(), "v1", 3), b.write(3, "three")); err != nil {
		t.Fatal(err) // as if the cluster state was restored from an older snapshot
	}
	owned, err := b.Owned()
	if err != nil || owned["v1"] != 4 {
		t.Errorf("Owned = %v, %v; want generation 4", owned, err)
	}
	if got, want := fileNames(t, b.persistent("v1", dataDir)), "four one three "; got != want {
		t.Errorf("files = %q, want %q", got, want)
	}
}

func TestStaleGenerationIsNotMounted(t *testing.T) {
	a, b := newTestNode(t), newTestNode(t)
	if err := a.write(1, "one"); err != nil {
		t.Fatal(err)
	}
	if err := a.write(3, "three"); !errors.Is(err, ErrNoData) {
		t.Errorf("mount of stale data without a replica = %v, want ErrNoData", err)
	}
	if err := errors.Join(b.write(1, "other"), b.ReplicaStore.Quarantine(t.Context(), "v1", "test"), a.copyTo(b)); err != nil {
		t.Fatal(err)
	}
	if err := b.write(2, "two"); err != nil {
		t.Fatal(err)
	}
	if got, want := fileNames(t, b.persistent("v1", dataDir)), "one two "; got != want {
		t.Errorf("files = %q, want %q", got, want)
	}
}

func TestMounted(t *testing.T) {
	m := newTestNode(t)
	for i, sub := range []string{"", "a/part"} {
		if _, err := m.Persistent(t.Context(), "p1", "c.0", i, Persistent{ID: "v1", New: true}, sub); err != nil {
			t.Fatal(err)
		}
		if mounted, err := m.Mounted("v1"); err != nil || !mounted {
			t.Errorf("Mounted with subPath %q = %v, %v; want true", sub, mounted, err)
		}
		if mounted, err := m.Mounted("v"); err != nil || mounted {
			t.Errorf("Mounted for another volume = %v, %v; want false", mounted, err)
		}
		if err := m.Release("p1", "c.0"); err != nil {
			t.Fatal(err)
		}
		if mounted, err := m.Mounted("v1"); err != nil || mounted {
			t.Errorf("Mounted after Release = %v, %v; want false", mounted, err)
		}
	}
}

func TestPromoteQuarantinedData(t *testing.T) {
	m := newTestNode(t)
	start := time.Now().Add(-time.Second)
	if err := errors.Join(m.write(1, "one"), m.Yield(t.Context(), "v1", 2)); err != nil {
		t.Fatal(err)
	}
	quarantined, err := m.ReplicaStore.ListQuarantined()
	if err != nil || len(quarantined) != 1 || quarantined[0].Written.Before(start) || quarantined[0].Written.After(time.Now()) {
		t.Fatalf("ListQuarantined = %+v, %v; want one entry written during this test", quarantined, err)
	}
	v := Persistent{ID: "v1", Generation: 3, Quarantined: quarantined[0].Name}
	for _, pod := range []string{"p1", "p2"} { // the second Pod finds it already promoted
		at, err := m.Persistent(t.Context(), pod, "c.0", 0, v, "")
		if err != nil || fileNames(t, at) != "one " {
			t.Fatalf("Pod sees files %q, %v; want the quarantined file", fileNames(t, at), err)
		}
	}
	if owned, err := m.Owned(); err != nil || owned["v1"] != 3 {
		t.Errorf("Owned = %v, %v; want generation 3", owned, err)
	}
	if quarantined, err := m.ReplicaStore.ListQuarantined(); err != nil || len(quarantined) != 0 {
		t.Errorf("still quarantined: %+v, %v", quarantined, err)
	}
	v = Persistent{ID: "v2", Generation: 3, Quarantined: "owner-1"}
	if _, err := m.Persistent(t.Context(), "p3", "c.0", 0, v, ""); !errors.Is(err, ErrNoData) {
		t.Errorf("mount of missing quarantined data = %v, want ErrNoData", err)
	}
}

func TestAdoptWithoutPod(t *testing.T) {
	a, b := newTestNode(t), newTestNode(t)
	if err := errors.Join(b.Adopt(t.Context(), "v1", 1, ""), a.write(1, "one"), a.copyTo(b), b.Adopt(t.Context(), "v1", 1, "")); err != nil {
		t.Fatal(err)
	}
	if owned, err := b.Owned(); err != nil || len(owned) != 0 {
		t.Errorf("adopted a volume that another node owns: %v, %v", owned, err)
	}
	for range 2 {
		if err := b.Adopt(t.Context(), "v1", 2, ""); err != nil {
			t.Fatal(err)
		}
	}
	if owned, err := b.Owned(); err != nil || owned["v1"] != 2 {
		t.Errorf("Owned = %v, %v; want generation 2", owned, err)
	}
	if got, want := fileNames(t, b.persistent("v1", dataDir)), "one "; got != want {
		t.Errorf("files = %q, want %q", got, want)
	}
}

// The leader counts a former owner's data as a replica as soon as a move ends, and may fail over to
// it before that node has called Yield.
func TestFailoverToFormerOwnerBeforeYield(t *testing.T) {
	for name, tt := range map[string]struct {
		after func(a *testNode) error
		want  error
	}{
		"moved":         {after: func(*testNode) error { return nil }},
		"written since": {func(a *testNode) error { return a.write(1, "later") }, ErrNoData},
		"converted":     {func(a *testNode) error { return a.recordMoved("v1", moveRecord{Generation: 1, Converted: true}) }, ErrNoData},
	} {
		t.Run(name, func(t *testing.T) {
			a := newTestNode(t)
			if err := errors.Join(a.write(1, "one"), a.Moved("v1", 1, time.Now()), tt.after(a)); err != nil {
				t.Fatal(err)
			}
			if err := a.write(3, "three"); !errors.Is(err, tt.want) {
				t.Fatalf("mount = %v, want %v", err, tt.want)
			}
			if got := fileNames(t, a.persistent("v1", dataDir)); tt.want == nil && got != "one three " {
				t.Errorf("files = %q, want one and three", got)
			}
		})
	}
}

func TestLateYieldKeepsPromotedVolume(t *testing.T) {
	a := newTestNode(t)
	if err := a.write(1, "one"); err != nil {
		t.Fatal(err)
	}
	for generation := int64(1); generation < 400; generation += 2 {
		if err := a.Moved("v1", generation, time.Now()); err != nil {
			t.Fatal(err)
		}
		yielded := make(chan error)
		go func() { yielded <- a.Yield(t.Context(), "v1", generation+1) }()
		if err := errors.Join(a.Adopt(t.Context(), "v1", generation+2, ""), <-yielded); err != nil {
			t.Fatal(err)
		}
		if owned, err := a.Owned(); err != nil || owned["v1"] != generation+2 {
			t.Fatalf("Owned = %v, %v; want generation %d", owned, err, generation+2)
		}
	}
}
