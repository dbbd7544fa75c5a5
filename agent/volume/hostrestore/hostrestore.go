// Package hostrestore replaces files and directories of a node with the contents of volume archives. It
// deletes none of the user's files.
//
// A [Session] first unpacks each archive beside its path, which changes nothing. It then holds the paths, so
// that no container can mount them, and switches all of them. A journal records the switch before its first
// rename, and the [Restorer] completes it after a power cut.
package hostrestore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/volume"
)

// retryInterval is how often an interrupted switch is tried again. Its disk may be mounted after the agent
// has started.
const retryInterval = 15 * time.Second

// A Path is a file or directory to restore.
type Path struct {
	Name string // absolute and clean; it may pass symbolic links
	File bool   // the archive has one file, under any name
	// ReadOnly means that no container writes to the path, so the symbolic links in it are trusted.
	ReadOnly bool
	// Exclude and Skipped select the files below Name that stay in place, because the archive was written
	// without them. Exclude has patterns, and Skipped has absolute paths.
	Exclude, Skipped []string
	// MountPoint is where the path's file system was mounted when the archive was written.
	MountPoint string
	// Parents describes the directories above Name, from the top. Those that are missing are created.
	Parents []Directory
	// Project is the directory of the path's project, or empty. See hostpaths.IsSystem.
	Project string
	// Inner is the path's name in its archive, if that is the archive of a directory above it. The archive
	// then determines File. The caller must not stage that directory too.
	Inner string
	// Link is set if Name is a symbolic link. Such a path has no archive.
	Link *Link
}

// A Directory has the owner and the permissions of a directory.
type Directory struct {
	UID, GID, Mode        uint32
	AccessACL, DefaultACL []byte `json:",omitempty"` // the values of the extended attributes
}

// A Config holds the dependencies of a Restorer.
type Config struct {
	Journal string // a file
	DataDir string // the agent's directory, which no restore changes
	Now     func() time.Time
	Logger  *slog.Logger
	// Switched is called when a path has its new files. isNew reports whether an absolute path is among them.
	Switched func(isNew func(name string) bool)
	// Released is called when a hold has ended.
	Released func()
}

// A Restorer restores the paths of one node. It is safe for concurrent use.
type Restorer struct {
	cfg Config

	turn    chan struct{} // has a value while a Session or the recovery uses journal
	journal *journal
	wake    chan struct{}

	mu    sync.Mutex
	holds []hold
}

// A hold keeps containers from mounting a path.
type hold struct{ path, reason string }

// Open returns a Restorer that holds the paths of an interrupted switch.
func Open(cfg Config) (*Restorer, error) {
	j, err := readJournal(cfg.Journal)
	if err != nil {
		return nil, fmt.Errorf("read the journal of restored host paths: %w", err)
	}

	r := &Restorer{cfg: cfg, journal: j, turn: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	r.holds = r.interruptedHolds()
	return r, nil
}

// Run completes interrupted switches and deletes abandoned copies, until ctx is done.
func (r *Restorer) Run(ctx context.Context) error {
	for r.acquire(ctx) == nil {
		r.recover()
		var retry <-chan time.Time
		if len(r.journal.Entries) > 0 {
			retry = time.After(retryInterval)
		}
		r.release()

		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-retry:
		}
	}
	return nil
}

func (r *Restorer) acquire(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	select {
	case r.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (r *Restorer) release() { <-r.turn }

// recover finishes the entries that no Session is working on, and updates the holds. The caller has the turn.
func (r *Restorer) recover() {
	if err := errors.Join(r.finishSwitches(r.journal.Entries), r.discardCopies()); err != nil {
		r.cfg.Logger.Warn("cannot complete the restore of a host path", "err", err)
	}
	r.setHolds(r.interruptedHolds())
}

func (r *Restorer) interruptedHolds() (holds []hold) {
	for _, e := range r.journal.Entries {
		if !e.isSwitching() {
			continue
		}

		reason := "the restore of " + e.Name + " from " + e.Source + " was interrupted"
		if e.err != nil {
			reason += ", and cannot continue: " + e.err.Error()
		}
		holds = append(holds, hold{e.Path, reason})
	}
	return holds
}

func (r *Restorer) setHolds(holds []hold) {
	r.mu.Lock()
	ended := slices.ContainsFunc(r.holds, func(old hold) bool {
		return !slices.ContainsFunc(holds, func(h hold) bool { return h.path == old.path })
	})
	r.holds = holds
	r.mu.Unlock()

	if ended {
		r.cfg.Released()
	}
}

// CheckMount returns an error if a host path shares files with one that is being switched.
func (r *Restorer) CheckMount(name string) error {
	r.mu.Lock()
	holds := r.holds
	r.mu.Unlock()
	if len(holds) == 0 {
		return nil
	}

	mounted := resolveMount(name)
	for _, h := range holds {
		if inplace.Within(name, h.path) || inplace.Within(mounted, h.path) || isAbove(mounted, h.path) {
			return errors.New(h.reason)
		}
	}
	return nil
}

// resolveMount returns the real path of a container's mount.
func resolveMount(name string) string {
	resolved, err := volume.ResolveHost(name, nil)
	if err != nil { // it cannot be mounted at present
		return name
	}
	return resolved
}

// isAbove reports whether a mount includes a path. The root directory does not count, because only
// monitoring agents mount it.
func isAbove(mounted, path string) bool { return mounted != "/" && inplace.Within(path, mounted) }
