package lab

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

// A lab's files are stored on a disk and mounted at the lab's directory in /run, which is usually a
// small tmpfs. Labs that release 0.5.0 or earlier created have no such mount.
const (
	storageVar        = "SKEIN_LAB_DIR"
	defaultStorageDir = "/var/lib/skein-lab"
	storageFile       = "storage.json"
	storageImage      = "lab.img"
)

// storageRecord is the content of storageFile. The file marks a directory as one that the lab may
// delete, and leads from the mount to its source.
type storageRecord struct {
	Path   string `json:"path"`
	BootID string `json:"bootID"`
}

func readStorageRecord(dir string) (record storageRecord, found bool) {
	text, err := os.ReadFile(filepath.Join(dir, storageFile))
	if err != nil {
		return record, false
	}
	err = json.Unmarshal(text, &record)
	return record, err == nil && filepath.IsAbs(record.Path) && record.BootID != ""
}

func (r storageRecord) write(dir string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, storageFile), text)
}

// storagePath returns the directory that stores the lab's files, or that would store a new lab's.
func (l *Lab) storagePath() string {
	if record, found := readStorageRecord(l.dir); found {
		return record.Path
	}
	return filepath.Join(cmp.Or(os.Getenv(storageVar), defaultStorageDir), l.Name)
}

func (l *Lab) hasStorage() bool {
	_, found := readStorageRecord(l.storagePath())
	return found
}

// mountStorage checks the host, creates a new lab's storage, and mounts it at the lab's directory.
func (l *Lab) mountStorage(virtualDisks bool) error {
	path := l.storagePath()
	if !filepath.IsAbs(path) {
		return usageError("", "invalid %s %q: must be an absolute path", storageVar, os.Getenv(storageVar))
	}
	if err := l.createStorageDir(path); err != nil {
		return err
	}

	record := storageRecord{Path: path, BootID: shim.BootID()}
	err := l.populateStorage(record, virtualDisks)
	if err != nil {
		return errors.Join(err, unmountBelow(l.dir), removeStorageDir(path))
	}
	return nil
}

// createStorageDir creates an empty directory at path. It replaces only the files of a lab that
// ended with a reboot.
func (l *Lab) createStorageDir(path string) error {
	if record, found := readStorageRecord(path); found {
		if record.BootID == shim.BootID() {
			return hintError(`delete them with "skeind lab down`+l.nameFlag()+`", or choose another --name`,
				"%s has the files of a lab that is not mounted at %s", path, l.dir)
		}

		l.printf("deleting the files that lab %q had before the last reboot", l.Name)
		if err := removeStorageDir(path); err != nil {
			return err
		}
	}

	if entries, _ := os.ReadDir(path); len(entries) > 0 {
		return hintError("choose another --name, or another directory with "+storageVar,
			"%s is not empty and does not belong to a lab", path)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return hintError(storageHint, "cannot create the lab's directory: %v", err)
	}
	return os.Chmod(path, 0o700)
}

func (l *Lab) populateStorage(record storageRecord, virtualDisks bool) error {
	if err := record.write(record.Path); err != nil {
		return hintError(storageHint, "cannot write to the lab's directory: %v", err)
	}
	space, err := checkHost(record.Path)
	if err != nil {
		return err
	}
	if virtualDisks {
		if err := checkDiskDevices(); err != nil {
			return err
		}
	}
	if err := vacateCgroup(cgroupMount); err != nil {
		return err
	}

	// Nodes with virtual disks have their own file systems already.
	if space.unsuitable == "" || virtualDisks {
		return l.bindStorage(record.Path)
	}

	if err := l.mountImage(filepath.Join(record.Path, storageImage), space.imageSize()); err != nil {
		return hintError(storageHint+`, or install e2fsprogs and run "modprobe loop"`,
			"%s, and the lab cannot create its own file system there: %v", space.unsuitable, err)
	}
	l.printf("%s; the lab uses its own file system in a file there", space.unsuitable)
	return record.write(l.dir)
}

// bindStorage mounts a directory at the lab's directory. The mount gets its own peer group, or the
// nodes' mounts would also appear below the source.
func (l *Lab) bindStorage(path string) error {
	for _, flags := range []uintptr{unix.MS_BIND, unix.MS_PRIVATE, unix.MS_SHARED} {
		if err := unix.Mount(path, l.dir, "", flags, ""); err != nil {
			return fmt.Errorf("mount %s at %s: %w", path, l.dir, err)
		}
	}
	return nil
}

// mountImage creates a file system in a sparse file, and mounts it at the lab's directory.
func (l *Lab) mountImage(image string, size int64) error {
	format, err := createImage(image, "ext4", size)
	if err != nil {
		return err
	}
	loop, err := attachLoop(image)
	if err != nil {
		return err
	}
	defer loop.Close() // the device detaches itself when it is unmounted

	if err := unix.Mount(loop.Name(), l.dir, format.name, unix.MS_NOATIME, format.mountOptions+",discard"); err != nil {
		return fmt.Errorf("mount %s: %w", image, err)
	}
	return os.Chmod(l.dir, 0o700)
}

// removeStorage deletes and unmounts the lab's storage, if it has any. The mount goes last, because
// it holds the lab's lock.
func (l *Lab) removeStorage() error {
	// Agents record each mount above their data directory, and later agents would wait for it.
	// Those of release 0.6.0 and earlier also record /run.
	for dir := filepath.Join(rootDir, l.Name); dir != "/"; dir = filepath.Dir(dir) {
		if err := bootstrap.ForgetMount(dir); err != nil {
			return err
		}
	}

	if l.hasStorage() {
		if err := removeStorageDir(l.storagePath()); err != nil {
			return err
		}
	}
	return unmountBelow(l.dir)
}

// removeStorageDir deletes the record last, so that an interrupted call can be repeated.
func removeStorageDir(path string) error {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if entry.Name() == storageFile {
			continue
		}
		if err := removeTree(filepath.Join(path, entry.Name())); err != nil {
			return err
		}
	}
	return os.RemoveAll(path)
}
