package dockervolume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A directory is the data of one volume, which is either in skein or in Docker.
//
// Only the agent writes to skein's side, so that side holds the state: skein has the data exactly if own
// exists. One rename changes that, and every method can be repeated after a power cut.
type directory struct {
	own    string // the parent belongs to the volume
	docker string
	// copier is nil if the directories are on one file system.
	copier copier
	// aside is the name for other data that is at docker when skein's arrives.
	aside string

	// incoming is the work directory of a copy to own.
	incoming string
	renamed  func() // called after each rename; tests simulate a power cut here
}

// A copier brings a directory up to date with one that no longer changes.
type copier func(ctx context.Context, from, to string) error

// outgoing is the work directory of a copy to Docker. The copy is complete if own is missing.
func (d *directory) outgoing() string { return d.beside("copy") }

// receipt exists for as long as the data that give has delivered. Docker deletes it with the volume.
func (d *directory) receipt() string { return d.beside("given") }

func (d *directory) beside(purpose string) string {
	return filepath.Join(filepath.Dir(d.docker), "."+filepath.Base(d.docker)+".skein-"+purpose)
}

// given exists if the data has left through give, as opposed to never having arrived.
func (d *directory) given() string { return filepath.Join(filepath.Dir(d.own), "given") }

// original is the outdated source of a copy to Docker.
func (d *directory) original() string { return filepath.Join(filepath.Dir(d.own), "original") }

// errDeleted means that neither side has the data.
var errDeleted = errors.New("its data was deleted in Docker")

// place returns the directory that has the data, or "".
func (d *directory) place() string {
	switch {
	case exists(d.own):
		return d.own
	case d.wasDeleted():
		return ""
	case d.isUndelivered():
		return d.outgoing()
	}
	return d.docker
}

// wasDeleted reports whether Docker has lost data that skein does not have.
func (d *directory) wasDeleted() bool {
	if !exists(d.given()) {
		return !exists(d.docker)
	}
	hasData := exists(d.docker) || exists(d.outgoing())
	return !hasData || !exists(d.receipt())
}

// take moves the data to skein. The parent of own must exist.
func (d *directory) take(ctx context.Context) error {
	if !exists(d.own) {
		if err := d.fetch(ctx); err != nil {
			return err
		}
	}

	if err := d.restoreDocker(); err != nil {
		return err
	}

	// Without outgoing, given would mark Docker's own data as a copy of skein's.
	return removeAll(d.given(), d.outgoing(), d.original(), d.receipt())
}

func (d *directory) fetch(ctx context.Context) error {
	dockerHasData := !d.wasDeleted() && !d.isUndelivered()
	switch {
	case !dockerHasData && exists(d.original()):
		return d.rename(d.original(), d.own)
	case !dockerHasData:
		return errDeleted
	case d.copier == nil:
		return d.rename(d.docker, d.own)
	}

	// The original differs little from Docker's data, and the disk may lack room for another copy.
	if exists(d.original()) && !exists(d.incoming) {
		if err := d.rename(d.original(), d.incoming); err != nil {
			return err
		}
	}
	if err := d.copier(ctx, d.docker, d.incoming); err != nil {
		return err
	}
	return d.rename(d.incoming, d.own)
}

// restoreDocker gives Docker's path the contents that it had before give.
func (d *directory) restoreDocker() error {
	if !exists(filepath.Dir(d.docker)) {
		return nil
	}

	hasDeliveredCopy := d.copier != nil && exists(d.given()) && !d.wasDeleted() && !d.isUndelivered()
	if hasDeliveredCopy {
		if err := d.rename(d.docker, d.outgoing()); err != nil {
			return err
		}
	}

	switch {
	case exists(d.docker):
		return nil
	case exists(d.aside):
		return d.rename(d.aside, d.docker)
	}
	return os.Mkdir(d.docker, 0o755)
}

// isUndelivered reports whether a complete copy has yet to take the place of Docker's directory.
func (d *directory) isUndelivered() bool { return exists(d.given()) && exists(d.outgoing()) }

// give moves the data to Docker.
func (d *directory) give(ctx context.Context) error {
	if exists(d.own) {
		if err := d.send(ctx); err != nil {
			return err
		}
	}
	if exists(d.given()) && d.wasDeleted() {
		return errDeleted
	}
	return d.publish()
}

func (d *directory) send(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(d.docker), 0o755); err != nil {
		return err
	}
	if d.copier != nil {
		return d.sendCopy(ctx)
	}

	if err := removeAll(d.outgoing()); err != nil { // of an earlier move
		return err
	}
	if err := d.markGiven(); err != nil {
		return err
	}
	if err := d.displace(); err != nil {
		return err
	}
	return d.rename(d.own, d.docker)
}

func (d *directory) sendCopy(ctx context.Context) error {
	if err := d.copier(ctx, d.own, d.outgoing()); err != nil {
		return err
	}
	if err := d.markGiven(); err != nil {
		return err
	}
	return d.rename(d.own, d.original())
}

func (d *directory) markGiven() error {
	if err := mark(d.receipt()); err != nil {
		return err
	}
	return mark(d.given())
}

// publish completes a copy to Docker. own must be missing.
func (d *directory) publish() error {
	if !d.isUndelivered() {
		return nil
	}
	if err := d.displace(); err != nil {
		return err
	}
	return d.rename(d.outgoing(), d.docker)
}

// displace frees Docker's path, and keeps any data that it has.
func (d *directory) displace() error {
	if !exists(d.docker) {
		return nil
	}
	if isEmpty(d.docker) {
		return os.Remove(d.docker)
	}
	return d.rename(d.docker, d.aside)
}

// clean deletes the work directories and the receipt. Docker must have the data.
func (d *directory) clean() error { return removeAll(d.given(), d.incoming, d.outgoing(), d.receipt()) }

// rename renames durably, and replaces nothing. Not every file system supports RENAME_NOREPLACE.
func (d *directory) rename(from, to string) error {
	if exists(to) {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: fs.ErrExist}
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from))); err != nil {
		return err
	}

	if d.renamed != nil {
		d.renamed()
	}
	return nil
}

// mark creates an empty file durably.
func mark(path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}

// removeAll removes the paths durably, one after the other.
func removeAll(paths ...string) error {
	for _, path := range paths {
		if !exists(path) {
			continue
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		if err := atomicfile.SyncDir(filepath.Dir(path)); err != nil {
			return fmt.Errorf("remove %s: %w", path, err)
		}
	}
	return nil
}

// exists reports false only if the path is certainly missing.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// isEmpty reports true only if the path is certainly a directory without entries.
func isEmpty(path string) bool {
	dir, err := os.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close()

	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
