// Package archive stores streams of timestamped lines on disk, within limits on age and size.
//
// A stream is a series of segment files named STREAM-TIME, where TIME is that of the first line.
// Each file is self-contained, so deleting a file needs no other update. The index is in memory
// and is built from the files on first use.
package archive

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Config configures an Archive.
type Config struct {
	Dir       string
	Retention time.Duration
	Share     float64 // fraction of the file system that the archive may use
	// Space returns the size and the free space of the file system, in bytes.
	Space func() (total, free int64, err error)
	Now   func() time.Time
}

// An Archive is safe for concurrent use.
type Archive struct {
	cfg Config

	mu      sync.Mutex
	streams map[string]*stream // by ID; nil until loaded
	limit   int64              // bytes
	charged int64              // sum of the charges of all segments
}

type stream struct {
	id string
	// Eviction balances namespaces, the workloads of a namespace, and the Pods of a workload.
	namespace, workload, pod string
	events                   bool
	segments                 []segment // oldest first; never empty while the stream is indexed
	last                     int64     // time of the last line; 0 if it has not been read yet
	appendable               bool      // the newest segment is known to end with a complete frame
}

type segment struct {
	first   int64 // time of the first line
	written int64 // time of the last write
	size    int64
}

const (
	// maxSegments bounds the memory of the index and the number of inodes.
	maxSegments = 16384
	maxNames    = 1 << 10 // bytes per stream
	// segmentSpan bounds how long a line stays on disk after it has expired.
	segmentSpan = 24 * time.Hour
	diskBlock   = 4096
)

// New returns an Archive. It does not access the disk.
func New(cfg Config) *Archive { return &Archive{cfg: cfg} }

// StreamID identifies the stream of a source.
func StreamID(s *skeinv1.HistorySource) string {
	sum := sha256.Sum256([]byte(strings.Join([]string{s.GetNode(), s.GetNamespace(), s.GetPodUid(), s.GetContainer()}, "/")))
	return hex.EncodeToString(sum[:12])
}

func newStream(s *skeinv1.HistorySource) *stream {
	out := &stream{id: StreamID(s), namespace: s.GetNamespace(), workload: s.GetPod(), pod: s.GetPodUid(), events: s.GetEvents()}
	if owners := s.GetOwners(); len(owners) > 0 {
		out.workload = owners[0]
	}
	return out
}

// valid reports whether the names that the index keeps in memory are of a plausible length.
func (s *stream) valid() bool { return len(s.namespace)+len(s.workload)+len(s.pod) <= maxNames }

func (a *Archive) path(id string, first int64) string {
	return filepath.Join(a.cfg.Dir, id+"-"+strconv.FormatInt(first, 10))
}

// charge returns how much of the limit a segment of the given size uses.
func (a *Archive) charge(size int64) int64 {
	if size == 0 {
		return 0
	}
	return max((size+diskBlock-1)/diskBlock*diskBlock, a.limit/maxSegments)
}

// segmentSize is the size at which a segment is complete, and so the unit of eviction.
func (a *Archive) segmentSize() int64 {
	return max(min(a.limit/256, 4<<20), a.limit/maxSegments, diskBlock)
}

func (a *Archive) loadLocked() error {
	if a.streams != nil {
		return nil
	}
	total, _, err := a.cfg.Space()
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(a.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	a.limit = int64(float64(total) * a.cfg.Share)
	a.charged = 0
	streams := map[string]*stream{}
	for _, e := range entries {
		id, stamp, _ := strings.Cut(e.Name(), "-")
		first, err := strconv.ParseInt(stamp, 10, 64)
		if err != nil {
			continue // not a segment
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		source, err := readSource(a.path(id, first))
		if errors.Is(err, io.EOF) || err == nil && StreamID(source) != id {
			_ = os.Remove(a.path(id, first)) // the next start tries again
			continue
		}
		if err != nil {
			return err
		}
		if streams[id] == nil {
			streams[id] = newStream(source)
		}
		streams[id].segments = append(streams[id].segments, segment{first: first, written: info.ModTime().UnixNano(), size: info.Size()})
		a.charged += a.charge(info.Size())
	}
	for _, s := range streams {
		slices.SortFunc(s.segments, func(x, y segment) int { return cmp.Compare(x.first, y.first) })
	}
	a.streams = streams
	return nil
}

// lastLocked returns the time of a stream's last line, or 0 if the stream has no lines.
func (a *Archive) lastLocked(id string) (int64, error) {
	if err := a.loadLocked(); err != nil {
		return 0, err
	}
	for s := a.streams[id]; s != nil; s = a.streams[id] {
		if s.last > 0 {
			return s.last, nil
		}
		newest := len(s.segments) - 1
		var err error
		if s.last, err = readLast(a.path(id, s.segments[newest].first)); err == nil && s.last == 0 {
			err = a.removeLocked(s, newest)
		}
		if err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// Last returns the time of the last line of a source, or 0 if there is none.
func (a *Archive) Last(source *skeinv1.HistorySource) (int64, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lastLocked(StreamID(source))
}

// Source returns the source of a container's output as recorded by node, or nil if there is none.
func (a *Archive) Source(node, podUID, container string) *skeinv1.HistorySource {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.loadLocked() != nil {
		return nil
	}
	for _, s := range a.streams {
		if s.pod == podUID && s.id == StreamID(&skeinv1.HistorySource{Node: node, Namespace: s.namespace, PodUid: podUID, Container: container}) {
			source, _ := readSource(a.path(s.id, s.segments[0].first)) // nil if unreadable
			return source
		}
	}
	return nil
}

// Append stores a block, and evicts other lines if necessary. It ignores a block that has no new
// lines, so a sender can retry.
func (a *Archive) Append(source *skeinv1.HistorySource, b Block) error {
	first, err := b.first()
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	id := StreamID(source)
	last, err := a.lastLocked(id)
	if err != nil || b.last() <= last {
		return err
	}
	header, err := proto.Marshal(source)
	if err != nil || len(header) == 0 || len(header) > maxFrame || !newStream(source).valid() {
		return ErrInvalid
	}
	if err := a.makeRoomLocked(a.charge(int64(len(header) + len(b) + 2*frameHeader))); err != nil {
		return fmt.Errorf("evict archived lines: %w", err)
	}
	s := a.streams[id]
	if s == nil {
		s = newStream(source)
	}
	seg := segment{first: max(first, last+1)}
	keep := s.segments
	var data []byte
	if n := len(keep) - 1; s.appendable && keep[n].size < a.segmentSize() && first-keep[n].first < int64(segmentSpan) {
		seg, keep = keep[n], keep[:n]
	} else {
		if err := os.MkdirAll(a.cfg.Dir, 0o700); err != nil {
			return err
		}
		data = appendFrame(data, header)
	}
	data = appendFrame(data, b)
	if err := writeAt(a.path(id, seg.first), data, seg.size); err != nil {
		if seg.size == 0 {
			_ = os.Remove(a.path(id, seg.first)) // it may not exist
		}
		return err // the next block overwrites an incomplete frame
	}
	a.charged += a.charge(seg.size+int64(len(data))) - a.charge(seg.size)
	seg.size += int64(len(data))
	seg.written = max(a.cfg.Now().UnixNano(), b.last())
	s.segments = append(keep, seg)
	s.last = b.last()
	s.appendable = true
	a.streams[id] = s
	return nil
}
