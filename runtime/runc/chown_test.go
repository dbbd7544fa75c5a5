//go:build kernel

package runc

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skein-dev/skein/runtime/container"
)

func TestChownMounts(t *testing.T) {
	t.Parallel()
	for user, want := range map[uint32][]string{
		0:    {"key 999:998", "open 0:0", "taken 7:7", "grouped 5:6"}, // root may drop privileges, so Owner applies
		4000: {"key 4000:4001", "open 0:0", "taken 7:7", "grouped 4000:6"},
	} {
		dir := t.TempDir()
		var got []string
		for name, mode := range map[string]os.FileMode{"key": 0o600, "open": 0o644, "taken": 0o400, "grouped": 0o440} {
			file := filepath.Join(dir, name)
			if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chmod(file, mode)); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(os.Chown(filepath.Join(dir, "taken"), 7, 7), os.Chown(filepath.Join(dir, "grouped"), 0, 6), os.Symlink("open", filepath.Join(dir, "link"))); err != nil {
			t.Fatal(err)
		}
		mounts := []container.Mount{
			{Source: filepath.Join(dir, "key"), Owner: &container.Owner{UID: 999, GID: 998}},
			{Source: dir, Owner: &container.Owner{UID: 5, GID: 5}}, // key was already assigned by the previous mount
			{Source: filepath.Join(dir, "gone")},
		}
		if err := chownMounts(mounts, specs.User{UID: user, GID: user + 1}); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"key", "open", "taken", "grouped"} {
			info, err := os.Stat(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			st := info.Sys().(*syscall.Stat_t)
			got = append(got, fmt.Sprintf("%s %d:%d", name, st.Uid, st.Gid))
		}
		if !slices.Equal(got, want) {
			t.Errorf("user %d: got %v, want %v", user, got, want)
		}
	}
}
