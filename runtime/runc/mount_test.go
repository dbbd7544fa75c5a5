//go:build kernel

package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

func TestRootWithManyLayers(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	var layers []string
	for i := range 100 {
		dir := filepath.Join(s.dir, fmt.Sprintf("layer-with-a-long-name-as-stores-have-them-%d", i))
		s.must(os.Mkdir(dir, 0o755))
		s.must(os.WriteFile(filepath.Join(dir, fmt.Sprintf("f%d", i)), []byte(fmt.Sprint(i)), 0o644))
		layers = append(layers, dir)
	}
	spec := s.newSpec("read", "/f0", ";", "read", "/f99", ";", "write", "/x")
	spec.RootFS[0].Options[0] = "lowerdir=" + strings.Join(layers, ":") + ":" + filepath.Join(testRoot, "image")
	if got := s.runOutput(spec); got != "0\n99\nwrote /x" {
		t.Errorf("got output %q, want the files of the first and last layer and a successful write", got)
	}
}

// The fallback for kernels before 6.8 is tested on all kernels.
func TestManyLayersByDescriptor(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	dir := filepath.Join(testRoot, t.Name())
	target := filepath.Join(dir, "root")
	var layers []string
	for i := range 127 { // the maximum for an image
		layer := filepath.Join(dir, fmt.Sprintf("layer-with-a-long-name-as-stores-have-them-%d", i))
		if err := errors.Join(os.MkdirAll(layer, 0o755), os.WriteFile(filepath.Join(layer, fmt.Sprintf("f%d", i)), nil, 0o644), os.WriteFile(filepath.Join(layer, "top"), []byte(fmt.Sprint(i)), 0o644)); err != nil {
			t.Fatal(err)
		}
		layers = append(layers, layer)
	}
	if err := os.Mkdir(target, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := mountByDescriptor("overlay", []string{"lowerdir=" + strings.Join(layers, ":")}, 0, target); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(unmountAll(target), os.RemoveAll(dir)); err != nil {
			t.Error(err)
		}
	})
	for i := range layers {
		if _, err := os.Stat(filepath.Join(target, fmt.Sprintf("f%d", i))); err != nil {
			t.Error(err)
		}
	}
	if text, err := os.ReadFile(filepath.Join(target, "top")); err != nil || string(text) != "0" {
		t.Errorf("the first layer is not on top: %q, %v", text, err)
	}
	missing := []string{"lowerdir=" + layers[0] + ":/nonexistent"}
	if err := mountByDescriptor("overlay", missing, 0, target); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing layer: got %v, want ErrNotExist", err)
	}
}

// Symlinks in an image cannot redirect a mount outside the root, with either runc or the resident
// process.
func TestMountTargetsStayInRoot(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	outside, source := filepath.Join(s.dir, "outside"), filepath.Join(s.dir, "source")
	s.must(os.Mkdir(outside, 0o755))
	s.must(os.Mkdir(source, 0o755))
	tests := map[string]struct{ link, to, target, want string }{
		"no link":             {"other", "/", "/a/b/c", " /a/b/c "},
		"to a directory":      {"data", "etc", "/data/new", " /etc/new "},
		"to a host directory": {"data", outside, "/data/new", " " + outside + "/new "},
		"upwards":             {"data", strings.Repeat("../", 12) + outside, "/data", " " + outside + " "},
		"dangling link":       {"data", "/not/there", "/data", " /not/there "},
		"to a file":           {"data", "/prog", "/data/new", "failed: "},
		"into /proc":          {"data", "/proc/sys", "/data", "failed: "},
		"replacing /dev":      {"dev", outside, "/data", " " + outside + "/pts "},
		"replacing /sys":      {"sys", outside, "/data", "failed: "},
		"to the root":         {"data", "/", "/data", "failed: "},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			layer, err := os.MkdirTemp(s.dir, "layer")
			s.must(err)
			s.must(os.Symlink(tt.to, filepath.Join(layer, tt.link)))
			spec := s.newSpec("read", "/proc/self/mountinfo")
			spec.RootFS[0].Options[0] += ":" + layer
			spec.Mounts = []container.Mount{{Type: "bind", Source: source, Target: tt.target, Options: []string{"bind"}}}
			s.prepare(spec.ID.Pod)
			var got [2]string
			for i, resident := range []bool{false, true} {
				s.startWith(resident, spec, func(err error) {
					got[i] = fmt.Sprint("failed: ", err)
					if err == nil {
						got[i] = stripSerials(strings.Join(s.output(spec.ID), "\n"))
					}
				})
			}
			if diff := cmp.Diff(got[0], got[1]); diff != "" || !strings.Contains(got[1], tt.want) {
				t.Errorf("want %q in\n%s\n(-runc +resident):\n%s", tt.want, got[1], diff)
			}
			if created, err := os.ReadDir(outside); err != nil || len(created) > 0 {
				t.Errorf("created outside the root: %v, %v", created, err)
			}
		})
	}
}
