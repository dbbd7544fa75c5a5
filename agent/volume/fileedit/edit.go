// Package fileedit changes the local files in a volume from one version to another, while containers
// may be using the volume.
//
// Each file is replaced atomically, so after an interruption it has one of the two versions. The same
// edit, or its reverse, can then complete without any record of the progress.
package fileedit

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/fileversions"
	"github.com/skein-dev/skein/internal/project/fileindex"
)

// An Edit is a change to the files of one claim. Edits of the same volume must not run concurrently.
type Edit struct {
	Dir       string // the volume's data
	Versions  *fileversions.Store
	Namespace string // UID
	Claim     string
	From, To  map[string]string
	Delete    bool // remove the files that are only in From
}

// A ConflictError names an affected file that has neither version, or that belongs to an open database.
type ConflictError struct{ Path string }

func (e *ConflictError) Error() string { return e.Path + " has also changed in the volume" }

func (e *Edit) tree() tree { return tree(e.Dir) }

func (e *Edit) validate() error {
	return errors.Join(fileindex.Validate(e.From), fileindex.Validate(e.To))
}

func (e *Edit) affected() []string {
	changed, deleted := fileindex.Changes(e.From, e.To)
	if e.Delete {
		return slices.Concat(changed, deleted)
	}
	return changed
}

// Check returns the files that have yet to be written or deleted, or a *ConflictError.
func (e *Edit) Check(ctx context.Context) (pending []string, _ error) {
	if err := e.validate(); err != nil {
		return nil, err
	}

	for _, name := range e.affected() {
		sum := "" // as in an index that lacks the file
		err := e.tree().read(name, func(file *os.File, _ *unix.Stat_t) (err error) {
			sum, err = fileindex.Sum(contextReader{ctx, file})
			return err
		})

		switch {
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return nil, fileError("read", name, err)
		case sum == e.To[name]:
		case sum == e.From[name] && !e.tree().splitsDatabase(name):
			pending = append(pending, name)
		default:
			return nil, &ConflictError{name}
		}
	}
	return pending, nil
}

// Save is like Check, and also stores the versions that Write will replace or delete.
func (e *Edit) Save(ctx context.Context, now time.Time) (pending []string, _ error) {
	pending, err := e.Check(ctx)
	if err != nil {
		return nil, err
	}

	for _, name := range pending {
		if e.From[name] == "" {
			continue
		}

		err := e.tree().read(name, func(file *os.File, stat *unix.Stat_t) error {
			v := fileversions.Version{ID: fileversions.ID(e.Claim, name, e.From[name]), Size: stat.Size, Stored: now}
			v.Attributes = fileversions.Attributes{Mode: stat.Mode & uint32(fs.ModePerm), UID: stat.Uid, GID: stat.Gid, HasOwner: true}
			return e.Versions.Put(e.Namespace, v, contextReader{ctx, file})
		})
		if err != nil {
			return nil, fileError("save", name, err)
		}
	}
	return pending, nil
}

// Write changes the files durably, and returns those that it has changed. It stages all of them
// before it replaces any, so a full volume or a missing version changes nothing.
func (e *Edit) Write(ctx context.Context) (written []string, _ error) {
	if err := e.validate(); err != nil {
		return nil, err
	}

	written, err := e.replaceFiles(ctx)
	e.cleanUp()
	if err != nil {
		return nil, err
	}

	// This includes the files that an interrupted call has replaced.
	if err := e.tree().syncParents(e.affected()); err != nil {
		return nil, fmt.Errorf("flush the volume: %w", err)
	}
	return written, nil
}

func (e *Edit) replaceFiles(ctx context.Context) ([]string, error) {
	pending, err := e.Check(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range pending {
		if err := e.stage(ctx, name); err != nil {
			return nil, fileError("write", name, err)
		}
	}

	// Staging takes time, in which a service may have changed a file.
	if _, err := e.Check(ctx); err != nil {
		return nil, err
	}
	for _, name := range pending {
		if err := e.commit(ctx, name); err != nil {
			return nil, fmt.Errorf("replace %s: %w", name, err)
		}
	}
	return pending, nil
}

// stage writes the new version of a file, if it has one, next to the old one.
func (e *Edit) stage(ctx context.Context, name string) error {
	if e.To[name] == "" || ctx.Err() != nil {
		return ctx.Err()
	}
	if err := e.tree().makeDirs(path.Dir(name)); err != nil {
		return err
	}
	if err := e.unstage(name); err != nil {
		return err
	}

	return e.tree().inDir(path.Dir(name), func(dir int) error {
		fd, err := unix.Openat(dir, tempName(name), unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
		if err != nil {
			return err
		}
		file := os.NewFile(uintptr(fd), tempName(name))
		defer file.Close()

		id := fileversions.ID(e.Claim, name, e.To[name])
		err = e.Versions.Read(e.Namespace, id, file, func(v fileversions.Version) error {
			return setAttributes(file, v.Attributes, dir, path.Base(name))
		})
		if err != nil {
			return err
		}
		return file.Sync()
	})
}

// setAttributes prepares a file that will replace name in dir. A version without an owner gets that
// of the old file, or else of the directory. Volumes are ID-mapped into user namespaces, so the IDs on
// disk are those that containers see.
func setAttributes(file *os.File, a fileversions.Attributes, dir int, name string) error {
	if !a.HasOwner {
		var stat unix.Stat_t
		err := unix.Fstatat(dir, name, &stat, unix.AT_SYMLINK_NOFOLLOW)
		if errors.Is(err, fs.ErrNotExist) {
			err = unix.Fstat(dir, &stat)
		}
		if err != nil {
			return err
		}
		a.UID = stat.Uid
		a.GID = stat.Gid
	}

	if err := file.Chown(int(a.UID), int(a.GID)); err != nil {
		return err
	}
	return file.Chmod(fs.FileMode(a.Mode).Perm())
}

func (e *Edit) commit(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if e.To[name] == "" {
		return e.tree().unlink(name, 0)
	}
	return e.tree().inDir(path.Dir(name), func(dir int) error {
		return unix.Renameat(dir, tempName(name), dir, path.Base(name))
	})
}

func (e *Edit) unstage(name string) error {
	return e.tree().unlink(path.Join(path.Dir(name), tempName(name)), 0)
}

// cleanUp removes the staged files of this call and of interrupted ones, and the directories that are
// no longer needed.
func (e *Edit) cleanUp() {
	for _, name := range e.affected() {
		_ = e.unstage(name) // the next edit of the file tries again
		e.tree().removeCreatedParents(name)
	}
}

// tempName depends only on the path, so that a later edit finds what an interrupted one has left.
func tempName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf(".skein-%x", sum[:8])
}

func fileError(op, name string, err error) error {
	if errors.Is(err, errWrongType) {
		return &ConflictError{name}
	}
	return fmt.Errorf("%s %s: %w", op, name, err)
}

// A contextReader stops when its context is done. A service can make a file arbitrarily large.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(b []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(b)
}
