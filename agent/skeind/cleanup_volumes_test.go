package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/volume/names"
	"github.com/skein-dev/skein/internal/storage/volumename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

func TestCleanupProtectsMirroredVolumes(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, agent.VolumesDir, volume.MirrorsDir, "pvc-1"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := checkVolumes(t.Context(), dir, filepath.Join(dir, "none")); err == nil || !strings.Contains(err.Error(), "pvc-1") {
		t.Errorf("checkVolumes without an agent = %v, want an error that names pvc-1", err)
	}

	for name, tt := range map[string]struct {
		other  *skeinv1.MirrorCopyInfo
		atRisk bool
	}{
		"mirror in sync": {&skeinv1.MirrorCopyInfo{State: "in sync"}, false},
		"stale mirror":   {&skeinv1.MirrorCopyInfo{State: "resyncing"}, true},
		"lost mirror":    {&skeinv1.MirrorCopyInfo{State: "in sync", NodeStatus: "Lost"}, true},
		"primary":        {&skeinv1.MirrorCopyInfo{State: "primary"}, false},
		"lost primary":   {&skeinv1.MirrorCopyInfo{State: "primary", NodeStatus: "Lost"}, true},
		"failed primary": {&skeinv1.MirrorCopyInfo{State: "failed"}, true},
	} {
		tt.other.Node = "n2"
		v := &skeinv1.VolumeInfo{Volume: "pvc-1", Node: "n2", Mirror: &skeinv1.VolumeMirrorInfo{Copies: []*skeinv1.MirrorCopyInfo{{Node: "n1", State: "in sync"}, tt.other}}}
		if got := unreplicatedData("n1", []*skeinv1.VolumeInfo{v}, []string{"pvc-1"}, map[string]bool{}); (len(got) > 0) != tt.atRisk {
			t.Errorf("the other copy is a %s: unreplicated data = %q, want some: %t", name, got, tt.atRisk)
		}
	}
}

func TestCleanupProtectsReplicaOfAnotherCluster(t *testing.T) {
	dir := t.TempDir()
	replica := names.ReplicaDir(filepath.Join(dir, agent.VolumesDir), "pvc-1")
	err := errors.Join(
		os.MkdirAll(filepath.Join(replica, "data"), 0o700),
		os.WriteFile(filepath.Join(replica, "copy.json"), []byte(`{"id":"pvc-1","generation":1,"number":1}`), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	if err := checkVolumes(t.Context(), dir, filepath.Join(dir, "none")); err != nil {
		t.Errorf("checkVolumes with an ordinary replica = %v, want nil", err)
	}

	if err := volumename.Write(replica, volumename.Name{Claim: "data", Origin: volumename.Origin{Cluster: "other"}}); err != nil {
		t.Fatal(err)
	}
	if err := checkVolumes(t.Context(), dir, filepath.Join(dir, "none")); err == nil || !strings.Contains(err.Error(), "pvc-1") {
		t.Errorf("checkVolumes = %v, want an error that names pvc-1", err)
	}
}
