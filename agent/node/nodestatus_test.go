package node

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

type fakeVolumes = volumetest.Volumes

// unmountedDisk is a volume store whose disk was not mounted at startup.
type unmountedDisk struct{ *fakeVolumes }

func (unmountedDisk) Disk() (size, free int64, err error) { return 0, 0, volume.ErrNoDisk }

func (unmountedDisk) Volumes() (map[string]bool, error) { return nil, volume.ErrNoDisk }

func TestMissingVolumeDiskIsReported(t *testing.T) {
	n := newWorld(t, containertest.RunForever).newNode(func(cfg *Config) { cfg.VolumeSizes = unmountedDisk{&volumetest.Volumes{}} })
	if usage, err := n.VolumeUsage(t.Context(), map[string]int64{"v": 1 << 30}); !errors.Is(err, volume.ErrNoDisk) {
		t.Errorf("VolumeUsage = %v, %v, want ErrNoDisk", usage, err)
	}
	if why := n.pressures()[string(core.NodeVolumesMissing)]; why == "" {
		t.Error("the missing disk is not reported as a condition")
	}
}
