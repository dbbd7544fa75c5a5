package clusterbackup

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"
)

// storedFilePattern also matches the temporary files of interrupted writes.
var storedFilePattern = regexp.MustCompile(`^\.?\w[\w.-]*$`)

// IsBackupEntry reports whether an entry of a destination's directory belongs to the backups. The user
// may keep other files there.
func IsBackupEntry(name string) bool {
	return name == MarkFile || name == packsDir || isFlatDir(name)
}

// isFlatDir reports whether a directory at the top of a store holds files.
func isFlatDir(name string) bool { return IsID(name) || name == stateDir }

// IsStoreName reports whether a backup can have a file with a name.
func IsStoreName(name string) bool {
	rest, inSet := strings.CutPrefix(name, packsDir+"/")
	dir, file, _ := strings.Cut(rest, "/")
	if !storedFilePattern.MatchString(file) {
		return false
	}
	if inSet {
		return setPattern.MatchString(dir)
	}
	return isFlatDir(dir)
}

// TempName returns a unique name for the data of a file that is being written. Prune deletes such files.
func TempName(name string) string {
	const unique = 10
	dir, file := path.Split(name)
	return dir + "." + file + ".new-" + rand.Text()[:unique]
}

// A DirReader returns the entries of one of a store's directories, or of its top if dir is ".". If match is
// not nil, it omits the names that do not match.
type DirReader func(ctx context.Context, dir string, match func(name string) bool) ([]fs.FileInfo, error)

// ListDirs implements Store.List for a file system.
func ListDirs(ctx context.Context, read DirReader) ([]Entry, error) {
	backups, err := listBelow(ctx, read, ".", isFlatDir)
	if err != nil {
		return nil, err
	}
	packs, err := listBelow(ctx, read, packsDir, setPattern.MatchString)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return nil, err
	}
	return append(backups, packs...), nil
}

// listBelow returns the files in the matching subdirectories of parent.
func listBelow(ctx context.Context, read DirReader, parent string, match func(string) bool) ([]Entry, error) {
	dirs, err := read(ctx, parent, match)
	if err != nil {
		return nil, err
	}

	// Each directory costs a server several round trips.
	const parallelDirs = 32
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelDirs)

	entries := make([][]Entry, len(dirs))
	for i, info := range dirs {
		group.Go(func() error {
			dir := path.Join(parent, info.Name())
			files, err := read(ctx, dir, nil)
			if errors.Is(err, fs.ErrNotExist) { // removed since
				return nil
			}
			for _, f := range files {
				entries[i] = append(entries[i], Entry{Name: dir + "/" + f.Name(), Size: f.Size(), Modified: f.ModTime()})
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return slices.Concat(entries...), nil
}

// EmptiedDirs returns the directories that the removal of a file may leave empty, starting with its own.
func EmptiedDirs(name string) []string {
	if strings.HasPrefix(name, packsDir+"/") {
		return []string{path.Dir(name), packsDir}
	}
	return []string{path.Dir(name)}
}
