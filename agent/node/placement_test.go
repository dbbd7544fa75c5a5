package node

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/volume"
)

func TestNodeMountsOnlyWhatThePlacementGrants(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	renamed := inplace.AsideName(dir+"/db", false, time.Now())
	if err := errors.Join(err, os.Mkdir(dir+"/data", 0o755), os.Symlink(t.TempDir(), dir+"/data/link"), os.MkdirAll(renamed, 0o755)); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		name, source string
		edit         func(*placement.ProjectPlacement)
		mounted      bool
	}{
		{name: "granted", source: dir + "/data", mounted: true},
		{name: "read-only", source: dir + "/conf:ro", mounted: true},
		{name: "write to a read-only path", source: dir + "/conf"},
		{name: "parent", source: dir},
		{name: "below a granted path", source: dir + "/data/other"},
		{name: "link out of a writable path", source: dir + "/data/link"},
		{name: "another node", source: dir + "/data", edit: func(p *placement.ProjectPlacement) { p.Spec.Node = "other" }},
		{name: "another namespace", source: dir + "/data", edit: func(p *placement.ProjectPlacement) { p.Namespace = "other" }},
		{name: "missing directory", source: dir + "/conf:ro", edit: func(p *placement.ProjectPlacement) { p.Spec.Directory = dir + "/gone" }},
		{name: "converted", source: dir + "/data", edit: func(p *placement.ProjectPlacement) {
			p.Status.Volumes = []inplace.Volume{{Path: dir + "/data", Claim: "data"}}
		}},
		{name: "moving in", source: dir + "/data", edit: func(p *placement.ProjectPlacement) {
			p.Status.Move = &inplace.Move{Phase: inplace.Copying, Volumes: []inplace.Volume{{Path: dir + "/data"}}}
		}},
		{name: "copied ahead", source: dir + "/data", mounted: true, edit: func(p *placement.ProjectPlacement) {
			p.Status.Move = &inplace.Move{Phase: inplace.Syncing, Volumes: []inplace.Volume{{Path: dir + "/data"}}}
		}},
		{name: "above a path that is copied ahead", source: dir + "/data", edit: func(p *placement.ProjectPlacement) {
			p.Status.Move = &inplace.Move{Phase: inplace.Syncing, Volumes: []inplace.Volume{{Path: dir + "/data/db"}}}
		}},
		{name: "above a converted path", source: dir + "/data", edit: func(p *placement.ProjectPlacement) {
			p.Status.Volumes = []inplace.Volume{{Path: dir + "/data/db", Claim: "db"}}
		}},
		{name: "above a moving path", source: dir + "/data", edit: func(p *placement.ProjectPlacement) {
			p.Status.Move = &inplace.Move{Phase: inplace.Copying, Volumes: []inplace.Volume{{Path: dir + "/data/db"}}}
		}},
		{name: "renamed by a forgotten move", source: dir + "/db"},
		{name: "below a renamed path", source: dir + "/db/wal"},
		{name: "claim", source: "data", mounted: true},
		{name: "moving back", source: "data", edit: func(p *placement.ProjectPlacement) {
			p.Status.Move = &inplace.Move{Phase: inplace.Copying, Back: true, Volumes: []inplace.Volume{{Path: dir + "/data", Claim: "data"}}}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &rehearsalWorld{world: newWorld(t, containertest.RunForever)}
				w.storage = &overlayVolumes{nodeVolumes: &w.volumes}
				n := w.newNode(func(cfg *Config) { cfg.Volumes = w.storage })
				defer w.runNode(n)()

				p := &placement.ProjectPlacement{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: inplace.Name, UID: "p"}}
				p.Spec = inplace.Spec{Node: n.cfg.Name, Directory: dir, Paths: []inplace.Path{
					{Path: dir + "/conf", ReadOnly: true}, {Path: dir + "/data"}, {Path: dir + "/data/link"}, {Path: dir + "/db"}, {Path: dir + "/db/wal"},
				}}
				if tt.edit != nil {
					tt.edit(p)
				}
				w.putObject(p)
				w.addPod("a", "default", tt.source)
				advance(time.Second)

				w.storage.mu.Lock()
				defer w.storage.mu.Unlock()
				mounted := slices.ContainsFunc(w.storage.mounts, func(mount string) bool { return strings.HasPrefix(mount, "a ") })
				if mounted != tt.mounted {
					t.Errorf("got the mounts %q, want one: %t", w.storage.mounts, tt.mounted)
				}
			})
		})
	}
}

func TestPodWaitsOnlyForItsOwnFiles(t *testing.T) {
	for _, tt := range []struct {
		name   string
		create func(path, withFiles string) error
		waits  bool
	}{
		{"a directory", func(path, withFiles string) error { return os.Rename(withFiles, path) }, true},
		{"a refused link", func(path, withFiles string) error { return os.Symlink(withFiles, path) }, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir, err := filepath.EvalSymlinks(t.TempDir())
			path := dir + "/data/in"
			created := errors.Join(err, os.Mkdir(dir+"/data", 0o755), os.MkdirAll(dir+"/photos/one", 0o755))
			if err := errors.Join(created, tt.create(path, dir+"/photos")); err != nil {
				t.Fatal(err)
			}

			synctest.Test(t, func(t *testing.T) {
				w := &rehearsalWorld{world: newWorld(t, containertest.RunForever)}
				w.storage = &overlayVolumes{nodeVolumes: &w.volumes}
				n := w.newNode(func(cfg *Config) { cfg.Volumes = w.storage })
				defer w.runNode(n)()

				w.putObject(&placement.ProjectPlacement{
					ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: inplace.Name, UID: "p"},
					Spec:       inplace.Spec{Node: n.cfg.Name, Directory: dir, Paths: []inplace.Path{{Path: dir + "/data"}, {Path: path}}},
				})
				w.addPod("a", "default", path)
				advance(time.Second)
				if err := os.RemoveAll(path); err != nil {
					t.Fatal(err)
				}
				w.addPod("b", "default", path)
				advance(time.Second)

				w.storage.mu.Lock()
				defer w.storage.mu.Unlock()
				mounted := slices.ContainsFunc(w.storage.mounts, func(mount string) bool { return strings.HasPrefix(mount, "b ") })
				if mounted == tt.waits {
					t.Errorf("got the mounts %q, want the Pod b to wait: %t", w.storage.mounts, tt.waits)
				}
			})
		})
	}
}

// hostKinds records the type of each mounted host path.
type hostKinds struct {
	*overlayVolumes
	kinds chan volume.HostType
}

func (h hostKinds) Host(_, _ string, _ int, _ string, kind volume.HostType, _ string) (string, error) {
	h.kinds <- kind
	return "/staged", nil
}

func TestDirectoryOfGrantedDevicesIsReadOnly(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := &rehearsalWorld{world: newWorld(t, containertest.RunForever)}
		storage := hostKinds{&overlayVolumes{nodeVolumes: &w.volumes}, make(chan volume.HostType, 10)}
		n := w.newNode(func(cfg *Config) { cfg.Volumes = storage })
		defer w.runNode(n)()

		w.putObject(&placement.ProjectPlacement{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: inplace.Name, UID: "p"},
			Spec:       inplace.Spec{Node: n.cfg.Name, Directory: dir, Paths: []inplace.Path{{Path: dir, Device: true}}},
		})
		w.addPod("a", "default", dir)
		advance(time.Second)

		select {
		case got := <-storage.kinds:
			if got != volume.HostExactReadOnly {
				t.Errorf("mounted the directory as %q, want %q", got, volume.HostExactReadOnly)
			}
		default:
			t.Error("the directory was not mounted")
		}
	})
}
