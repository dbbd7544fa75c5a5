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

// A VolumeStore measures volumes that outlive Pods, and holds them to their size; volume.Store is
// the real one.
type VolumeStore interface {
	// Volumes lists them, and tells which are in the bin.
	Volumes() (deleted map[string]bool, err error)
	// Use measures one. That takes long where there are many files and no quotas.
	Use(id string, deleted bool) (volume.Usage, error)
	// Limit has the file system refuse what goes beyond, if it can.
	Limit(id string, bytes int64) (enforced bool, err error)
	// FreeCopies lifts the limits of what has become a copy of another node's volume.
	FreeCopies() error
	// Disk tells how large their file system is, and what is free.
	Disk() (size, free int64, err error)
}

// What measuring may cost: the walk through a volume takes the rest of the time at most so many
// times longer than itself.
const (
	walkShare  = 5000 // as a rule: 0.02 % of a core
	hurryShare = 100  // while the volume may be about to fill up, or a person asks
	freshFor   = 5 * time.Second
)

// The parts of a volume's size from which on somebody is told, in hundredths.
var volumeMarks = []int64{80, 95, 100}

// A VolumeMeter keeps what the persistent volumes of this node held last.
type VolumeMeter struct {
	store VolumeStore // nil: there are none
	log   *slog.Logger

	turn sync.Mutex // held by who measures

	mu     sync.Mutex
	last   map[string]volumeSample
	result *skeinv1.VolumeUsageResponse
}

// NewVolumeMeter returns a VolumeMeter of a store, which may be nil.
func NewVolumeMeter(store VolumeStore, log *slog.Logger) *VolumeMeter {
	return &VolumeMeter{store: store, log: log}
}

type volumeSample struct {
	volume.Usage
	at       time.Time
	took     time.Duration
	diskUsed int64 // at that time, by everything
}

// due tells whether a volume of a size is to be measured again. It cannot have grown by more
// than its disk has, but for what was deleted beside it.
func (s volumeSample) due(now time.Time, size, diskUsed int64, asked bool) bool {
	age := now.Sub(s.at)
	if s.at.IsZero() || age >= max(time.Minute, walkShare*s.took) {
		return true
	}
	if age < max(freshFor, hurryShare*s.took) {
		return false
	}
	if asked {
		return true
	}
	for _, mark := range volumeMarks {
		if at := size / 100 * mark; s.Bytes < at {
			return diskUsed-s.diskUsed >= at-s.Bytes
		}
	}
	return false
}

// Read tells what the persistent volumes here hold. The leader says what each may grow
// to, by ID, and they are held to that where the file system can; nil: a person asks.
func (m *VolumeMeter) Read(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	store := m.store
	if store == nil {
		return &skeinv1.VolumeUsageResponse{}, nil
	}
	there, err := store.Volumes()
	if err != nil {
		return nil, err
	}
	m.turn.Lock()
	defer m.turn.Unlock()
	disk, free, err := store.Disk()
	if err != nil {
		return nil, err
	}
	out := &skeinv1.VolumeUsageResponse{DiskBytes: disk, FreeBytes: free}
	samples := map[string]volumeSample{}
	m.mu.Lock()
	maps.Copy(samples, m.last)
	m.mu.Unlock()
	maps.DeleteFunc(samples, func(id string, _ volumeSample) bool { _, is := there[id]; return !is })
	var errs []error
	if sizes != nil {
		errs = append(errs, store.FreeCopies())
	}
	for _, id := range slices.Sorted(maps.Keys(there)) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		s, deleted := samples[id], there[id]
		if size := sizes[id]; size > 0 && !deleted {
			if _, err := store.Limit(id, size); err != nil {
				errs = append(errs, fmt.Errorf("limit the size of volume %s: %w", id, err))
			}
		}
		if began := time.Now(); s.Deleted != deleted || s.due(began, sizes[id], disk-free, sizes == nil) {
			used, err := store.Use(id, deleted)
			if err != nil {
				errs = append(errs, fmt.Errorf("measure volume %s: %w", id, err))
				if !deleted {
					continue
				}
				used = s.Usage // it is being removed, and the leader forgets it once it is not listed
			}
			s = volumeSample{Usage: used, at: began, took: time.Since(began), diskUsed: disk - free}
			samples[id] = s
		}
		out.Volumes = append(out.Volumes, &skeinv1.VolumeUsage{
			Id: id, Bytes: s.Bytes, Files: s.Files, LimitBytes: s.Limit, Deleted: deleted, AgeMs: time.Since(s.at).Milliseconds(),
		})
	}
	m.mu.Lock()
	m.last, m.result = samples, out
	m.mu.Unlock()
	if err := errors.Join(errs...); err != nil {
		m.log.Warn("some volumes are not measured, or may outgrow their size", "err", err)
	}
	return out, nil
}
