package size

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// minLargestDivisor sets the minimum size of a volume that is blamed for filling a disk: the disk's
// size divided by minLargestDivisor.
const minLargestDivisor = 10

// A disk holds the state of one node's disk. All maps are keyed by volume ID.
type disk struct {
	// Read from the store before the poll.
	sizes    map[string]int64 // size limits of bound volumes
	deleting map[string]bool  // volumes marked for deletion

	// Reported by the node.
	usage *skeinv1.VolumeUsageResponse // nil if the node did not respond
	used  map[string]*skeinv1.VolumeUsage
}

func newDisk() *disk {
	return &disk{
		sizes:    map[string]int64{},
		deleting: map[string]bool{},
		used:     map[string]*skeinv1.VolumeUsage{},
	}
}

// readDisks returns the disks of the nodes that have volumes, by node.
func (c *Controller) readDisks() (map[string]*disk, error) {
	disks := map[string]*disk{}
	for _, row := range c.term.Store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		node := storage.VolumeNode(pv)
		if !storage.IsManaged(pv) || node == "" {
			continue
		}

		if disks[node] == nil {
			disks[node] = newDisk()
		}
		disks[node].addVolume(pv)
	}
	return disks, nil
}

func (d *disk) addVolume(pv *corev1.PersistentVolume) {
	id := pv.Spec.CSI.VolumeHandle
	if pv.DeletionTimestamp != nil {
		d.deleting[id] = true
	}
	if _, released := storage.KeptUntil(pv); released {
		return
	}

	d.sizes[id] = pv.Spec.Capacity.Storage().Value()
}

// measure polls the nodes concurrently.
func (c *Controller) measure(ctx context.Context, disks map[string]*disk) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()

	var wg sync.WaitGroup
	for node, nodeDisk := range disks {
		wg.Go(func() {
			usage, err := c.fetcher.VolumeUsage(ctx, node, nodeDisk.sizes)
			if err != nil {
				return // the node is down; keep the previous state
			}

			nodeDisk.usage = usage
			for _, volume := range usage.GetVolumes() {
				nodeDisk.used[volume.GetId()] = volume
			}
		})
	}
	wg.Wait()
}

// updateLedger records the measurements in the ledger.
func (c *Controller) updateLedger(disks map[string]*disk) {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()

	for node, nodeDisk := range disks {
		size := nodeDisk.usage.GetDiskBytes()
		if size == 0 {
			continue
		}

		measured := ledger.Measurement{Source: ledger.Poll, Size: size, Free: nodeDisk.usage.GetFreeBytes()}
		c.term.Cache.View.Disks.Measure(node, measured)
		c.term.Cache.View.Disks.SetUsage(node, nodeDisk.volumeUsage())
	}
}

func (d *disk) volumeUsage() ledger.Usage {
	usage := ledger.Usage{Volumes: map[string]int64{}, Freezes: map[string]time.Duration{}}
	for _, volume := range d.usage.GetVolumes() {
		usage.Volumes[volume.GetId()] = volume.GetBytes()
		if volume.GetDeleted() {
			usage.Deleted += volume.GetBytes()
		}
		if ms := volume.GetFreezeMs(); ms > 0 {
			usage.Freezes[volume.GetId()] = time.Duration(ms) * time.Millisecond
		}
	}
	return usage
}

// usedPercent returns the disk's usage in percent.
func (d *disk) usedPercent() int64 {
	size := d.usage.GetDiskBytes()
	if size <= 0 {
		return 0
	}
	return 100 * (size - d.usage.GetFreeBytes()) / size
}

// removed reports whether a volume's node has deleted the volume's data.
func (d *disk) removed(pv *corev1.PersistentVolume) bool {
	id := pv.Spec.CSI.VolumeHandle
	return d.deleting[id] && d.usage.GetDiskBytes() > 0 && d.used[id] == nil
}

// largest returns the ID of the largest volume on a disk, or "" if that volume is too small to
// matter. Among volumes of the same size, it returns the lowest ID.
func (d *disk) largest() string {
	var (
		largestID    string
		largestBytes int64
	)
	for _, volume := range d.usage.GetVolumes() {
		if volume.GetDeleted() {
			continue
		}

		bytes := volume.GetBytes()
		winsTie := bytes == largestBytes && volume.GetId() < largestID
		if bytes > largestBytes || winsTie {
			largestID = volume.GetId()
			largestBytes = bytes
		}
	}

	if largestBytes*minLargestDivisor < d.usage.GetDiskBytes() {
		return ""
	}
	return largestID
}
