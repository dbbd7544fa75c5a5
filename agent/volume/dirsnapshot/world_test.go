//go:build kernel

package dirsnapshot

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/node/datause"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// TestMain runs the tests in a mount namespace of their own.
func TestMain(m *testing.M) {
	const marker = "SKEIN_DIRSNAPSHOT_TEST"
	if os.Getenv(marker) != "" {
		os.Exit(m.Run())
	}

	attr := &os.ProcAttr{
		Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}, Env: append(os.Environ(), marker+"=1"),
		Sys: &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS},
	}
	p, err := os.StartProcess("/proc/self/exe", os.Args, attr)
	if err != nil {
		fmt.Fprintln(os.Stderr, "these tests need root:", err)
		os.Exit(1)
	}
	state, _ := p.Wait()
	os.Exit(state.ExitCode())
}

// testingT is the part of testing.T that rapid.T has too.
type testingT interface {
	Helper()
	Fatalf(format string, args ...any)
	Errorf(format string, args ...any)
	Cleanup(func())
	Context() context.Context
}

func must(t testingT, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("%v", err)
	}
}

func wantError(t testingT, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got error %v, want one with %q", err, text)
	}
}

func wantEqual[T any](t testingT, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("%s (-want +got):\n%s", what, diff)
	}
}

// mountMemory mounts an empty file system of some megabytes.
func mountMemory(t testingT, dir string, megabytes int) {
	t.Helper()
	must(t, os.MkdirAll(dir, 0o755), unix.Mount("test", dir, "tmpfs", 0, fmt.Sprintf("size=%dm,mode=755", megabytes)))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

type fakeNode struct {
	mu        sync.Mutex
	uses      []datause.Use
	vanished  string
	calls     []string // of hooks and freezes
	retries   int
	forgotten func(string) bool
	// beforeFreeze and afterFreeze stand for the last and the next write of a Pod.
	beforeFreeze, afterFreeze func()
}

func (n *fakeNode) record(call string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.calls = append(n.calls, call)
}

func (n *fakeNode) FreezeVolumes(ctx context.Context, _ []string, _ time.Duration, work func(context.Context) error) error {
	if n.beforeFreeze != nil {
		n.beforeFreeze()
	}
	n.record("freeze")
	err := work(ctx)
	n.record("thaw")
	if n.afterFreeze != nil {
		n.afterFreeze()
	}
	return err
}

func (n *fakeNode) VolumeHook(_ context.Context, ids []string, annotation string) (bool, error) {
	if len(ids) > 0 {
		n.record(filepath.Base(annotation))
	}
	return len(ids) > 0, nil
}

func (*fakeNode) LockVolumes(context.Context, []string) (func(), error) { return func() {}, nil }

func (n *fakeNode) DataUses(context.Context) ([]datause.Use, error) { return n.uses, nil }

func (n *fakeNode) RetryMounts() { n.retries++ }

func (n *fakeNode) VanishedHostPath(string) string { return n.vanished }

func (n *fakeNode) ForgetHostPaths(match func(string) bool) { n.forgotten = match }

// A world is a node with one project, whose directory is on another disk than the store.
type world struct {
	*Service
	t       testingT
	dataDir string // skein's
	project string
	data    string // the directory that set has at first
	set     *skeinv1.DirectorySet
	node    *fakeNode
	now     time.Time
	worker  *worker

	dockerPaths []string
}

// newWorld returns a world whose disks have the given sizes in megabytes.
func newWorld(t testingT, storeSize, projectSize int) *world {
	t.Helper()
	dir, err := os.MkdirTemp("", "dirsnapshot")
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })

	mountMemory(t, dir+"/skein", storeSize)
	mountMemory(t, dir+"/wiki", projectSize)
	return worldIn(t, dir+"/skein", dir+"/wiki")
}

func worldIn(t testingT, dataDir, project string) *world {
	t.Helper()
	w := &world{t: t, dataDir: dataDir, project: project, data: project + "/data", node: &fakeNode{}, now: time.Unix(1_800_000_000, 0)}
	w.mount(w.data)
	must(t, os.MkdirAll(w.data, 0o755))
	w.restart()
	t.Cleanup(w.stop)
	return w
}

// mount replaces the project's directories.
func (w *world) mount(paths ...string) {
	w.set = &skeinv1.DirectorySet{Namespace: "wiki", ProjectDirectory: w.project}
	for _, path := range paths {
		w.set.Directories = append(w.set.Directories, &skeinv1.Directory{Name: path})
	}
}

func (w *world) stop() {
	if w.Service != nil {
		w.closeSessions(func(*session) bool { return true })
	}
}

func (w *world) restart() {
	w.t.Helper()
	w.stop()

	var err error
	w.Service, err = Open(Config{
		Dir: w.dataDir + "/snapshots", DataDirs: []string{w.dataDir}, Volumes: replication.Open(w.dataDir),
		Node: func() Node { return w.node }, Untrusted: func() ([]string, error) { return []string{w.project}, nil },
		DockerPaths: func() ([]string, error) { return w.dockerPaths, nil },
		Now:         func() time.Time { return w.now }, Logger: slog.New(slog.DiscardHandler),
	})
	must(w.t, err)
	w.worker = &worker{Service: w.Service, retryAt: map[string]time.Time{}}
}

// pass advances the clock, and does all work of Run that is then due.
func (w *world) pass(d time.Duration) {
	w.t.Helper()
	w.now = w.now.Add(d)
	for range 100 {
		if !w.worker.work(w.t.Context()) {
			return
		}
	}
	w.t.Fatalf("the background work does not end")
}

func (w *world) tryTake(id string) ([]*skeinv1.DirectoryResult, error) {
	taken, err := w.Take(w.t.Context(), &skeinv1.DirectorySnapshotStart{Set: w.set, Id: id}, nil)
	return taken.GetDirectories(), err
}

// take takes a snapshot that has all directories.
func (w *world) take(id string) []*skeinv1.DirectoryResult {
	w.t.Helper()
	results, err := w.tryTake(id)
	must(w.t, err)
	for _, r := range results {
		wantEqual(w.t, "problem of "+r.GetName(), r.GetProblem(), "")
	}
	return results
}

// request returns a revert that sets the present state aside as "before-" + name.
func (w *world) request(snapshot, name string) *skeinv1.DirectoryRevertRequest {
	return &skeinv1.DirectoryRevertRequest{Set: w.set, Snapshot: snapshot, Request: name, SetAside: "before-" + name}
}

func (w *world) mustPrepare(req *skeinv1.DirectoryRevertRequest) {
	w.t.Helper()
	res, err := w.PrepareRevert(w.t.Context(), req)
	must(w.t, err)
	wantEqual(w.t, "Pods", res.GetPods(), nil)
}

func (w *world) revertTo(snapshot, name string) {
	w.t.Helper()
	w.mustPrepare(w.request(snapshot, name))
	must(w.t, w.Revert(w.t.Context(), w.request(snapshot, name)))
}

// interruptRevert prepares a revert, and stops it before the step with a name.
func (w *world) interruptRevert(req *skeinv1.DirectoryRevertRequest, step string) {
	w.t.Helper()
	w.mustPrepare(req)
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	w.step = func(name string) {
		if name == step {
			cancel()
		}
	}

	if err := w.Revert(ctx, req); !errors.Is(err, context.Canceled) {
		w.t.Fatalf("the revert returned %v, want it to stop at %q", err, step)
	}
	w.restart()
}

func (w *world) plan(snapshot string) []*skeinv1.DirectoryChanges {
	w.t.Helper()
	res, err := w.PlanRevert(w.t.Context(), &skeinv1.DirectoryRevertRequest{Set: w.set, Snapshot: snapshot})
	must(w.t, err)
	return res.GetDirectories()
}

func (w *world) sync(req *skeinv1.SyncDirectoriesRequest) *skeinv1.SyncDirectoriesResponse {
	w.t.Helper()
	res, err := w.Sync(w.t.Context(), req)
	must(w.t, err)
	return res
}

// stored returns the IDs of the snapshots that have a directory. It lists no revert, and abandons none.
func (w *world) stored() (ids []string) {
	for _, s := range w.report(&skeinv1.SyncDirectoriesRequest{}).GetSnapshots() {
		if len(s.GetDirectories()) > 0 {
			ids = append(ids, s.GetId())
		}
	}
	return ids
}

func (w *world) isHeld(path string) bool {
	return w.CheckUses([]datause.Use{{Namespace: "wiki", Pod: "web", ID: path, Writes: true}}) != nil
}

// archive returns the content of each entry that Read writes, or the target of its link.
func (w *world) archive(snapshot, directory, path string) (map[string]string, error) {
	var buf bytes.Buffer
	_, err := w.Read(w.t.Context(), &skeinv1.DirectorySnapshotPath{Snapshot: snapshot, Directory: directory, Path: []byte(path)}, &buf)
	if err != nil {
		return nil, err
	}

	files := map[string]string{}
	for in := tar.NewReader(&buf); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		must(w.t, err)
		content, err := io.ReadAll(in)
		must(w.t, err)
		files[h.Name] = string(content) + h.Linkname
	}
}

// saved returns the content of a file of w.data in a snapshot.
func (w *world) saved(snapshot, path string) string {
	w.t.Helper()
	files, err := w.archive(snapshot, w.data, path)
	must(w.t, err)
	return files[filepath.Base(path)]
}

// storeSize returns the bytes in packs.
func (w *world) storeSize() (size int64) {
	for _, name := range w.packFiles() {
		info, err := os.Stat(name)
		must(w.t, err)
		size += info.Size()
	}
	return size
}

func (w *world) packFiles() []string {
	names, _ := filepath.Glob(w.cfg.Dir + "/trees/*/*")
	return names
}

func write(t testingT, path, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644))
}

func writeAt(t testingT, path string, offset int64, content string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	must(t, err)
	_, err = f.WriteAt([]byte(content), offset)
	must(t, err, f.Close())
}

func read(t testingT, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func stat(t testingT, path string) *unix.Stat_t {
	t.Helper()
	var st unix.Stat_t
	must(t, unix.Lstat(path, &st))
	return &st
}

// noise returns data that cannot be compressed.
func noise(seed uint64, size int) string {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, seed))).Read(data)
	return string(data)
}

// describeTree returns everything about each file that a revert restores.
func describeTree(t testingT, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	firstName := map[uint64]string{}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		st := stat(t, path)
		attrs, err := xattr.List(path)
		must(t, err)

		name := strings.TrimPrefix(path, dir)
		text := fmt.Sprintf("%o %d:%d %d %q", st.Mode, st.Uid, st.Gid, st.Mtim.Nano(), attrs)
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG:
			if firstName[st.Ino] == "" {
				firstName[st.Ino] = name
			}
			text += fmt.Sprintf(" %d %.8x %q", st.Size, sha256.Sum256([]byte(read(t, path))), firstName[st.Ino])
		case unix.S_IFLNK:
			target, err := os.Readlink(path)
			must(t, err)
			text += " " + target
		case unix.S_IFCHR:
			text += fmt.Sprint(" ", st.Rdev)
		}
		files[name] = text
		return nil
	})
	must(t, err)
	return files
}
