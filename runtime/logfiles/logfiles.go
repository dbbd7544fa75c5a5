// Package logfiles writes container output to the paths used on Kubernetes nodes, so that log
// collectors can find it:
//
//	/var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log   lines of "TIME stdout F text"
//	/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log      symlink to that file
//
// The shim stores the original output. These files are copies, written only on request.
package logfiles

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk"
)

// Root is the base directory of the files, as on Kubernetes nodes.
const Root = "/var/log"

// Records returns the Config.Records directory within an agent's data directory.
func Records(data string) string { return filepath.Join(data, "logfiles") }

// Remove deletes the log files of a stopped agent, given its data directory.
func Remove(data string) error {
	f := New(Config{Root: Root, Records: Records(data), Logger: slog.New(slog.DiscardHandler)})
	return f.Set(context.Background(), nil)
}

// Subdirectories of Config.Root.
const (
	podsDir       = "pods"
	containersDir = "containers"
)

// Config specifies the source and destination of the logs.
type Config struct {
	Root string
	// Records is a directory with an empty marker file for each Pod directory created by this
	// package. Other programs may also write under Root.
	Records string
	Logs    func(ctx context.Context, id container.ID, opt container.LogOptions, each func(container.LogLine) error) error
	Logger  *slog.Logger
}

// A Source is a container whose output should be written.
type Source struct {
	ID             container.ID
	Namespace, Pod string // names
}

// podDir returns the name of the Pod's directory.
func (s Source) podDir() string { return s.Namespace + "_" + s.Pod + "_" + s.ID.Pod }

func (s Source) file() string {
	return path.Join(podsDir, s.podDir(), s.ID.Name, strconv.Itoa(s.ID.Attempt)+".log")
}

// link returns the path of the container's symlink. Collectors rely on the 64-digit ID to parse the
// file name.
func (s Source) link() string {
	sum := sha256.Sum256([]byte(s.ID.String()))
	return path.Join(containersDir, s.Pod+"_"+s.Namespace+"_"+s.ID.Name+"-"+hex.EncodeToString(sum[:])+".log")
}

// Files manages this node's log files.
type Files struct {
	cfg Config
	log *slog.Logger
	wg  sync.WaitGroup

	mu      sync.Mutex
	cancels map[Source]context.CancelFunc
	clean   bool // the files of all containers that are not sources have been removed
}

// New returns a Files with no sources.
func New(cfg Config) *Files {
	return &Files{cfg: cfg, log: cfg.Logger.With("component", "logfiles"), cancels: map[Source]context.CancelFunc{}}
}

// retryDelay is the delay before a failed write is retried.
const retryDelay = 10 * time.Second

// Set writes the output of the given containers until ctx is done, and removes the files of all
// other containers. It returns an error if a file cannot be removed or a directory cannot be
// created.
func (f *Files) Set(ctx context.Context, desired []Source) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	want := map[Source]bool{}
	changed := !f.clean
	for _, s := range desired {
		want[s] = true
		changed = changed || f.cancels[s] == nil
	}
	if !changed && len(want) == len(f.cancels) {
		return nil
	}
	for s, stop := range f.cancels {
		if !want[s] {
			stop()
			delete(f.cancels, s)
		}
	}
	if len(desired) == 0 {
		if entries, err := os.ReadDir(f.cfg.Records); err != nil || len(entries) == 0 {
			return nil // no files were ever created
		}
	}
	root, err := f.open()
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // only releases a descriptor
	err = f.sweep(root, desired)
	f.clean = err == nil
	if err != nil {
		return err
	}
	for s := range want {
		if f.cancels[s] != nil {
			continue
		}
		followCtx, stop := context.WithCancel(ctx)
		f.cancels[s] = stop
		f.wg.Go(func() { f.follow(followCtx, s) })
	}
	return nil
}

// Wait waits for all writers to stop after the context passed to [Files.Set] is done.
func (f *Files) Wait() { f.wg.Wait() }

// open opens Root as an os.Root, because log collectors can write there and must not be able to
// redirect our writes with symlinks.
func (f *Files) open() (*os.Root, error) {
	for _, dir := range []string{f.cfg.Records, f.cfg.Root} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
	}
	return os.OpenRoot(f.cfg.Root)
}

// sweep removes the files of containers that are not in desired.
func (f *Files) sweep(root *os.Root, desired []Source) error {
	files := map[string]bool{}
	podDirs := map[string]bool{}
	for _, s := range desired {
		files[s.file()] = true
		podDirs[s.podDir()] = true
	}
	records, err := os.ReadDir(f.cfg.Records)
	if err != nil {
		return err
	}
	for _, r := range records {
		if podDirs[r.Name()] {
			err = errors.Join(err, f.sweepPod(root, path.Join(podsDir, r.Name()), files))
			continue
		}
		removeErr := root.RemoveAll(path.Join(podsDir, r.Name()))
		if removeErr == nil {
			removeErr = os.Remove(filepath.Join(f.cfg.Records, r.Name()))
		}
		err = errors.Join(err, removeErr)
	}
	return errors.Join(err, f.sweepLinks(root))
}

// sweepPod removes the files of deleted containers from the directory of a Pod that still exists.
func (f *Files) sweepPod(root *os.Root, dir string, desired map[string]bool) error {
	var errs []error
	err := disk.Walk(filepath.Join(root.Name(), dir), func(e *disk.Entry) error {
		if e.Type() == unix.S_IFDIR {
			return nil
		}
		name := path.Join(dir, e.Path())
		if first, _, rotated := strings.Cut(name, ".log."); !desired[name] && !(rotated && desired[first+".log"]) {
			errs = append(errs, root.Remove(name))
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// sweepLinks removes symlinks to Pod log files that no longer exist.
func (f *Files) sweepLinks(root *os.Root) error {
	links, err := fs.ReadDir(root.FS(), containersDir)
	if err != nil {
		return nil //nolint:nilerr // the directory does not exist yet
	}
	var errs []error
	for _, l := range links {
		name := path.Join(containersDir, l.Name())
		target, err := root.Readlink(name)
		if err != nil {
			continue // not a link
		}
		rel, isPodLog := strings.CutPrefix(target, filepath.Join(f.cfg.Root, podsDir)+"/")
		if !isPodLog {
			continue
		}
		if _, err := root.Lstat(path.Join(podsDir, rel)); errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, root.Remove(name))
		}
	}
	return errors.Join(errs...)
}

// follow copies a container's output until the container exits. It retries after errors.
func (f *Files) follow(ctx context.Context, s Source) {
	for warned := false; ctx.Err() == nil; {
		err := f.copy(ctx, s)
		if err == nil || ctx.Err() != nil {
			return
		}
		if !warned {
			f.log.Warn("failed to write container log file for collectors; retrying", "container", s.ID.String(), "err", err)
			warned = true
		}
		select {
		case <-ctx.Done():
		case <-time.After(retryDelay):
		}
	}
}

func (f *Files) copy(ctx context.Context, s Source) error {
	root, err := f.open()
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // only releases a descriptor
	if err := os.WriteFile(filepath.Join(f.cfg.Records, s.podDir()), nil, 0o600); err != nil {
		return err
	}
	w, err := openFile(root, s.file())
	if err != nil {
		return err
	}
	defer w.close()
	if err := f.link(root, s); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	var flushing sync.WaitGroup
	flushing.Go(func() { w.flushLoop(ctx) })
	defer flushing.Wait()
	defer stop()
	err = f.cfg.Logs(ctx, s.ID, container.LogOptions{Since: w.last, Tail: -1, Follow: true}, w.write)
	if err != nil {
		return fmt.Errorf("read container output: %w", err)
	}
	return w.flush()
}

func (f *Files) link(root *os.Root, s Source) error {
	if err := root.MkdirAll(containersDir, 0o755); err != nil {
		return err
	}
	if err := root.Symlink(filepath.Join(f.cfg.Root, s.file()), s.link()); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}
