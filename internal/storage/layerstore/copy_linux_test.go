package layerstore

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func shell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// describe returns all that a container can see of each file.
func describe(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	check(t, filepath.Walk(dir, func(file string, info fs.FileInfo, err error) error {
		check(t, err)
		stat := info.Sys().(*syscall.Stat_t)
		text := fmt.Sprintf("%v %d:%d links=%d device=%d %v", info.Mode(), stat.Uid, stat.Gid, stat.Nlink, stat.Rdev, info.ModTime())
		if target, err := os.Readlink(file); err == nil {
			text += " -> " + target
		}
		if info.Mode().IsRegular() {
			content, err := os.ReadFile(file)
			check(t, err)
			text += fmt.Sprintf(" %d %q", len(content), strings.Trim(string(content), "\x00"))
		}
		for _, name := range []string{"user.note", "trusted.overlay.opaque"} {
			value := make([]byte, 16)
			if n, err := unix.Lgetxattr(file, name, value); err == nil {
				text += " " + name + "=" + string(value[:n])
			}
		}
		files[strings.TrimPrefix(file, dir)] = text
		return nil
	}))
	return files
}

func expectEqual(t *testing.T, from, to string) {
	t.Helper()
	if diff := cmp.Diff(describe(t, from), describe(t, to)); diff != "" {
		t.Errorf("the copy differs (-source +copy):\n%s", diff)
	}
}

func statOf(t *testing.T, file string) (stat unix.Stat_t) {
	t.Helper()
	check(t, unix.Lstat(file, &stat))
	return stat
}

func TestCopyInTwoPasses(t *testing.T) {
	t.Parallel()
	from, to := t.TempDir(), t.TempDir()
	shell(t, from, `mkdir -p a b gone/deep becomes-file; echo 1 >a/f; echo 2 >b/f; touch -r a/f b/f
		echo same >same; echo old >edited; echo x >linked; ln linked linked2; ln -s same link; mkfifo pipe
		truncate -s 8M sparse; echo end >>sparse; truncate -s 16M sparse; chmod 4750 same; chmod 1777 a`)
	time.Sleep(timeResolution + 100*time.Millisecond) // the kernel's clock sets the times

	c := NewCopy(from, to)
	check(t, c.Ahead(t.Context()))
	expectEqual(t, from, to)
	before := statOf(t, filepath.Join(to, "same"))

	// Neither the size nor the modification time shows the edit or the swap.
	shell(t, from, `touch -r edited stamp; echo new >edited; touch -r stamp edited; mv a c; mv b a; mv c b
		rm -r gone becomes-file link; echo >becomes-file; mkdir link; echo y >linked; ln linked linked3`)
	check(t, c.Finish(t.Context()))

	expectEqual(t, from, to)
	if after := statOf(t, filepath.Join(to, "same")); after.Ctim != before.Ctim {
		t.Error("an unchanged file was copied again")
	}
	if blocks := statOf(t, filepath.Join(to, "sparse")).Blocks; blocks > 1024 {
		t.Errorf("the sparse file has %d blocks", blocks)
	}
}

func TestCopyFollowsNoLink(t *testing.T) {
	t.Parallel()
	from, to, host := t.TempDir(), t.TempDir(), t.TempDir()
	shell(t, host, `echo secret >file`)
	shell(t, from, `mkdir dir; echo new >dir/file; echo new >file; ln -s `+host+` outside`)
	shell(t, to, `ln -s `+host+` dir; ln -s `+host+`/file file; ln -s `+host+` stale`)
	before := describe(t, host)

	check(t, NewCopy(from, to).Finish(t.Context()))

	expectEqual(t, from, to)
	if diff := cmp.Diff(before, describe(t, host)); diff != "" {
		t.Errorf("the host's files have changed:\n%s", diff)
	}
}

func TestCopyKeepsWhiteoutsAndOwners(t *testing.T) {
	t.Parallel()
	from, to := t.TempDir(), t.TempDir()
	shell(t, from, `mkdir opaque; touch file`)
	if err := unix.Setxattr(filepath.Join(from, "opaque"), "trusted.overlay.opaque", []byte("y"), 0); err != nil {
		if os.Geteuid() == 0 {
			t.Fatal(err)
		}
		t.Skip("the attributes of an overlay need root")
	}
	shell(t, from, `mknod deleted c 0 0; chown 999:998 file opaque; chmod 6755 file`)
	check(t, unix.Setxattr(filepath.Join(from, "file"), "user.note", []byte("kept"), 0))
	check(t, unix.Setxattr(filepath.Join(from, "file"), "trusted.overlay.origin", []byte("handle"), 0))

	check(t, NewCopy(from, to).Finish(t.Context()))

	expectEqual(t, from, to)
	if _, err := unix.Getxattr(filepath.Join(to, "file"), "trusted.overlay.origin", nil); err == nil {
		t.Error("the copy refers to an inode of the other image store")
	}
}

func TestMeasureNamesTheLargestDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	shell(t, dir, `mkdir -p home/app/a home/app/b tmp; for d in home/app/a home/app/b tmp; do yes | head -c 1000000 >$d/f; done`)

	usage, err := Measure(t.Context(), dir)
	if err != nil || usage.Where != "/home/app" || usage.Bytes < 3e6 {
		t.Errorf("Measure = %+v, %v", usage, err)
	}
}
