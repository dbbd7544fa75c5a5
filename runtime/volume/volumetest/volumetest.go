// Package volumetest provides fake volumes for tests of nodes and clusters. It records requests and
// never touches the file system.
package volumetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/volume"
)

// Volumes is a fake volume store that records requests. The zero value is ready to use.
type Volumes struct {
	mu    sync.Mutex
	files map[string]map[string]volume.File // by directory and path
	pods  map[string]bool
	used  map[string]int64 // by directory
	kept  map[string][]byte

	persistent map[string]bool // by ID
	trashed    map[string]bool
	sizes      map[string]int64 // bytes
	limits     map[string]int64
	disk       Disk
	manual     map[string]volume.Manual // by mount point
}

// FilesOf returns the files of a file volume by path.
func (v *Volumes) FilesOf(pod, name string) map[string]volume.File {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.files[path.Join("/volumes", pod, name)])
}

// Fill sets the disk usage of an emptyDir volume.
func (v *Volumes) Fill(pod, name string, bytes int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.used == nil {
		v.used = map[string]int64{}
	}
	v.used[path.Join("/volumes", pod, name)] = bytes
}

func (v *Volumes) podPath(pod string, parts ...string) string {
	if v.pods == nil {
		v.pods = map[string]bool{}
	}
	v.pods[pod] = true
	return path.Join(append([]string{"/volumes", pod}, parts...)...)
}

// Empty returns the directory of an emptyDir volume.
func (v *Volumes) Empty(pod, name string, _ volume.Empty) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.podPath(pod, name), nil
}

// Files records the files of a file volume.
func (v *Volumes) Files(pod, name string, files []volume.File, _ volume.Owner) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	dir := v.podPath(pod, name)
	if v.files == nil {
		v.files = map[string]map[string]volume.File{}
	}
	v.files[dir] = map[string]volume.File{}
	for _, f := range files {
		v.files[dir][f.Path] = f
	}
	return dir, nil
}

// Persistent returns the mount point of a persistent volume. It creates a missing volume if p.New
// is set.
func (v *Volumes) Persistent(_ context.Context, pod, container string, number int, p volume.Persistent, _ string) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.persistent[p.ID] && !p.New {
		return "", fmt.Errorf("volume %s: %w", p.ID, volume.ErrNoData)
	}
	if v.persistent == nil {
		v.persistent = map[string]bool{}
	}
	v.persistent[p.ID] = true
	delete(v.trashed, p.ID)
	return v.podPath(pod, "sub", container, strconv.Itoa(number)), nil
}

// Manual returns the mount point of a user-provisioned volume.
func (v *Volumes) Manual(_ context.Context, pod, container string, number int, m volume.Manual, _ string) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.manual == nil {
		v.manual = map[string]volume.Manual{}
	}
	at := v.podPath(pod, "sub", container, strconv.Itoa(number))
	v.manual[at] = m
	return at, nil
}

// ManualAt returns the volume that was mounted at a mount point.
func (v *Volumes) ManualAt(at string) volume.Manual {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.manual[at]
}

// Deleted moves volumes to the trash, and removes those whose retention time has passed.
func (v *Volumes) Deleted(until map[string]time.Time, now time.Time) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	for id, deadline := range until {
		if v.trashed == nil {
			v.trashed = map[string]bool{}
		}
		v.trashed[id] = true
		if now.After(deadline) {
			delete(v.persistent, id)
		}
	}
	return nil
}

// Sub returns the mount point of a subPath.
func (v *Volumes) Sub(pod, container string, number int, _, sub string) (string, error) {
	if sub == "" {
		return "", errors.New("subPath is empty")
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.podPath(pod, "sub", container, strconv.Itoa(number)), nil
}

// Host returns the mount point of a host path.
func (v *Volumes) Host(pod, container string, number int, _ string, _ volume.HostType, _ string) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.podPath(pod, volume.HostDir, container, strconv.Itoa(number)), nil
}

// Release does nothing.
func (v *Volumes) Release(string, string) error { return nil }

// Unstage does nothing.
func (v *Volumes) Unstage(string, string) error { return nil }

// Remove removes a Pod's volumes.
func (v *Volumes) Remove(pod string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.pods, pod)
	maps.DeleteFunc(v.files, func(dir string, _ map[string]volume.File) bool { return path.Base(path.Dir(dir)) == pod })
	return nil
}

// Used returns the usage set by Fill.
func (v *Volumes) Used(pod, name string, _ int) (bytes int64, over bool, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.used[path.Join("/volumes", pod, name)], false, nil
}

// Keep stores a small value. A nil body deletes it.
func (v *Volumes) Keep(name string, body []byte) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.kept == nil {
		v.kept = map[string][]byte{}
	}
	v.kept[name] = slices.Clone(body)
	if body == nil {
		delete(v.kept, name)
	}
	return nil
}

// Kept returns all values stored with Keep.
func (v *Volumes) Kept() ([][]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Collect(maps.Values(v.kept)), nil
}

// Pods lists the Pods that have volumes.
func (v *Volumes) Pods() ([]string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Sorted(maps.Keys(v.pods)), nil
}

// Close discards the values stored with Keep.
func (v *Volumes) Close() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.kept = nil
	return nil
}

// Adopt only takes a volume out of the trash, because Volumes has no replicas.
func (v *Volumes) Adopt(_ context.Context, id string, _ int64, _ string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.trashed, id)
	return nil
}
