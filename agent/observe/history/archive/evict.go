package archive

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
)

const (
	// A Pod that uses more than 1/podShare of the limit loses its lines before any other Pod does.
	podShare = 10
	// While less than 1/freeShare of the file system is free, the archive does not grow beyond
	// 1/podShare of its limit.
	freeShare = 20
)

// makeRoomLocked evicts segments until need more bytes fit.
func (a *Archive) makeRoomLocked(need int64) error {
	limit := a.limit
	if total, free, err := a.cfg.Space(); err == nil && free < total/freeShare {
		limit = min(limit, max(a.charged, limit/podShare))
	}
	for a.charged+need > limit && len(a.streams) > 0 {
		if err := a.removeLocked(a.victimLocked(), 0); err != nil {
			return err
		}
	}
	return nil
}

// victimLocked returns the stream that loses its oldest segment next.
func (a *Archive) victimLocked() *stream {
	byPod := func(s *stream) [2]string { return [2]string{s.namespace, s.pod} }
	all := slices.Collect(maps.Values(a.streams))
	candidates, size := a.largest(all, byPod)
	if size <= a.limit/podShare {
		namespace, _ := a.largest(all, func(s *stream) [2]string { return [2]string{s.namespace} })
		workload, _ := a.largest(namespace, func(s *stream) [2]string { return [2]string{s.workload} })
		// Among small Pods, such as the runs of a CronJob, age matters more than size.
		if candidates, size = a.largest(workload, byPod); size <= 2*a.segmentSize() {
			candidates = workload
		}
	}
	oldest := candidates[0]
	for _, s := range candidates {
		if s.segments[0].written < oldest.segments[0].written {
			oldest = s
		}
	}
	return oldest
}

// largest groups streams by key, and returns the group with the highest charge.
func (a *Archive) largest(streams []*stream, key func(*stream) [2]string) (group []*stream, size int64) {
	sizes := map[[2]string]int64{}
	var top [2]string
	for _, s := range streams {
		k := key(s)
		for _, seg := range s.segments {
			sizes[k] += a.charge(seg.size)
		}
		if sizes[k] > size {
			top = k
			size = sizes[k]
		}
	}
	for _, s := range streams {
		if key(s) == top {
			group = append(group, s)
		}
	}
	return group, size
}

func (a *Archive) removeLocked(s *stream, i int) error {
	if err := os.Remove(a.path(s.id, s.segments[i].first)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	a.charged -= a.charge(s.segments[i].size)
	s.segments = slices.Delete(s.segments, i, i+1)
	if len(s.segments) == 0 {
		delete(a.streams, s.id)
	}
	return nil
}

// Expire deletes the segments whose lines are all older than the retention period.
func (a *Archive) Expire() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.loadLocked(); err != nil {
		return err
	}
	cutoff := a.cfg.Now().Add(-a.cfg.Retention).UnixNano()
	for _, s := range a.streams {
		for len(s.segments) > 0 && s.segments[0].written < cutoff {
			if err := a.removeLocked(s, 0); err != nil {
				return err
			}
		}
	}
	return nil
}
