package usagehistory

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/observe/usageseries"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Step is the resolution of the history.
const Step = usageseries.Step

// The history is a ring of files, one for each step of a day. A file has this layout, in little
// endian:
//
//	header  checksum of the rest (4 bytes), step number (8), sampled seconds (float32)
//	record  series ID (8), and the four totals (float32 each)
//
// maxSeries limits a file to 24 KiB, and the history to 7 MiB.
const (
	headerSize = 16
	recordSize = 24
	maxSeries  = 1000
)

// A seriesID is the hash of a workload's or a Service's UID.
type seriesID uint64

func idOf(uid string) seriesID {
	sum := sha256.Sum256([]byte(uid))
	return seriesID(binary.LittleEndian.Uint64(sum[:]))
}

// totals are sums over a step: millicore-seconds, byte-seconds and counts.
type totals struct{ cpu, memory, requests, errors float32 }

type step struct {
	seconds float32
	series  map[seriesID]totals
}

func (s step) add(id seriesID, t totals) {
	old := s.series[id]
	s.series[id] = totals{old.cpu + t.cpu, old.memory + t.memory, old.requests + t.requests, old.errors + t.errors}
}

func stepNumber(t time.Time) uint64 { return uint64(max(0, t.Unix()/int64(Step/time.Second))) }

func (r *Recorder) path(number uint64) string {
	return filepath.Join(r.cfg.Dir, fmt.Sprintf("%03d", number%usageseries.Steps))
}

// add adds totals to the file of a step.
func (r *Recorder) add(number uint64, added step) error {
	s, err := r.read(number, nil)
	if err != nil {
		return err
	}
	s.seconds += added.seconds
	for id, t := range added.series {
		s.add(id, t)
	}
	if err := os.MkdirAll(r.cfg.Dir, 0o700); err != nil {
		return err
	}
	return atomicfile.WriteUnsynced(r.path(number), encode(number, s))
}

func (r *Recorder) read(number uint64, only map[seriesID]bool) (step, error) {
	data, err := os.ReadFile(r.path(number))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return step{}, err
	}
	return decode(number, data, only), nil
}

// encode returns the file of a step. If there are too many series, it omits the least active.
func encode(number uint64, s step) []byte {
	ids := slices.SortedFunc(maps.Keys(s.series), func(a, b seriesID) int {
		x, y := s.series[a], s.series[b]
		return cmp.Or(cmp.Compare(y.cpu+y.requests, x.cpu+x.requests), cmp.Compare(a, b))
	})
	le := binary.LittleEndian
	data := le.AppendUint32(le.AppendUint64(make([]byte, 4), number), math.Float32bits(s.seconds))
	for _, id := range ids[:min(len(ids), maxSeries)] {
		t := s.series[id]
		data = le.AppendUint64(data, uint64(id))
		for _, v := range []float32{t.cpu, t.memory, t.requests, t.errors} {
			data = le.AppendUint32(data, math.Float32bits(v))
		}
	}
	le.PutUint32(data, crc32.ChecksumIEEE(data[4:]))
	return data
}

// decode returns the series in a file, or those in only if it is not nil. A damaged file, and one
// from another day, count as empty.
func decode(number uint64, data []byte, only map[seriesID]bool) step {
	le := binary.LittleEndian
	s := step{series: map[seriesID]totals{}}
	if len(data) < headerSize || (len(data)-headerSize)%recordSize != 0 || le.Uint64(data[4:]) != number || le.Uint32(data) != crc32.ChecksumIEEE(data[4:]) {
		return s
	}
	float := func(b []byte) float32 { return math.Float32frombits(le.Uint32(b)) }
	s.seconds = float(data[12:])
	for b := range slices.Chunk(data[headerSize:], recordSize) {
		if id := seriesID(le.Uint64(b)); only == nil || only[id] {
			s.series[id] = totals{float(b[8:]), float(b[12:]), float(b[16:]), float(b[20:])}
		}
	}
	return s
}

// Read returns the sum of the requested series. Steps before their first record have no data. Read
// may be called concurrently with Run.
func (r *Recorder) Read(req *skeinv1.NodeUsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error) {
	only := map[seriesID]bool{}
	for _, uid := range slices.Concat(req.GetOwners(), req.GetServices()) {
		only[idOf(uid)] = true
	}
	start := time.Unix(req.GetStartUnix(), 0)
	out := usageseries.Empty(start)
	first := stepNumber(start)
	begun := false
	for i := range uint64(usageseries.Steps) {
		s, err := r.read(first+i, only)
		if err != nil {
			return nil, fmt.Errorf("read usage history: %w", err)
		}

		begun = begun || len(s.series) > 0
		if !begun || s.seconds <= 0 {
			continue
		}
		var cpu, memory, requests, failed float64
		for _, t := range s.series {
			cpu += float64(t.cpu)
			memory += float64(t.memory)
			requests += float64(t.requests)
			failed += float64(t.errors)
		}
		seconds := float64(s.seconds)
		out.CpuMilli[i] = cpu / seconds
		out.MemoryBytes[i] = memory / seconds
		out.Requests[i] = requests / seconds
		out.Errors[i] = failed / seconds
	}
	return out, nil
}
