package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// volumeWith returns a store with one volume that contains the given files.
func volumeWith(t testing.TB, id string, generation int64, files map[string]string) *Store {
	t.Helper()
	s := Open(memoryDir(t))
	if err := os.MkdirAll(s.volumePath(id, dataDir), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := writeJSON(s.volumePath(id, identityFile), identity{ID: id, Generation: generation}); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		write(t, s.volumePath(id, dataDir, name), text)
	}
	return s
}

func write(t testing.TB, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func wantText(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s: got %q, %v; want %q", path, got, err, want)
	}
}

func TestPromoteAndDemote(t *testing.T) {
	ctx := t.Context()
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b/c": "two"})
	b := Open(memoryDir(t))
	if _, err := b.Promote(ctx, "v1", 2); !errors.Is(err, ErrNoReplica) {
		t.Errorf("Promote without a replica: got %v, want ErrNoReplica", err)
	}
	for n := int64(1); n <= 2; n++ {
		r, err := b.copyOne(ctx, a, single{ID: "v1", Generation: 1})
		if err != nil || r.Replica.Number != n || r.Replica.Bytes != 6 || r.Replica.At.IsZero() {
			t.Fatalf("transfer %d returned an unexpected report: %+v, %v", n, r, err)
		}
	}
	for range 2 { // Promote is idempotent
		if _, err := b.Promote(ctx, "v1", 2); err != nil {
			t.Fatal(err)
		}
	}
	wantText(t, b.volumePath("v1", dataDir, "b/c"), "two")

	if _, err := a.copyOne(ctx, b, single{ID: "v1", Generation: 2}); !errors.Is(err, ErrOwned) {
		t.Errorf("transfer to an owner: got %v, want ErrOwned", err)
	}
	if err := a.Demote(ctx, "v1", time.Now()); err != nil {
		t.Fatal(err)
	}
	write(t, b.volumePath("v1", dataDir, "a"), "changed")
	if _, err := a.copyOne(ctx, b, single{ID: "v1", Generation: 2}); err != nil {
		t.Fatal(err)
	}
	wantText(t, a.replicaPath("v1", dataDir, "a"), "changed")
}

func TestNewerGenerationIsNeverOverwritten(t *testing.T) {
	ctx := t.Context()
	later := volumeWith(t, "v1", 3, map[string]string{"a": "new"})
	earlier := volumeWith(t, "v1", 2, map[string]string{"a": "old"})
	c := Open(memoryDir(t))
	if _, err := c.copyOne(ctx, later, single{ID: "v1", Generation: 3}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.copyOne(ctx, earlier, single{ID: "v1", Generation: 2}); !errors.Is(err, ErrGeneration) {
		t.Errorf("transfer from an earlier owner: got %v, want ErrGeneration", err)
	}
	wantText(t, c.replicaPath("v1", dataDir, "a"), "new")

	if err := earlier.Quarantine(ctx, "v1", "old-owner"); err != nil {
		t.Fatal(err)
	}
	got, err := earlier.ListQuarantined()
	if err != nil || len(got) != 1 || got[0].Name != "old-owner" || got[0].Generation != 2 {
		t.Fatalf("ListQuarantined = %+v, %v; want only the earlier owner's data", got, err)
	}
	wantText(t, filepath.Join(got[0].Dir, "a"), "old")
	if err := earlier.RemoveQuarantined("v1", "old-owner"); err != nil {
		t.Fatal(err)
	}
	if got, err := earlier.ListQuarantined(); err != nil || len(got) != 0 {
		t.Errorf("quarantined after removal: got %+v, %v; want none", got, err)
	}
}

func TestDemoteKeepsNewerReplica(t *testing.T) {
	ctx := t.Context()
	later := volumeWith(t, "v1", 3, map[string]string{"a": "new"})
	b := Open(memoryDir(t))
	if _, err := b.copyOne(ctx, later, single{ID: "v1", Generation: 3}); err != nil {
		t.Fatal(err)
	}
	// The old volume was in the trash when the replica arrived.
	write(t, b.volumePath("v1", dataDir, "a"), "old")
	if err := errors.Join(writeJSON(b.volumePath("v1", identityFile), identity{ID: "v1", Generation: 1}), b.Demote(ctx, "v1", time.Now())); err != nil {
		t.Fatal(err)
	}
	wantText(t, b.replicaPath("v1", dataDir, "a"), "new")
	if got, err := b.ListQuarantined(); err != nil || len(got) != 1 || got[0].Name != "owner-1" {
		t.Errorf("ListQuarantined = %+v, %v; want only the earlier owner's data", got, err)
	}
}

func noWriters(context.Context) error { return nil }

func TestFinalTransferTakesOnePass(t *testing.T) {
	ctx := t.Context()
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b/c": "two", "d": "three"})
	b := Open(memoryDir(t))
	if _, err := b.copyOne(ctx, a, single{ID: "v1", Generation: 1}); err != nil {
		t.Fatal(err)
	}
	last := single{ID: "v1", Generation: 1, Await: noWriters, Freeze: func(context.Context, func(context.Context) error) error {
		return errors.New("unexpected freeze without writers")
	}}
	for n := range 3 { // the third transfer has no changes
		if n < 2 {
			write(t, a.volumePath("v1", dataDir, "a"), fmt.Sprint("changed ", n))
		}
		r, err := b.copyOne(ctx, a, last)
		if err != nil || r.Passes != 1 || r.Replica.Number != int64(n)+2 {
			t.Fatalf("transfer %d returned an unexpected report: %+v, %v", n, r, err)
		}
	}
	if _, err := b.Promote(ctx, "v1", 2); err != nil {
		t.Fatal(err)
	}
	wantText(t, b.volumePath("v1", dataDir, "a"), "changed 1")
	wantText(t, b.volumePath("v1", dataDir, "b/c"), "two")
}

func TestFinalTransferRepairsModifiedReplica(t *testing.T) {
	ctx := t.Context()
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b": "two"})
	b := Open(memoryDir(t))
	if _, err := b.copyOne(ctx, a, single{ID: "v1", Generation: 1}); err != nil {
		t.Fatal(err)
	}
	write(t, b.replicaPath("v1", dataDir, "b"), "written to the replica")
	write(t, a.volumePath("v1", dataDir, "a"), "changed")
	for range 2 { // the first attempt detects the modification
		if _, err := b.copyOne(ctx, a, single{ID: "v1", Generation: 1, Await: noWriters}); err == nil {
			break
		}
	}
	wantText(t, b.replicaPath("v1", dataDir, "a"), "changed")
	wantText(t, b.replicaPath("v1", dataDir, "b"), "two")
}
