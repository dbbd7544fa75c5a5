//go:build kernel

package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

// mountedAt is a Backend whose only volume, v1, is in a directory.
type mountedAt string

func (m mountedAt) Create(_ context.Context, _ Persistent, fill func(string) error) error {
	return fill(string(m))
}

func (m mountedAt) Attach(context.Context, Persistent) (string, error) { return string(m), nil }
func (m mountedAt) List() (map[string]bool, error)                     { return map[string]bool{"v1": false}, nil }
func (m mountedAt) Usage(string, bool) (Usage, error)                  { return Usage{}, nil }

func shell(t *testing.T, dir, script string, args ...string) {
	t.Helper()
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// describeTree returns the metadata and content of all files below root.
func describeTree(t *testing.T, root string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		text := fmt.Sprint(info.Mode(), st.Uid, st.Gid)
		if info.Mode().IsRegular() {
			text += fmt.Sprint(" ", st.Nlink, " ", st.Mtim, " ", string(must(os.ReadFile(path))(t)))
		} else if target, err := os.Readlink(path); err == nil {
			text += " " + target
		}
		out[path[len(root):]] = text
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func wantTree(t *testing.T, what, root string, want map[string]string) {
	t.Helper()
	if diff := cmp.Diff(want, describeTree(t, root)); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// A conversionTest has the volume v1 at generation 1, either as a directory or in a mount.
type conversionTest struct {
	*testNode
	toMirrored            bool
	mount, source, target string
}

func newConversionTest(t *testing.T, toMirrored bool) *conversionTest {
	c := &conversionTest{testNode: newTestNode(t), toMirrored: toMirrored, mount: t.TempDir()}
	c.source = c.mount
	c.target = c.persistent("v1")
	if toMirrored {
		c.source, c.target = c.target, c.source
	}
	if err := c.initialize(t.Context(), Persistent{ID: "v1"}, c.source); err != nil {
		t.Fatal(err)
	}
	shell(t, c.source, `cd data; mkdir sub; echo 1 >sub/rows; echo 2 >gone; ln sub/rows hard; ln -s sub/rows soft
		chown 7:8 . sub sub/rows; chmod 2750 . sub; chmod 4640 sub/rows`)
	return c
}

func (c *conversionTest) convert(await func() error, step func(string)) error {
	job := Conversion{ID: "v1", Mount: c.mount, Progress: func(int32) {}, step: step, Await: func(context.Context) (int64, error) { return 2, await() }}
	if c.toMirrored {
		return c.ToMirrored(c.t.Context(), job, Persistent{ID: "v1", Generation: 1}, KeepOld)
	}
	return c.ToDirectory(c.t.Context(), job)
}

func stopped() error { return nil }

// A crash is the state of the disk at one step of a conversion.
type crash struct {
	step, saved string
	source      map[string]string
}

// crashes converts the volume, whose Pod writes until it is stopped, and saves the disk at each step.
func (c *conversionTest) crashes() (all []crash) {
	save := func(step string) {
		saved := c.t.TempDir()
		shell(c.t, saved, `cp -a "$1" keep; cp -a "$2" mount`, c.cfg.KeepDir, c.mount)
		all = append(all, crash{step, saved, describeTree(c.t, filepath.Join(c.source, dataDir))})
	}
	err := c.convert(func() error {
		shell(c.t, c.source, `cd data; if [ -e gone ]; then echo 3 >sub/rows; mv gone last; fi`)
		return nil
	}, save)
	if err != nil {
		c.t.Fatal(err)
	}

	save("done")
	if len(all) < 5 {
		c.t.Fatalf("the conversion has only %d steps", len(all))
	}
	wantTree(c.t, "the converted volume", filepath.Join(c.target, dataDir), all[len(all)-1].source)
	return all
}

// reboot restores the disk, and checks that the target is either complete or no volume.
func (c *conversionTest) reboot(at crash) {
	shell(c.t, at.saved, `rm -rf "$1" "$2"; cp -a keep "$1"; cp -a mount "$2"`, c.cfg.KeepDir, c.mount)
	if err := c.DropUnfilled(); err != nil {
		c.t.Fatal(err)
	}
	if _, err := readIdentity(c.target, "v1"); err == nil {
		wantTree(c.t, at.step+": the target", filepath.Join(c.target, dataDir), at.source)
	}
}

func (c *conversionTest) wantQuarantined(step, name string, want map[string]string) {
	c.t.Helper()
	if err := c.Yield(c.t.Context(), "v1", 9); err != nil {
		c.t.Fatal(err)
	}
	kept, err := c.ReplicaStore.ListQuarantined()
	if err != nil || len(kept) != 1 || kept[0].Name != name {
		c.t.Fatalf("%s: quarantined = %v, %v; want %s", step, kept, err, name)
	}
	wantTree(c.t, step+": the quarantined data", kept[0].Dir, want)
}

func TestConversionResumesAfterCrashAtEachStep(t *testing.T) {
	for _, toMirrored := range []bool{true, false} {
		c := newConversionTest(t, toMirrored)
		for _, at := range c.crashes() {
			c.reboot(at)
			if err := c.convert(stopped, nil); err != nil {
				t.Fatalf("%s: %v", at.step, err)
			}
			wantTree(t, at.step+": the source", filepath.Join(c.source, dataDir), at.source)
			wantTree(t, at.step+": the target", filepath.Join(c.target, dataDir), at.source)
			if toMirrored {
				if got, want := fileNames(t, c.mount), "data volume.json "; got != want {
					t.Errorf("%s: the mount contains %q, want %q", at.step, got, want)
				}
				c.wantQuarantined(at.step, "converted-1", at.source)
			}
		}
	}
}

// The leader cancels the conversion, and a Pod uses the old volume again.
func TestWritesAfterInterruptedConversionAreKept(t *testing.T) {
	c := newConversionTest(t, true)
	for _, at := range c.crashes() {
		c.reboot(at)
		if err := c.write(1, "later"); err != nil {
			t.Fatal(err)
		}
		c.wantQuarantined(at.step, "owner-1", describeTree(t, filepath.Join(c.source, dataDir)))
	}

	c = newConversionTest(t, false)
	for _, at := range c.crashes() {
		c.reboot(at)
		shell(t, c.source, "echo 4 >data/later; rm data/soft")
		next := Conversion{ID: "v1", Mount: c.mount, Progress: func(int32) {}, Await: func(context.Context) (int64, error) { return 4, nil }}
		if err := c.ToDirectory(t.Context(), next); err != nil {
			t.Fatalf("%s: %v", at.step, err)
		}
		wantTree(t, at.step+": the second attempt", filepath.Join(c.target, dataDir), describeTree(t, filepath.Join(c.source, dataDir)))
	}
}

func TestCanceledConversionDoesNotMarkDirectoryAsCopied(t *testing.T) {
	c := newConversionTest(t, true)
	var canceled error
	err := c.convert(func() error { return canceled }, func(step string) {
		if step == "copied" {
			canceled = errors.Join(context.Canceled, c.write(1, "later"))
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("ToMirrored = %v, want it canceled", err)
	}
	c.wantQuarantined("canceled", "owner-1", describeTree(t, filepath.Join(c.source, dataDir)))
}

func TestConversionReportsLackOfSpace(t *testing.T) {
	c := newConversionTest(t, true)
	if err := unix.Mount("tmpfs", c.mount, "tmpfs", 0, "size=1m"); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Unmount(c.mount, unix.MNT_DETACH) }()
	shell(t, c.source, "head -c 2000000 /dev/urandom >data/large")
	err := c.convert(func() error { return errors.New("the Pods were stopped") }, nil)
	if !errors.Is(err, ErrNoSpace) {
		t.Errorf("ToMirrored = %v, want ErrNoSpace", err)
	}
}

// The directory from before the conversion may still exist.
func TestBackupReadsMirroredVolume(t *testing.T) {
	c := newConversionTest(t, true)
	if err := c.convert(stopped, nil); err != nil {
		t.Fatal(err)
	}
	c.Mirrored = mountedAt(c.mount)
	shell(t, c.mount, "echo 4 >data/later")
	local := c.ReplicaStore.Local()
	if _, err := local.ReplicateFrom(t.Context(), c.ReplicaStore, replication.Group{Members: []replication.Member{{ID: "v1", Generation: 5}}}); err != nil {
		t.Fatal(err)
	}
	err := local.Read(t.Context(), "v1", func(_ context.Context, dir string, _ replication.Replica) error {
		wantTree(t, "the snapshot", dir, describeTree(t, filepath.Join(c.mount, dataDir)))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestConversionChecksRoomBeforeItCopies(t *testing.T) {
	c := newConversionTest(t, true)
	shell(t, c.source, `head -c 1048576 /dev/urandom >data/large`)

	var requested int64
	job := Conversion{ID: "v1", Mount: c.mount, CheckRoom: func(data int64) error {
		requested = data
		return ErrNoSpace
	}}
	err := c.ToMirrored(t.Context(), job, Persistent{ID: "v1", Generation: 1}, KeepOld)
	if !errors.Is(err, ErrNoSpace) || requested < 1<<20 || requested > 2<<20 {
		t.Errorf("got %v after a check for %d bytes, want ErrNoSpace and about a MiB", err, requested)
	}
	if _, err := os.Stat(filepath.Join(c.mount, dataDir)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the target has data: %v", err)
	}
}
