package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// metaVersion is the first byte of an encoded Meta. Newer builds append fields without changing the
// version, so that older builds can read the fields they know. The version changes only if an
// existing field changes its meaning.
const metaVersion = 1

// maxMeta is the maximum size of an encoded Meta, in bytes.
const maxMeta = 200

// Meta is the metadata that an agent publishes to all members. It is advisory, because any holder
// of the gossip key can forge it.
type Meta struct {
	// Format is the newest format of objects and log entries that the build reads.
	Format uint32
	// Incarnation increases with every agent start.
	Incarnation uint64
	// Overloaded is the result of [Gossip.Overloaded]. Releases before 0.4.0 never set it.
	Overloaded bool
	Load       Load
}

// Permille is a fraction in thousandths, from 0 to 1000.
type Permille uint16

// Load describes a host's resource usage.
type Load struct {
	CPU      Permille // busy share of all cores
	Memory   Permille // share of memory that is not available
	Disk     Permille // used share of the data directory's file system
	Load1    uint32   // one-minute load average, in hundredths
	Cores    uint32
	MemoryMB uint32 // total memory, in MiB
	DiskMB   uint32 // size of the data directory's file system, in MiB
	Pressure Pressure
}

// Pressure is the share of the last ten seconds in which some task was stalled on a resource,
// according to the kernel's pressure stall information.
type Pressure struct {
	Known           bool // the kernel provides pressure information
	CPU, Memory, IO Permille
}

// Flags of an encoded Meta. A build ignores the flags that it does not support.
const (
	metaPressure = 1 << iota // Pressure.Known
	metaOverloaded
)

// appendMeta encodes m, in fewer than maxMeta bytes.
func appendMeta(b []byte, m Meta) []byte {
	var flags byte
	if m.Load.Pressure.Known {
		flags |= metaPressure
	}
	if m.Overloaded {
		flags |= metaOverloaded
	}
	b = append(b, metaVersion, flags)
	b = binary.BigEndian.AppendUint64(b, m.Incarnation)
	for _, v := range m.varints() {
		b = binary.AppendUvarint(b, uint64(*v))
	}
	for _, p := range m.permilles() {
		b = binary.BigEndian.AppendUint16(b, uint16(*p))
	}
	return b
}

func (m *Meta) varints() [5]*uint32 {
	return [...]*uint32{&m.Format, &m.Load.Load1, &m.Load.Cores, &m.Load.MemoryMB, &m.Load.DiskMB}
}

func (m *Meta) permilles() [6]*Permille {
	l := &m.Load
	return [...]*Permille{&l.CPU, &l.Memory, &l.Disk, &l.Pressure.CPU, &l.Pressure.Memory, &l.Pressure.IO}
}

var errMeta = errors.New("metadata is truncated or out of range")

// parseMeta decodes the output of appendMeta from this or a newer build.
func parseMeta(b []byte) (Meta, error) {
	var m Meta
	if len(b) > maxMeta || len(b) < 10 {
		return Meta{}, errMeta
	}
	if b[0] != metaVersion {
		return Meta{}, fmt.Errorf("unsupported metadata version %d", b[0])
	}
	m.Load.Pressure.Known = b[1]&metaPressure != 0
	m.Overloaded = b[1]&metaOverloaded != 0
	m.Incarnation = binary.BigEndian.Uint64(b[2:])
	b = b[10:]
	for _, v := range m.varints() {
		x, n := binary.Uvarint(b)
		if n <= 0 || x > 1<<32-1 {
			return Meta{}, errMeta
		}
		*v = uint32(x)
		b = b[n:]
	}
	for _, p := range m.permilles() {
		if len(b) < 2 {
			return Meta{}, errMeta
		}
		*p = Permille(binary.BigEndian.Uint16(b))
		b = b[2:]
		if *p > 1000 {
			return Meta{}, errMeta
		}
	}
	return m, nil
}

// significantChange reports whether b differs enough from a to be published.
func significantChange(a, b Meta) bool {
	far := func(x, y Permille) bool { return max(x, y)-min(x, y) >= 50 }
	if a.Format != b.Format || a.Incarnation != b.Incarnation || a.Overloaded != b.Overloaded ||
		a.Load.Cores != b.Load.Cores || a.Load.Pressure.Known != b.Load.Pressure.Known {
		return true
	}
	if a.Load.MemoryMB != b.Load.MemoryMB || a.Load.DiskMB != b.Load.DiskMB {
		return true
	}
	before := a.permilles()
	after := b.permilles()
	for i := range before {
		if far(*before[i], *after[i]) {
			return true
		}
	}
	// Publish the load average in steps of 0.5 per core, and in larger steps when it is high.
	step := max(50*b.Load.Cores, 50, a.Load.Load1/2)
	return max(a.Load.Load1, b.Load.Load1)-min(a.Load.Load1, b.Load.Load1) >= step
}
