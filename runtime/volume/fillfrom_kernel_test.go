//go:build kernel

package volume

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// shellSource returns a Source on which each script runs after a call to catchUp.
func shellSource(t *testing.T, first string, later ...string) Source {
	t.Helper()
	dir, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })

	run := func(script string) {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", `new() { head -c $2 /dev/urandom >$1; }
			edit() { head -c 4096 /dev/urandom | dd of=$1 bs=4096 seek=$2 conv=notrunc status=none; }
			`+script)
		cmd.Dir = dir.Name()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	run(first)

	return Source{Dir: dir, Progress: func(int64) {}, Await: func(catchUp func() error) error {
		for _, script := range later {
			if err := catchUp(); err != nil {
				return err
			}
			run(script)
		}
		return nil
	}}
}

func TestFillFromStoresTheSumsOfTheFinalImage(t *testing.T) {
	s := storeOnSmallDisk(t)
	source := shellSource(t,
		"mkdir dir; for f in same edited shrunk grown deleted replaced linked zeroed dir/file; do new $f 1000000; done; ln linked other",
		"edit edited 7; truncate -s 5000 shrunk; echo more >>grown; rm deleted; new added 2000000",
		`edit edited 100; edit added 3; edit shrunk 9; echo more >>grown; rm -r dir replaced linked; ln -s same replaced
		new dir 3000000; edit other 1; dd if=/dev/zero of=zeroed bs=64k count=4 conv=notrunc status=none`)

	filled, err := s.FillFrom(t.Context(), "pvc-1", 256<<20, source)
	if err != nil || filled.ImageBytes == 0 {
		t.Fatalf("got %+v, %v; want an image", filled, err)
	}

	staged := StagedDir(s.cfg.KeepDir, "pvc-1")
	image := filepath.Join(staged, stagedImage)
	copied := t.TempDir()
	fresh := t.TempDir()
	script := `e2fsck -fn $0 && debugfs -R "rdump data $1" $0 && diff -r $1/data $2 && cp --sparse=auto $0 $3`
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", script, image, copied, source.Dir.Name(), fresh).CombinedOutput(); err != nil {
		t.Fatalf("the image differs from the source: %v\n%s", err, out)
	}

	all := mirror.StagedSums{Disk: mirror.Dir(fresh)}
	storeErr := all.Store(t.Context(), func(int64) bool { return false })
	want, wantErr := os.ReadFile(filepath.Join(fresh, mirror.SumsFile))
	got, gotErr := os.ReadFile(filepath.Join(staged, mirror.SumsFile))
	if err := errors.Join(storeErr, wantErr, gotErr); err != nil {
		t.Fatal(err)
	}

	const pageSize = 4096 // the sums of one region; cp may have left out a region of zeros
	for off := 0; off < len(want); off += pageSize {
		page := want[off:][:pageSize]
		if !bytes.Equal(page, make([]byte, pageSize)) && !bytes.Equal(page, got[off:][:pageSize]) {
			t.Errorf("region %d has outdated sums", off/pageSize)
		}
	}
}

func TestFillFromLeavesNothingOnAFullDisk(t *testing.T) {
	for name, size := range map[string]int64{"image": 256 << 20, "directory": 0} {
		t.Run(name, func(t *testing.T) {
			s := storeOnSmallDisk(t)
			source := shellSource(t, "", "")
			content := make([]byte, 80<<20)
			rand.Read(content)
			if err := os.WriteFile(filepath.Join(source.Dir.Name(), "large"), content, 0o600); err != nil {
				t.Fatal(err)
			}

			if _, err := s.FillFrom(t.Context(), "pvc-1", size, source); !errors.Is(err, ErrNoSpace) {
				t.Errorf("got %v, want ErrNoSpace", err)
			}
			if left, _ := filepath.Glob(filepath.Join(s.cfg.KeepDir, "*pvc-1")); len(left) > 0 {
				t.Errorf("left behind: %v", left)
			}
		})
	}
}
