package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

func TestReplicasMustBeOfOnePointInTime(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	group := []replication.Member{{ID: "data", Generation: 1}, {ID: "wal", Generation: 1}}
	for _, m := range group {
		identity := []byte(`{"id": "` + m.ID + `", "generation": 1}`)
		if err := errors.Join(os.MkdirAll(filepath.Join(dir, m.ID, "data"), 0o700), os.WriteFile(filepath.Join(dir, m.ID, "volume.json"), identity, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	owner, replicas := replication.Open(dir), replication.Open(t.TempDir())
	update := func(members []replication.Member) {
		if _, err := replicas.ReplicateFrom(t.Context(), owner, replication.Group{Members: members}); err != nil {
			t.Fatal(err)
		}
	}
	read := func(members ...replication.Member) (n int, err error) {
		err = readReplicas(t.Context(), replicas, members, nil, func(_ context.Context, held []Snapshot) error { n = len(held); return nil })
		return n, err
	}
	update(group)
	if n, err := read(group...); n != 2 || err != nil {
		t.Errorf("read %d replicas of an updated group, %v; want 2", n, err)
	}
	if n, err := read(replication.Member{ID: "data", Generation: 2}); n != 0 || err == nil {
		t.Errorf("read %d replicas from an earlier owner, %v; want an error", n, err)
	}
	update(group[1:])
	if n, err := read(group...); n != 0 || err == nil {
		t.Errorf("read %d replicas from different points in time, %v; want an error", n, err)
	}
}
