package image

import (
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// PartState is the stage that a layer has reached.
type PartState string

// The states of a layer, in order.
const (
	StateWaiting    PartState = "waiting"
	StatePulling    PartState = "pulling"
	StateDownloaded PartState = "here"
	StateUnpacking  PartState = "unpacking"
	StateReady      PartState = "ready"
)

// Part is the progress of one layer.
type Part struct {
	Digest     string
	State      PartState
	Done, Size int64  // bytes present and total bytes
	Fetched    int64  // bytes downloaded by this Fetch
	From       string // source of the download, if any
}

// Progress tracks a Fetch. It may be read concurrently. The zero value is ready to use, and a nil
// *Progress ignores updates.
type Progress struct {
	mu    sync.Mutex
	order []digest.Digest
	parts map[digest.Digest]*Part
}

// Parts returns the progress of each layer, lowest first. It is empty until the manifest is known.
func (p *Progress) Parts() []Part {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make([]Part, 0, len(p.order))
	for _, d := range p.order {
		out = append(out, *p.parts[d])
	}
	return out
}

// expect resets p to the given layers.
func (p *Progress) expect(layers []ocispec.Descriptor) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.order = nil
	p.parts = map[digest.Digest]*Part{}
	for _, l := range layers {
		if p.parts[l.Digest] == nil { // the empty layer may occur several times
			p.order = append(p.order, l.Digest)
			p.parts[l.Digest] = &Part{Digest: l.Digest.String(), State: StateWaiting, Size: l.Size}
		}
	}
}

func (p *Progress) update(d digest.Digest, f func(*Part)) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if part := p.parts[d]; part != nil {
		f(part)
	}
}

func (p *Progress) set(d digest.Digest, state PartState, done int64, from string) {
	p.update(d, func(part *Part) {
		part.State = state
		part.Done = done
		if from != "" {
			part.From = from
		}
	})
}

// meter returns a writer that counts the downloaded bytes of a blob, starting at offset.
func (p *Progress) meter(d digest.Digest, offset int64) *progressWriter {
	p.set(d, StatePulling, offset, "")
	return &progressWriter{progress: p, digest: d, n: offset}
}

// progressWriter counts the bytes written to it. Its setSource method accepts a nil receiver.
type progressWriter struct {
	progress *Progress
	download *download // nil if readers cannot follow the download
	digest   digest.Digest
	n        int64
}

func (m *progressWriter) Write(b []byte) (int, error) {
	m.n += int64(len(b))
	if m.download != nil {
		m.download.grow(m.n)
	}
	m.progress.update(m.digest, func(part *Part) {
		part.Done = m.n
		part.Fetched += int64(len(b))
	})
	return len(b), nil
}

func (m *progressWriter) done() int64 { return m.n }

func (m *progressWriter) setSource(name string) {
	if m != nil {
		m.progress.set(m.digest, StatePulling, m.n, name)
	}
}
