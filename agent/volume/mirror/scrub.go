package mirror

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const (
	// lookupTimeout limits one search for the files that a scrub has found to differ.
	lookupTimeout = 2 * time.Minute
	// lookupPause is the least time between searches. A running scrub keeps adding offsets.
	lookupPause = 10 * time.Second

	// These limit the names in a report.
	maxDifferingFiles = 8
	maxPathLength     = 256

	// podDirectory is the directory of a volume's file system that Pods mount.
	podDirectory = "/data/"
)

// A mirrorKey identifies a mirror of a volume whose primary is this node.
type mirrorKey struct{ volume, node string }

// differingFiles holds the files that use the blocks at some offsets.
type differingFiles struct {
	offsets []int64
	paths   []string
}

// nameDifferingFiles finds the files in which scrubs have found differences, until ctx is done.
func (s *Supervisor) nameDifferingFiles(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.differ.C():
		}

		if s.updateDifferingFiles(ctx) {
			s.report.Notify()
			sleep(ctx, lookupPause)
		}
	}
}

// updateDifferingFiles searches for the offsets that have changed, and reports whether there were
// any. A search that fails is not repeated.
func (s *Supervisor) updateDifferingFiles(ctx context.Context) (searched bool) {
	s.mu.Lock()
	copies := s.copies
	previous := s.differing
	s.mu.Unlock()

	next := map[mirrorKey]differingFiles{}
	for id, status := range copies {
		for _, mirror := range status.Mirrors {
			offsets := mirror.Differences.Offsets
			if len(offsets) == 0 || status.Epoch == 0 {
				continue
			}

			key := mirrorKey{volume: id, node: mirror.Node}
			files := previous[key]
			if !slices.Equal(files.offsets, offsets) {
				files = differingFiles{offsets: offsets, paths: s.findFiles(ctx, key, status.Epoch, offsets)}
				searched = true
			}
			next[key] = files
		}
	}

	s.mu.Lock()
	s.differing = next
	s.mu.Unlock()
	return searched
}

// findFiles logs and returns the paths of the files at some offsets. It reads the exported device
// and not the loop device, which must remain free to be detached.
func (s *Supervisor) findFiles(ctx context.Context, key mirrorKey, epoch uint64, offsets []int64) []string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	log := s.log.With("volume", key.volume, "node", key.node, "offsets", offsets)
	device := process.DevicePath(s.cfg.RunDir, key.volume, epoch)
	found, err := blockdev.FilesAt(ctx, device, offsets, mirrorstate.BlockSize)
	if err != nil {
		log.Warn("cannot name the files in which a scrub has found differences", "err", err)
		return nil
	}

	paths := reportablePaths(found)
	log.Warn("a scrub has found differences that may affect files", "files", paths)
	return paths
}

// reportablePaths returns the first few paths that Pods can see, relative to the volume's root. They
// are valid UTF-8, or the report could not be encoded.
func reportablePaths(absolute []string) (paths []string) {
	for _, path := range absolute {
		path, visible := strings.CutPrefix(path, podDirectory)
		if !visible || len(paths) == maxDifferingFiles {
			continue
		}

		if len(path) > maxPathLength {
			path = "..." + path[len(path)-maxPathLength:]
		}
		paths = append(paths, strings.ToValidUTF8(path, "?"))
	}
	return paths
}

// withDifferingFiles returns a copy of a volume's mirrors with the files that are known for their
// offsets. The caller holds s.mu.
func (s *Supervisor) withDifferingFiles(id string, mirrors []mirrorstate.Mirror) []mirrorstate.Mirror {
	mirrors = slices.Clone(mirrors)
	for i, mirror := range mirrors {
		files := s.differing[mirrorKey{volume: id, node: mirror.Node}]
		if slices.Equal(files.offsets, mirror.Differences.Offsets) {
			mirrors[i].Differences.Files = files.paths
		}
	}
	return mirrors
}
