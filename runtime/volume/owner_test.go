//go:build kernel

package volume

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func wantMode(t *testing.T, path string, mode, gid uint32) {
	t.Helper()
	var st unix.Stat_t
	check(t, unix.Stat(path, &st))
	if st.Mode&0o7777 != mode || st.Gid != gid {
		t.Errorf("%s has mode %o and group %d, want %o and %d", filepath.Base(path), st.Mode&0o7777, st.Gid, mode, gid)
	}
}

func restore(t *testing.T, s *Store, id string, backup []byte) {
	t.Helper()
	check(t, s.Fill(id, func(dir string, room int64) error {
		_, err := archive.Unpack(t.Context(), dir, room, bytes.NewReader(backup))
		return err
	}))
}

func TestRestoreAppliesFSGroupOnlyIfItIsNew(t *testing.T) {
	for name, tt := range map[string]struct {
		before, after int64
		root          uint32 // mode that the application gives the volume's root
		want          uint32
	}{
		"same group":                   {999, 999, 0o2777, 0o700},
		"same group, private root":     {999, 999, 0o700, 0o700},
		"different group":              {999, 1000, 0o2777, 0o2770},
		"no group before":              {0, 999, 0o700, 0o2770},
		"no group before, setgid root": {0, 999, 0o2777, 0o2770},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := open(t)
			at := must(s.Persistent(t.Context(), "p1", "c", 0, Persistent{ID: "v1", New: true, Owner: Owner{Group: tt.before}}, ""))(t)
			check(t, os.Mkdir(at+"/pg", 0o700), os.Chown(at+"/pg", 999, 999), unix.Chmod(at+"/pg", 0o700), os.Chown(at, 999, 999), unix.Chmod(at, tt.root))
			var backup bytes.Buffer
			_, err := archive.Pack(t.Context(), &backup, s.persistent("v1", dataDir), archive.About{ID: "b"})
			check(t, err)
			restore(t, s, "v2", backup.Bytes())
			at = must(s.Persistent(t.Context(), "p2", "c", 0, Persistent{ID: "v2", Owner: Owner{Group: tt.after}}, ""))(t)
			wantMode(t, at+"/pg", tt.want, uint32(tt.after))
		})
	}
}

func TestFSGroupIsInferredForReleasedBackups(t *testing.T) {
	s, _ := open(t)
	backup := must(os.ReadFile("archive/testdata/c7227f7/full.tar.zst"))(t)
	for id, tt := range map[string]struct{ group, want uint32 }{"same": {999, 0o700}, "other": {1000, 0o2770}} {
		restore(t, s, id, backup)
		at := must(s.Persistent(t.Context(), id, "c", 0, Persistent{ID: id, Owner: Owner{Group: int64(tt.group)}}, ""))(t)
		wantMode(t, at+"/pgdata", tt.want, tt.group)
	}
}

func TestFSGroupIsNotAppliedAgainAfterUndeleteOrFailover(t *testing.T) {
	a, _ := open(t)
	b, _ := open(t)
	v := Persistent{ID: "v1", New: true, Generation: 1, Owner: Owner{Group: 999}}
	at := must(a.Persistent(t.Context(), "p1", "c", 0, v, ""))(t)
	now := time.Now()
	check(t, unix.Chmod(at, 0o700), a.Remove("p1"), a.Deleted(map[string]time.Time{"v1": now.Add(time.Hour)}, now))
	v.New = false
	wantMode(t, must(a.Persistent(t.Context(), "p2", "c", 0, v, ""))(t), 0o700, 999)

	must(b.ReplicaStore.ReplicateFrom(t.Context(), a.ReplicaStore, replication.Group{Members: []replication.Member{{ID: "v1", Generation: 1}}}))(t)
	v.Generation = 2
	wantMode(t, must(b.Persistent(t.Context(), "p3", "c", 0, v, ""))(t), 0o700, 999)
}

func TestFSGroupIsNotAppliedAgainToAnEmptyDir(t *testing.T) {
	s, _ := open(t)
	for name, memory := range map[string]bool{"disk": false, "memory": true} {
		e := Empty{Memory: memory, Owner: Owner{Group: 999}}
		check(t, unix.Chmod(must(s.Empty("p1", name, e))(t), 0o700))
		wantMode(t, must(s.Empty("p1", name, e))(t), 0o700, 999)
	}
}

func TestFSGroupReachesEveryName(t *testing.T) {
	root := must(os.OpenRoot(t.TempDir()))(t)
	defer root.Close()
	dirs := []string{"caf\xe9/x", strings.Repeat(strings.Repeat("d", 200)+"/", 22) + "x"}
	check(t, root.MkdirAll(dirs[0], 0o700), root.MkdirAll(dirs[1], 0o700), applyFSGroup(root.Name(), Owner{Group: 999}, writableBits))
	for _, dir := range dirs {
		if mode := must(root.Stat(dir))(t).Mode(); mode.Perm() != 0o770 {
			t.Errorf("%.20q has mode %v, want 0770", dir, mode)
		}
	}
}
