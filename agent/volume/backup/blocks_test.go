package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

var liveClaims = []string{"data", "wal"}

// liveGroup is a group of volumes, the Pod that writes to them, and the store of their blocks.
type liveGroup struct {
	t   *testing.T
	dir string

	stored   map[blocks.ID][]byte
	file     []byte
	received int
	saved    *skeinv1.SavedVolume
	onPut    func() error

	busy     bool // the Pod commits after every block
	commits  int
	frozen   bool
	onFreeze func() error // runs just before the Pod is frozen
	onHook   func(annotation string) bool
	want     map[string]map[string]string // by claim
}

func newLiveGroup(t *testing.T) *liveGroup {
	t.Parallel()
	g := &liveGroup{
		t: t, dir: t.TempDir(), stored: map[blocks.ID][]byte{},
		onPut: func() error { return nil }, onFreeze: func() error { return nil }, onHook: func(string) bool { return false },
	}
	for _, id := range liveClaims {
		g.must(os.MkdirAll(g.path(id, ""), 0o700), os.WriteFile(filepath.Join(g.dir, id, "volume.json"), []byte(`{"id": "`+id+`", "generation": 1}`), 0o600))
	}
	return g
}

func (g *liveGroup) must(errs ...error) {
	g.t.Helper()
	if err := errors.Join(errs...); err != nil {
		g.t.Fatal(err)
	}
}

func (g *liveGroup) path(claim, name string) string { return filepath.Join(g.dir, claim, "data", name) }

// write writes data to a file of every claim, and leaves the file's mtime as it was.
func (g *liveGroup) write(name string, offset int64, data []byte) error {
	return g.each(name, func(path string) error {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		_, err = f.WriteAt(data, offset)
		return errors.Join(err, f.Close(), os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
	})
}

func (g *liveGroup) each(name string, do func(path string) error) (err error) {
	for _, claim := range liveClaims {
		err = errors.Join(err, do(g.path(claim, name)))
	}
	return err
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

func (g *liveGroup) commit() error {
	g.commits++
	return g.write("commits", 0, fmt.Append(nil, g.commits))
}

func (g *liveGroup) Has(id blocks.ID) bool { return g.stored[id] != nil }

func (g *liveGroup) Put(id blocks.ID, data []byte) error {
	if g.frozen {
		g.t.Error("a block was sent during the freeze")
	}
	g.stored[id] = bytes.Clone(data)
	g.received += len(data)
	if g.busy {
		return errors.Join(g.commit(), g.onPut())
	}
	return g.onPut()
}

func (g *liveGroup) Append(id blocks.ID, size int) error {
	if len(g.stored[id]) != size {
		return fmt.Errorf("block %s has %d bytes, not %d", id, len(g.stored[id]), size)
	}
	g.file = append(g.file, g.stored[id]...)
	return nil
}

func (g *liveGroup) FreezeVolumes(ctx context.Context, _ []string, _ time.Duration, work func(context.Context) error) error {
	if err := g.onFreeze(); err != nil {
		return err
	}
	g.frozen = true
	defer func() { g.frozen = false }()
	g.record()
	return work(ctx)
}

func (g *liveGroup) VolumeHook(_ context.Context, _ []string, annotation string) (bool, error) {
	return g.onHook(annotation), nil
}

func (*liveGroup) LockVolumes(context.Context, []string) (func(), error) { return func() {}, nil }

// record makes the current state of the volumes the one that the backup must have.
func (g *liveGroup) record() {
	g.want = map[string]map[string]string{}
	for _, claim := range liveClaims {
		g.want[claim] = g.describe(g.path(claim, ""))
	}
}

func (g *liveGroup) describe(dir string) map[string]string {
	files := map[string]string{}
	g.must(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		data, _ := os.ReadFile(path) // empty for a directory
		files[path[len(dir):]] = fmt.Sprintf("%v %d %x", info.Mode(), len(data), sha256.Sum256(data))
		return nil
	}))
	return files
}

func (g *liveGroup) backUp() error {
	log := slog.New(slog.DiscardHandler)
	volumes := DiskVolumes(&volume.Store{ReplicaStore: replication.Open(g.dir)}, func() freeze.Pods { return g }, log)
	var sources []*skeinv1.BackupSource
	for _, claim := range liveClaims {
		sources = append(sources, &skeinv1.BackupSource{Volume: claim, Generation: 1, Claim: "shop/" + claim})
	}
	g.file = nil
	g.received = 0
	g.record()
	var err error
	g.saved, err = New(Config{Volumes: volumes, Logger: log}).ArchiveBlocks(g.t.Context(), sources, blocks.NewWriter(&blocks.Key{}, g))
	return err
}

// checkRestore restores the last backup, with skein's code and with the manual's commands.
func (g *liveGroup) checkRestore() {
	g.t.Helper()
	check := func(how, claim, dir string) {
		if diff := cmp.Diff(g.want[claim], g.describe(dir)); diff != "" {
			g.t.Errorf("claim %s, restored with %s (-want +got):\n%s", claim, how, diff)
		}
	}
	var compressed bytes.Buffer
	g.must(grouparchive.Compress(&compressed, bytes.NewReader(g.file)))
	group, err := grouparchive.NewReader(&compressed)
	g.must(err)
	for _, m := range group.Members() {
		r, err := group.Open(m)
		g.must(err)
		dir := g.t.TempDir()
		_, err = archive.Unpack(g.t.Context(), dir, 1<<30, r)
		g.must(err)
		check("skein", m.Name(), dir)
	}
	cmd := exec.CommandContext(g.t.Context(), "sh", "-ec", `cat >volumes.tar; tar -xpf volumes.tar; sha256sum --quiet -c SHA256SUMS
		mkdir wal; tar -xOf volumes.tar group/wal | tar --zstd -xpf - -C wal; cd wal; sha256sum --quiet -c SHA256SUMS`)
	cmd.Dir = g.t.TempDir()
	cmd.Stdin = bytes.NewReader(g.file)
	if out, err := cmd.CombinedOutput(); err != nil {
		g.t.Fatalf("extract with standard tools: %v\n%s", err, out)
	}
	check("tar", "data", filepath.Join(cmd.Dir, "data"))
	check("tar", "wal", filepath.Join(cmd.Dir, "wal", "data"))
}

func TestBlocksAreOfOnePointInTime(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"while the files are read", "between passes", "just before the freeze"} {
		t.Run(when, func(t *testing.T) {
			g := newLiveGroup(t)
			for _, name := range []string{"changes", "grows", "shrinks", "regrows", "deleted", "renamed", "zeroed", "retyped", "stays"} {
				g.must(g.write(name, 0, randomBytes(100_000)))
			}
			g.must(g.write("sparse", 1<<20, []byte("end")), g.each("changes", func(path string) error { return os.Link(path, path+"-link") }))
			done := false
			change := func() error {
				if done {
					return nil
				}
				done = true
				return errors.Join(
					g.write("changes", 40_000, randomBytes(10)),
					g.write("grows", 150_000, randomBytes(10)),
					g.each("shrinks", func(path string) error { return os.Truncate(path, 20_000) }),
					g.each("regrows", func(path string) error { return errors.Join(os.Truncate(path, 100), os.Truncate(path, 100_000)) }),
					g.each("deleted", os.Remove),
					g.each("renamed", func(path string) error { return os.Rename(path, filepath.Join(filepath.Dir(path), "a new\nname")) }),
					g.write("zeroed", 10_000, make([]byte, 50_000)),
					g.each("retyped", func(path string) error { return errors.Join(os.Remove(path), os.Mkdir(path, 0o750)) }),
					g.write("sparse", 500_000, randomBytes(10)),
					g.write("created", 0, randomBytes(30_000)),
				)
			}
			switch when {
			case "while the files are read":
				g.onPut = change
			case "between passes":
				g.onHook = func(string) bool { g.must(change()); return false }
			default:
				g.onFreeze = change
			}
			g.busy = true
			g.must(g.commit(), g.backUp())
			if !done || cmp.Equal(g.want["wal"], g.describe(g.path("wal", ""))) {
				t.Error("the files did not change both before and after the freeze")
			}
			if g.saved.GetUnfrozen() {
				t.Error("the backup is marked as read without a freeze")
			}
			g.checkRestore()
		})
	}
}

func TestEveryClaimStoresOnlyItsChanges(t *testing.T) {
	g := newLiveGroup(t)
	for _, claim := range liveClaims {
		g.must(os.WriteFile(g.path(claim, "table"), randomBytes(5<<20), 0o600))
	}
	g.must(g.write("log", 0, []byte("start")), g.backUp())
	g.must(g.write("log", 5, randomBytes(1000)), g.write("table", 3<<20, randomBytes(1)), g.backUp())
	if g.received > 50<<10 {
		t.Errorf("stored %d bytes after a change to one block of each claim", g.received)
	}
	g.checkRestore()
	if entries, _ := os.ReadDir(g.dir); len(entries) != len(liveClaims) {
		t.Errorf("the backup left files beside the volumes: %v", entries)
	}
}

// The hooks may hold a lock of the database, so they must not wait for the whole upload.
func TestHooksReplaceAFreezeThatIsTooLong(t *testing.T) {
	g := newLiveGroup(t)
	g.must(g.write("table", 0, randomBytes(100_000)))
	g.onHook = func(annotation string) bool {
		if annotation == storage.AnnotationBeforeCopy && g.received < 200_000 {
			t.Errorf("the hook ran after only %d bytes", g.received)
		}
		return true
	}
	g.onFreeze = func() error {
		g.busy = false
		g.must(g.write("table", 0, randomBytes(1)))
		g.record()
		return replication.ErrFreeze
	}
	g.busy = true
	g.must(g.commit(), g.backUp())
	g.checkRestore()
	if !g.saved.GetUnfrozen() {
		t.Error("the backup is not marked as read without a freeze")
	}
}

func TestBlocksFailWhenTheStoreOrTheVolumeDisappears(t *testing.T) {
	g := newLiveGroup(t)
	g.must(g.write("table", 0, randomBytes(50_000)), g.commit())
	g.busy = true
	gone := fmt.Errorf("store: %w", os.NewSyscallError("open", syscall.ENOENT)) // not to be mistaken for a deleted file
	for limit := 1; ; limit++ {
		puts := 0
		clear(g.stored)
		g.onPut = func() error {
			puts++
			if puts == limit {
				return gone
			}
			return nil
		}
		if err := g.backUp(); puts < limit && err == nil {
			break
		} else if !errors.Is(err, gone) {
			t.Fatalf("the store failed at block %d, and the backup returned %v", limit, err)
		}
	}
	g.onFreeze = func() error { return os.Remove(filepath.Join(g.dir, "wal", "volume.json")) }
	g.onPut = g.commit
	if g.backUp() == nil {
		t.Error("the backup of a volume that was unmounted succeeded")
	}
}
