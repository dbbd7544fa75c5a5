package usage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

// VolumeStore measures persistent volumes and enforces their sizes. volume.Store implements it.
type VolumeStore interface {
	// Volumes lists the volumes, and whether each is in the trash.
	Volumes() (deleted map[string]bool, err error)
	// Use measures a volume. Without quotas, this is slow for a volume with many files.
	Use(id string, deleted bool) (volume.Usage, error)
	// Limit makes the file system enforce a size limit, if the file system supports limits.
	Limit(id string, bytes int64) (enforced bool, err error)
	// ClearReplicaLimits removes the limits of volumes that have become replicas of another node's volume.
	ClearReplicaLimits() error
	// Disk returns the size and free space of the volumes' file system.
	Disk() (size, free int64, err error)
}

// Limits on the cost of measuring. Measuring a volume walks its files. The interval between two
// walks is at least the duration of the last walk multiplied by one of these factors.
const (
	walkIntervalFactor   = 5000 // normally: 0.02% of a core
	urgentIntervalFactor = 100  // if the volume may be filling up, or on a user's request
	minWalkInterval      = 5 * time.Second
)

// volumeThresholds are the usage percentages at which the user is warned.
var volumeThresholds = []int64{80, 95, 100}

// VolumeMeter measures this node's persistent volumes and caches the results.
type VolumeMeter struct {
	store VolumeStore // may be nil
	log   *slog.Logger

	measureMu sync.Mutex // held while measuring

	mu      sync.Mutex
	last    map[string]volumeSample
	result  *skeinv1.VolumeUsageResponse
	freezes map[string]freezeSample // by volume ID; guarded by mu
}

// NewVolumeMeter returns a VolumeMeter for store, which may be nil.
func NewVolumeMeter(store VolumeStore, log *slog.Logger) *VolumeMeter {
	return &VolumeMeter{store: store, log: log}
}

type volumeSample struct {
	volume.Usage
	at       time.Time
	took     time.Duration
	diskUsed int64 // usage of the whole disk at that time
}

// due reports whether a volume of the given size should be measured again. It measures early if the
// volume may have crossed one of volumeThresholds. The growth of the whole disk's usage is an upper
// bound for the volume's growth, unless other files were deleted.
func (s volumeSample) due(now time.Time, size, diskUsed int64, userRequest bool) bool {
	age := now.Sub(s.at)
	if s.at.IsZero() || age >= max(time.Minute, walkIntervalFactor*s.took) {
		return true
	}
	if age < max(minWalkInterval, urgentIntervalFactor*s.took) {
		return false
	}
	if userRequest {
		return true
	}
	for _, percent := range volumeThresholds {
		if at := size / 100 * percent; s.Bytes < at {
			return diskUsed-s.diskUsed >= at-s.Bytes
		}
	}
	return false
}

// Read returns the usage of this node's persistent volumes. sizes holds the size limits by volume
// ID, which are enforced if the file system supports limits. Only the leader passes sizes; it is
// nil for a user's request.
func (m *VolumeMeter) Read(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	store := m.store
	if store == nil {
		return &skeinv1.VolumeUsageResponse{}, nil
	}
	volumes, err := store.Volumes()
	if err != nil {
		return nil, err
	}
	m.measureMu.Lock()
	defer m.measureMu.Unlock()
	disk, free, err := store.Disk()
	if err != nil {
		return nil, err
	}
	out := &skeinv1.VolumeUsageResponse{DiskBytes: disk, FreeBytes: free}
	samples := map[string]volumeSample{}
	m.mu.Lock()
	maps.Copy(samples, m.last)
	m.mu.Unlock()
	maps.DeleteFunc(samples, func(id string, _ volumeSample) bool { _, ok := volumes[id]; return !ok })
	var errs []error
	if sizes != nil {
		errs = append(errs, store.ClearReplicaLimits())
	}
	for _, id := range slices.Sorted(maps.Keys(volumes)) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		s := samples[id]
		deleted := volumes[id]
		if size := sizes[id]; size > 0 && !deleted {
			if _, err := store.Limit(id, size); err != nil {
				errs = append(errs, fmt.Errorf("limit size of volume %s: %w", id, err))
			}
		}
		if start := time.Now(); s.Deleted != deleted || s.due(start, sizes[id], disk-free, sizes == nil) {
			used, err := store.Use(id, deleted)
			if err != nil {
				errs = append(errs, fmt.Errorf("measure volume %s: %w", id, err))
				if !deleted {
					continue
				}
				used = s.Usage // the volume is being removed; keep listing it, or the leader would forget it
			}
			s = volumeSample{Usage: used, at: start, took: time.Since(start), diskUsed: disk - free}
			samples[id] = s
		}
		out.Volumes = append(out.Volumes, &skeinv1.VolumeUsage{
			Id: id, Bytes: s.Bytes, Files: s.Files, LimitBytes: s.Limit, Deleted: deleted, AgeMs: time.Since(s.at).Milliseconds(),
			FreezeMs: m.longestFreeze(id).Milliseconds(),
		})
	}
	m.mu.Lock()
	m.last = samples
	m.result = out
	m.mu.Unlock()

	// The Pod of such a volume reports why it waits.
	errs = slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, volume.ErrNotReady) })
	if err := errors.Join(errs...); err != nil {
		m.log.Warn("cannot measure or limit some volumes", "err", err)
	}
	return out, nil
}
