package movein

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A fakeStorage has one volume, and refuses each copy with errCopied.
type fakeStorage struct {
	skeinv1connect.StorageServiceClient
	skeinv1connect.VolumeBackupServiceClient
	volume *skeinv1.VolumeInfo
}

var errCopied = errors.New("the volume is copied")

func (f *fakeStorage) ListVolumes(context.Context, *skeinv1.ListVolumesRequest) (*skeinv1.ListVolumesResponse, error) {
	return &skeinv1.ListVolumesResponse{Volumes: []*skeinv1.VolumeInfo{f.volume}}, nil
}

func (f *fakeStorage) RestoreVolume(context.Context) (stream skeinv1connect.VolumeBackupServiceRestoreVolumeClientStream, _ error) {
	return stream, errCopied
}

func TestFinishedCopyIsRepeatedOnlyAfterAChange(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(t *testing.T, file string, volume *skeinv1.VolumeInfo){
		"nothing":        nil,
		"a new file":     func(t *testing.T, file string, _ *skeinv1.VolumeInfo) { writeFile(t, file+".new", "") },
		"a deleted file": func(t *testing.T, file string, _ *skeinv1.VolumeInfo) { check(t, os.Remove(file)) },
		"a write that keeps the size and the time": func(t *testing.T, file string, _ *skeinv1.VolumeInfo) {
			info, err := os.Stat(file)
			check(t, err)
			time.Sleep(20 * time.Millisecond) // the kernel's clock for files is coarse
			writeFile(t, file, "new")
			check(t, os.Chtimes(file, info.ModTime(), info.ModTime()))
		},
		"a restore":       func(_ *testing.T, _ string, volume *skeinv1.VolumeInfo) { volume.Volume = "pvc-2" },
		"a failover":      func(_ *testing.T, _ string, volume *skeinv1.VolumeInfo) { volume.Node = "n2" },
		"a deleted claim": func(_ *testing.T, _ string, volume *skeinv1.VolumeInfo) { volume.KeptUntil = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			file := filepath.Join(dir, "db", "orders")
			writeFile(t, file, "old")
			storage := &fakeStorage{volume: &skeinv1.VolumeInfo{Claim: "data", Volume: "pvc-1", Node: "n1", Phase: "Bound"}}
			session := &cmdutil.Session{Stderr: io.Discard, Redraw: io.Discard, Now: time.Now}
			s := &clusterSteps{host: &host{
				Host: &handover.Host{Session: session}, cluster: &client.Cluster{StorageServiceClient: storage, VolumeBackupServiceClient: storage},
			}}

			v := plan.Import{Volume: dockerproject.Volume{Claim: "data", Path: dir}, Bytes: minCheckpoint}
			files, err := volumesource.Fingerprint(t.Context(), dir)
			check(t, err)
			v.Fingerprint, err = s.fingerprint(t.Context(), "shop", "data", files)
			check(t, err)
			if change != nil {
				change(t, file, storage.volume)
			}

			p := &plan.Project{Candidate: &plan.Candidate{Source: &plan.Source{Namespace: "shop"}}}
			err = s.importUnlessCurrent(t.Context(), p, v, newCopyProgress(session, v.Bytes), nil)
			if change == nil {
				check(t, err)
			} else if !errors.Is(err, errCopied) {
				t.Errorf("got %v, want another copy", err)
			}
		})
	}
}

func TestVolumeThatIsALinkIsMeasuredAtItsTarget(t *testing.T) {
	t.Parallel()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	check(t, err)
	writeFile(t, dir+"/disk/orders", "1")
	check(t, os.Truncate(dir+"/disk/orders", 1<<30))
	check(t, os.Symlink(dir+"/disk", dir+"/_data"))

	v, err := measure(t.Context(), dockerengine.Volume{Driver: "local", Mountpoint: dir + "/_data"})
	check(t, err)
	if v.Mountpoint != dir+"/disk" || v.Empty || v.Length < 1<<30 || v.Disk.Free == 0 {
		t.Errorf("got %+v", v)
	}
}
