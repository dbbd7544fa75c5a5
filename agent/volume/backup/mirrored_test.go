package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// fakeMirrors presents the directories of fakeVolumes as snapshots.
type fakeMirrors struct {
	volumes     *fakeVolumes
	log         *changes.Log
	unsupported bool
	holdErr     error
	readErr     error // is discovered after the read
	compared    int
	damaged     map[string]damage.Report // by volume
}

func (w *fixture) useMirrors() *fakeMirrors {
	m := &fakeMirrors{volumes: w.fakeVolumes, log: changes.NewLog()}
	w.backups.cfg.Mirrors = m
	w.mirrors = m
	return m
}

func (m *fakeMirrors) ReadGroup(_ context.Context, ids []string, use func([]mirror.View) error) error {
	if m.unsupported {
		return mirror.ErrNoSnapshot
	}
	if m.holdErr != nil {
		return &mirror.HoldError{Cause: m.holdErr}
	}

	var views []mirror.View
	for _, id := range ids {
		findDamage := func(context.Context) (damage.Report, error) { return m.damaged[id], nil }
		views = append(views, mirror.View{Dir: filepath.Join(m.volumes.dir, id), At: m.volumes.at, Position: m.log.Mark(), Damage: findDamage})
	}
	return errors.Join(use(views), m.readErr)
}

func (m *fakeMirrors) KnownDamage(id string) damage.Report { return m.damaged[id] }

// Changes does not know the changes, because the directories are on no device of their own.
func (m *fakeMirrors) Changes(context.Context, string, changes.Position, changes.Position) *changes.Set {
	m.compared++
	return nil
}

// A blockFile is a blocks.Sink in memory.
type blockFile struct {
	stored map[blocks.ID][]byte
	data   []byte
}

func (f *blockFile) Has(id blocks.ID) bool { return f.stored[id] != nil }

func (f *blockFile) Put(id blocks.ID, data []byte) error {
	f.stored[id] = bytes.Clone(data)
	return nil
}

func (f *blockFile) Append(id blocks.ID, _ int) error {
	f.data = append(f.data, f.stored[id]...)
	return nil
}

var testSource = &skeinv1.BackupSource{Volume: "v1", Claim: "default/data"}

func (w *fixture) archiveBlocks(ctx context.Context, key byte) ([]byte, error) {
	file := &blockFile{stored: map[blocks.ID][]byte{}}
	_, err := w.backups.ArchiveBlocks(ctx, []*skeinv1.BackupSource{testSource}, blocks.NewWriter(&blocks.Key{key}, file))
	return file.data, err
}

func (w *fixture) caches() []string {
	paths, _ := filepath.Glob(w.backups.cacheFile("v1", "*"))
	return paths
}

func TestSnapshotReplacesFreezeWherePossible(t *testing.T) {
	t.Parallel()
	for _, unsupported := range []bool{false, true} {
		w := newFixture(t)
		w.mirrors.unsupported = unsupported
		w.beforeUpgradeIsFinal()

		var file bytes.Buffer
		_, fileErr := w.backups.Archive(t.Context(), testSource, &file)
		_, checkErr := archive.Check(t.Context(), &file)
		_, bucketErr := w.store(t.Context(), first, false)
		if err := errors.Join(fileErr, checkErr, bucketErr); err != nil || (w.freezes > 0) != unsupported {
			t.Errorf("unsupported %v: got %d freezes and the error %v", unsupported, w.freezes, err)
		}

		// The fake's Capture fails.
		data, err := w.archiveBlocks(t.Context(), 0)
		if errors.Is(err, errors.ErrUnsupported) != unsupported || bytes.Contains(data, []byte("data/large")) == unsupported {
			t.Errorf("unsupported %v: got %d bytes of blocks and the error %v", unsupported, len(data), err)
		}
	}
}

func TestUnexpectedFreezeIsReported(t *testing.T) {
	t.Parallel()
	const cause = "a write does not complete"
	for _, isDirectory := range []bool{false, true} {
		w := newFixture(t)
		mirrors := w.useMirrors()
		mirrors.unsupported = isDirectory
		w.beforeUpgradeIsFinal()
		mirrors.holdErr = errors.New(cause)
		check := func(format string, messages ...string) {
			t.Helper()
			if reported := strings.Contains(strings.Join(messages, "\n"), cause); reported == isDirectory {
				t.Errorf("%s, directory %v: got the messages %q", format, isDirectory, messages)
			}
		}

		saved, fileErr := w.backups.Archive(t.Context(), testSource, io.Discard)
		stored, bucketErr := w.store(t.Context(), first, false)
		if err := errors.Join(fileErr, bucketErr); err != nil || w.freezes != 2 {
			t.Fatalf("directory %v: got %d freezes and the error %v, want 2 and none", isDirectory, w.freezes, err)
		}
		check("file", saved.GetNotices()...)
		check("bucket", stored.GetNotices()...)

		// The fake's Capture fails.
		_, err := w.archiveBlocks(t.Context(), 0)
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Fatalf("directory %v: got %v, want the error of Capture", isDirectory, err)
		}
		check("blocks", err.Error())
	}
}

func TestFailedSnapshotYieldsNoBackup(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	dropped := errors.New("the snapshot was dropped")
	w.useMirrors().readErr = dropped

	var file bytes.Buffer
	_, err := w.backups.Archive(t.Context(), testSource, &file)
	if _, checkErr := archive.Check(t.Context(), &file); !errors.Is(err, dropped) || checkErr == nil {
		t.Errorf("file: got the error %v, and %v from a check of the output", err, checkErr)
	}

	_, err = w.store(t.Context(), first, false)
	if list, listErr := w.backups.List(t.Context(), w.target); !errors.Is(err, dropped) || listErr != nil || len(list) > 0 {
		t.Errorf("bucket: got the error %v, and the backups %v (%v)", err, list, listErr)
	}

	if data, err := w.archiveBlocks(t.Context(), 0); !errors.Is(err, dropped) || len(data) > 0 {
		t.Errorf("blocks: got the error %v and %d bytes", err, len(data))
	}
	if caches := w.caches(); len(caches) > 0 || w.freezes > 0 {
		t.Errorf("got the caches %v and %d freezes, want none", caches, w.freezes)
	}
}

func TestEachDestinationHasItsOwnCache(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	mirrors := w.useMirrors()
	backUp := func(key byte, wantCompared int) {
		t.Helper()
		if _, err := w.archiveBlocks(t.Context(), key); err != nil || mirrors.compared != wantCompared {
			t.Fatalf("got %d uses of a cache and the error %v, want %d", mirrors.compared, err, wantCompared)
		}
	}

	backUp(0, 0)
	if err := os.Truncate(w.caches()[0], 30); err != nil {
		t.Fatal(err)
	}
	backUp(0, 0)
	backUp(1, 0)
	backUp(0, 1)

	for key := range byte(maxCaches) {
		backUp(2+key, 1)
	}
	if caches := w.caches(); len(caches) != maxCaches {
		t.Errorf("got the caches %v, want %d", caches, maxCaches)
	}

	err := w.backups.Forget(func(volume string) bool { return volume == "v1" })
	if err != nil || len(w.caches()) == 0 {
		t.Errorf("the caches of an existing volume were removed (%v)", err)
	}
	err = w.backups.Forget(func(string) bool { return false })
	if err != nil || len(w.caches()) > 0 {
		t.Errorf("the caches of a deleted volume remain (%v)", err)
	}
}

// unfrozenVolumes reads its volumes, and their replicas, without a freeze.
type unfrozenVolumes struct{ *fakeVolumes }

func (u unfrozenVolumes) Snapshot(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) error {
	return use(ctx, []Snapshot{{Dir: filepath.Join(u.dir, volumes[0].ID), At: u.at, Unfrozen: true}})
}

func (u unfrozenVolumes) Replicas(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) error {
	return u.fakeVolumes.Snapshot(ctx, volumes, use)
}

func TestUnfrozenBackupIsMarked(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	restores := 0
	restore := func(start *skeinv1.FillVolumeStart, archives ...io.Reader) (unfrozen bool) {
		t.Helper()
		restores++
		start.Volume = fmt.Sprint("restored", restores)
		filled, err := w.backups.Fill(t.Context(), start, archives)
		if err != nil {
			t.Fatal(err)
		}
		return filled.GetUnfrozen()
	}

	w.mirrors.unsupported = true
	w.beforeUpgradeIsFinal()
	w.backups.cfg.Volumes = unfrozenVolumes{w.fakeVolumes}
	for _, tt := range []struct {
		src  *skeinv1.BackupSource
		want bool
	}{
		{testSource, true},
		{&skeinv1.BackupSource{Volume: "v1", Aside: backupsource.Replica}, false},
		{&skeinv1.BackupSource{Volume: "v1", Aside: backupsource.Replica, Unfrozen: true}, true},
	} {
		var file bytes.Buffer
		saved, err := w.backups.Archive(t.Context(), tt.src, &file)
		if err != nil || saved.GetUnfrozen() != tt.want || restore(&skeinv1.FillVolumeStart{}, &file) != tt.want {
			t.Errorf("file of %v: got %v, %v; want the mark: %v", tt.src, saved, err, tt.want)
		}
	}

	for _, id := range []string{first, second} {
		want := id == first
		out, err := w.store(t.Context(), id, false)
		if err != nil || slices.Contains(out.GetNotices(), backupsource.UnfrozenWarning) != want {
			t.Fatalf("%s: got %v, %v; want a warning: %v", id, out, err, want)
		}

		list, err := w.backups.List(t.Context(), w.target)
		if err != nil || list[0].GetUnfrozen() != want || restore(&skeinv1.FillVolumeStart{Target: w.target, From: id}) != want {
			t.Errorf("%s: got the list %v, %v; want the mark there and in a restore: %v", id, list, err, want)
		}
		w.backups.cfg.Volumes = w.fakeVolumes
	}
}
