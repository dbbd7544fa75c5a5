package dockerengine_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/system"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

func TestImageRoot(t *testing.T) {
	root := t.TempDir()
	config := filepath.Join(root, "config.toml")
	if err := os.WriteFile(config, []byte("version = 2\nroot = '"+root+"'\n[grpc]\nroot = 'other'\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	store := [][2]string{{"driver-type", "io.containerd.snapshotter.v1"}}
	for name, tc := range map[string]struct {
		info dockerengine.Info
		want string
	}{
		"overlay2":                {dockerengine.Info{}, "/data"},
		"the host's containerd":   {dockerengine.Info{DriverStatus: store, Containerd: &system.ContainerdInfo{Address: "/run/containerd/containerd.sock"}}, root},
		"Docker's own containerd": {dockerengine.Info{DriverStatus: store, Containerd: &system.ContainerdInfo{Address: "/var/run/docker/containerd/containerd.sock"}}, "/data"},
	} {
		tc.info.DockerRootDir = "/data"
		if got := dockerengine.ImageRoot(tc.info, config); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}
