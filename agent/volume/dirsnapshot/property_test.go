//go:build kernel

package dirsnapshot

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// editAtRandom changes one path of a tree. The few names make edits collide. Those that are impossible do nothing.
func editAtRandom(t *rapid.T, dir string) {
	const block = 16 << 10
	paths := rapid.Map(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "a.b", "caf\xe9"}), 1, 3), func(names []string) string {
		return dir + "/" + strings.Join(names, "/")
	})
	sizes := rapid.SampledFrom([]int{0, 1, 700, block - 1, block, block + 1, 3 * block, 5*block + 9})
	path := paths.Draw(t, "path")

	var st unix.Stat_t
	exists := unix.Lstat(path, &st) == nil
	isRegular := exists && st.Mode&unix.S_IFMT == unix.S_IFREG
	replace := func() bool { return os.MkdirAll(filepath.Dir(path), 0o755) == nil && os.RemoveAll(path) == nil }

	switch rapid.SampledFrom(strings.Fields("write write write create mkdir remove rename link link symlink node truncate hole chmod chown attribute time")).Draw(t, "edit") {
	case "write":
		if isRegular || replace() {
			writeAt(t, path, int64(sizes.Draw(t, "offset")), noise(rapid.Uint64Range(0, 3).Draw(t, "seed"), sizes.Draw(t, "size")))
		}
	case "create":
		if replace() {
			write(t, path, strings.Repeat("text ", sizes.Draw(t, "size")/5))
		}
	case "mkdir":
		if replace() {
			must(t, os.Mkdir(path, 0o750))
		}
	case "remove":
		if exists {
			must(t, os.RemoveAll(path))
		}
	case "rename":
		_ = unix.Rename(path, paths.Draw(t, "to"))
	case "link":
		if to := paths.Draw(t, "to"); isRegular && to != path {
			_ = os.Remove(to)
			_ = os.Link(path, to)
		}
	case "symlink":
		if replace() {
			must(t, os.Symlink(rapid.SampledFrom([]string{"nowhere", "else/\xff"}).Draw(t, "target"), path))
		}
	case "node":
		if replace() {
			must(t, unix.Mkfifo(path, 0o640))
		}
	case "truncate":
		if isRegular {
			must(t, os.Truncate(path, int64(sizes.Draw(t, "size"))))
		}
	case "hole":
		if isRegular {
			writeAt(t, path, int64(sizes.Draw(t, "offset")), string(make([]byte, sizes.Draw(t, "size"))))
		}
	case "chmod":
		_ = unix.Chmod(path, rapid.SampledFrom([]uint32{0, 0o600, 0o4755, 0o3777}).Draw(t, "mode"))
	case "chown":
		_ = os.Lchown(path, rapid.IntRange(0, 2).Draw(t, "uid"), rapid.IntRange(0, 2).Draw(t, "gid"))
	case "attribute":
		_ = unix.Lsetxattr(path, "trusted."+rapid.SampledFrom([]string{"x", "y"}).Draw(t, "name"), []byte{rapid.Byte().Draw(t, "value")}, 0)
	case "time":
		at := unix.Timespec{Sec: rapid.Int64Range(-1e9, 4e9).Draw(t, "time"), Nsec: 7}
		_ = unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW)
	}
}

func TestEverySnapshotComesBack(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		w := newWorld(t, 256, 64)
		inode := stat(t, w.data).Ino
		want := map[string]map[string]string{} // by snapshot
		edit := func() {
			for range rapid.IntRange(0, 12).Draw(t, "edits") {
				editAtRandom(t, w.data)
			}
		}

		for round := range 6 {
			id := fmt.Sprint("s", round)
			edit()
			w.take(id)
			want[id] = describeTree(t, w.data)

			edit()
			target := rapid.SampledFrom(slices.Sorted(maps.Keys(want))).Draw(t, "target")
			req := w.request(target, fmt.Sprint("r", round))
			w.mustPrepare(req)
			if rapid.Bool().Draw(t, "the host writes after the preparation") {
				edit()
			}
			want[req.GetSetAside()] = describeTree(t, w.data)

			ctx, cancel := context.WithCancel(t.Context())
			steps := rapid.IntRange(0, 40).Draw(t, "steps until an interruption")
			w.step = func(string) {
				steps--
				if steps == 0 {
					cancel()
				}
			}
			if err := w.Revert(ctx, req); err != nil && ctx.Err() == nil {
				t.Fatalf("revert to %s: %v", target, err)
			}
			cancel()
			w.restart()
			must(t, w.Revert(t.Context(), req))
			wantEqual(t, "files after the revert to "+target, describeTree(t, w.data), want[target])
			wantEqual(t, "inode of the directory", stat(t, w.data).Ino, inode)

			if len(want) > 3 {
				deleted := rapid.SampledFrom(slices.Sorted(maps.Keys(want))).Draw(t, "deleted")
				delete(want, deleted)
				w.sync(&skeinv1.SyncDirectoriesRequest{Delete: []string{deleted}})
				w.pass(time.Minute)
			}
		}
	})
}
