// Package logfiles writes the output of containers to the files in which Kubernetes' nodes
// have it, for programs that collect logs from there:
//
//	/var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log       "TIME stdout F text" a line
//	/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log          leads to it
//
// The output itself is kept by the shim. These files are copies of it, made while somebody
// wants them.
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

// Root is where the files are, as on Kubernetes' nodes.
const Root = "/var/log"

// Records is the folder for a [Config] in an agent's data.
func Records(data string) string { return filepath.Join(data, "logfiles") }

// Remove removes the files of an agent that does not run, by its data.
func Remove(data string) error {
	f := New(Config{Root: Root, Records: Records(data), Logger: slog.New(slog.DiscardHandler)})
	return f.Set(context.Background(), nil)
}

// Folders of a [Config]'s Root.
const (
	podsDir       = "pods"
	containersDir = "containers"
)

// A Config says from where to where.
type Config struct {
	Root string
	// Records is a folder with an empty file for each folder of a Pod that is ours: others may
	// write there, too.
	Records string
	Logs    func(ctx context.Context, id container.ID, opt container.LogOptions, each func(container.LogLine) error) error
	Logger  *slog.Logger
}

// A Source is a container whose output is wanted.
type Source struct {
	ID             container.ID
	Namespace, Pod string // names
}

// folder is that of its Pod.
func (s Source) folder() string { return s.Namespace + "_" + s.Pod + "_" + s.ID.Pod }

func (s Source) file() string {
	return path.Join(podsDir, s.folder(), s.ID.Name, strconv.Itoa(s.ID.Attempt)+".log")
}

// link has an ID of 64 digits in its name, by which collectors find its parts.
func (s Source) link() string {
	sum := sha256.Sum256([]byte(s.ID.String()))
	return path.Join(containersDir, s.Pod+"_"+s.Namespace+"_"+s.ID.Name+"-"+hex.EncodeToString(sum[:])+".log")
}

// Files are those of this machine.
type Files struct {
	cfg  Config
	log  *slog.Logger
	busy sync.WaitGroup

	mu    sync.Mutex
	each  map[Source]context.CancelFunc
	clean bool // nothing of others than these is left
}

// New returns Files that write nothing yet.
func New(cfg Config) *Files {
	return &Files{cfg: cfg, log: cfg.Logger.With("component", "logfiles"), each: map[Source]context.CancelFunc{}}
}

// retry is how long a file rests that could not be written.
const retry = 10 * time.Second

// Set has the output of these containers written from now on until ctx ends, and removes the
// files of all others. An error says what could not be removed or made.
func (f *Files) Set(ctx context.Context, wanted []Source) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	want, news := map[Source]bool{}, !f.clean
	for _, s := range wanted {
		want[s] = true
		news = news || f.each[s] == nil
	}
	if !news && len(want) == len(f.each) {
		return nil
	}
	for s, stop := range f.each {
		if !want[s] {
			stop()
			delete(f.each, s)
		}
	}
	if len(wanted) == 0 {
		if left, err := os.ReadDir(f.cfg.Records); err != nil || len(left) == 0 {
			return nil // nothing was ever made
		}
	}
	root, err := f.open()
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // a descriptor
	err = f.sweep(root, wanted)
	if f.clean = err == nil; err != nil {
		return err
	}
	for s := range want {
		if f.each[s] != nil {
			continue
		}
		own, stop := context.WithCancel(ctx)
		f.each[s] = stop
		f.busy.Go(func() { f.follow(own, s) })
	}
	return nil
}

// Wait returns once nothing is written any more, after the end of the context of [Files.Set].
func (f *Files) Wait() { f.busy.Wait() }

// open opens the folder that nothing may lead out of: containers that collect logs may write there.
func (f *Files) open() (*os.Root, error) {
	for _, dir := range []string{f.cfg.Records, f.cfg.Root} {
		if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // as /var/log is
			return nil, err
		}
	}
	return os.OpenRoot(f.cfg.Root)
}

// sweep removes what is left of containers that are not wanted.
func (f *Files) sweep(root *os.Root, wanted []Source) error {
	files, folders := map[string]bool{}, map[string]bool{}
	for _, s := range wanted {
		files[s.file()], folders[s.folder()] = true, true
	}
	records, err := os.ReadDir(f.cfg.Records)
	if err != nil {
		return err
	}
	for _, r := range records {
		if folders[r.Name()] {
			err = errors.Join(err, f.sweepPod(root, path.Join(podsDir, r.Name()), files))
			continue
		}
		gone := root.RemoveAll(path.Join(podsDir, r.Name()))
		if gone == nil {
			gone = os.Remove(filepath.Join(f.cfg.Records, r.Name()))
		}
		err = errors.Join(err, gone)
	}
	return errors.Join(err, f.sweepLinks(root))
}

// sweepPod removes the files of containers that are gone from a Pod that is not.
func (f *Files) sweepPod(root *os.Root, dir string, wanted map[string]bool) error {
	var errs []error
	err := disk.Walk(filepath.Join(root.Name(), dir), func(e *disk.Entry) error {
		if e.Type() == unix.S_IFDIR {
			return nil
		}
		name := path.Join(dir, e.Path())
		if first, _, rotated := strings.Cut(name, ".log."); !wanted[name] && !(rotated && wanted[first+".log"]) {
			errs = append(errs, root.Remove(name))
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// sweepLinks removes links that lead to files of Pods which are gone.
func (f *Files) sweepLinks(root *os.Root) error {
	links, err := fs.ReadDir(root.FS(), containersDir)
	if err != nil {
		return nil //nolint:nilerr // there are none yet
	}
	var errs []error
	for _, l := range links {
		name := path.Join(containersDir, l.Name())
		to, err := root.Readlink(name)
		if err != nil {
			continue // not a link
		}
		inside, ours := strings.CutPrefix(to, filepath.Join(f.cfg.Root, podsDir)+"/")
		if !ours {
			continue
		}
		if _, err := root.Lstat(path.Join(podsDir, inside)); errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, root.Remove(name))
		}
	}
	return errors.Join(errs...)
}

// follow writes the output of one container until it has ended and all was written.
func (f *Files) follow(ctx context.Context, s Source) {
	for told := false; ctx.Err() == nil; {
		err := f.copy(ctx, s)
		if err == nil || ctx.Err() != nil {
			return
		}
		if !told {
			f.log.Warn("the log of a container is not written for collectors; trying on", "container", s.ID.String(), "err", err)
			told = true
		}
		select {
		case <-ctx.Done():
		case <-time.After(retry):
		}
	}
}

func (f *Files) copy(ctx context.Context, s Source) error {
	root, err := f.open()
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // a descriptor
	if err := os.WriteFile(filepath.Join(f.cfg.Records, s.folder()), nil, 0o600); err != nil {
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
	flushing.Go(func() { w.flushNowAndThen(ctx) })
	defer flushing.Wait()
	defer stop()
	err = f.cfg.Logs(ctx, s.ID, container.LogOptions{Since: w.last, Tail: -1, Follow: true}, w.write)
	if err != nil {
		return fmt.Errorf("read its output: %w", err)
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
