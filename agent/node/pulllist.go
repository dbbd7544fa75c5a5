package node

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/runtime/image"
)

// An ImagePull tells how far one image is on its way to this node.
type ImagePull struct {
	Image      string // as the Pod names it
	Pods       []types.UID
	Done, All  int   // layers that are here, and in all; none: not known yet
	Bytes      int64 // that are here, compressed
	Size       int64
	Fetched    int64 // bytes that came during this pull
	Took       time.Duration
	From       []string // registries by their host, and nodes, in order
	Over       bool
	Complaint  string
	progress   *image.Progress
	began, end time.Time
}

const (
	// overFor is how long a pull that is over is still told of, for who asks now
	// and then.
	overFor = 5 * time.Second
	// maxComing bounds how many pulls are told of.
	maxComing = 100
)

// A pullList keeps account of the images that are on their way.
type pullList struct {
	mu      sync.Mutex
	pulls   []*ImagePull
	changed chan struct{} // closed when one begins or ends
}

// newPullList returns a pullList without pulls.
func newPullList() *pullList { return &pullList{changed: make(chan struct{})} }

// wake is called with mu held.
func (c *pullList) wake() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Begin takes note of a pull for a Pod.
func (c *pullList) Begin(name string, pod types.UID, progress *image.Progress) *ImagePull {
	p := &ImagePull{Image: name, Pods: []types.UID{pod}, progress: progress, began: time.Now()}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget()
	if len(c.pulls) < maxComing {
		c.pulls = append(c.pulls, p)
		c.wake()
	}
	return p
}

// Finish takes note of how a pull ended, and returns its end.
func (c *pullList) Finish(p *ImagePull, err error) ImagePull {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.Over, p.end = true, time.Now()
	c.wake()
	if err != nil {
		p.Complaint = err.Error()
	}
	return p.look()
}

// forget drops those that are over for long. The caller holds mu.
func (c *pullList) forget() {
	c.pulls = slices.DeleteFunc(c.pulls, func(p *ImagePull) bool { return p.Over && time.Since(p.end) > overFor })
}

// All lists the images that are on their way to this node, and those that just
// came, the first to begin first. Where several Pods wait for one, it is there
// once. changed is closed when one begins or ends.
func (c *pullList) All() (out []ImagePull, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget()
	for _, p := range c.pulls {
		now := p.look()
		at := slices.IndexFunc(out, func(q ImagePull) bool { return q.Image == p.Image })
		if at < 0 {
			out = append(out, now)
			continue
		}
		// The layers are fetched once for both: what the one has the other waits for.
		if out[at].Over && !now.Over || out[at].Over == now.Over && now.Fetched > out[at].Fetched {
			now.Pods = append(slices.Clone(out[at].Pods), now.Pods...)
			out[at] = now
		} else {
			out[at].Pods = append(slices.Clone(out[at].Pods), p.Pods...)
		}
	}
	return out, c.changed
}

// Look tells how far one of the pulls is.
func (c *pullList) Look(p *ImagePull) ImagePull {
	c.mu.Lock()
	defer c.mu.Unlock()
	return p.look()
}

// look sums up how far the layers are. The caller holds mu of the pullList.
func (p *ImagePull) look() ImagePull {
	out := *p
	end := p.end
	if !p.Over {
		end = time.Now()
	}
	out.Took = end.Sub(p.began)
	for _, part := range p.progress.Parts() {
		out.All++
		out.Size += part.Size
		out.Bytes += part.Done
		out.Fetched += part.Fetched
		switch part.State {
		case image.StateHere, image.StateUnpacking, image.StateReady:
			out.Done++
		case image.StateWaiting, image.StatePulling:
		}
		if part.From != "" && !slices.Contains(out.From, part.From) {
			out.From = append(out.From, part.From)
		}
	}
	slices.Sort(out.From)
	return out
}

// Sentence says in one line what came, as the event does.
func (p *ImagePull) Sentence() string {
	text := fmt.Sprintf("pulled image %q in %s: ", p.Image, p.Took.Round(time.Millisecond))
	if p.Fetched == 0 {
		return text + "all its layers were here"
	}
	text += fmt.Sprintf("%.1f of its %.1f MB", float64(p.Fetched)/1e6, float64(p.Size)/1e6)
	if len(p.From) > 0 {
		text += " from " + strings.Join(p.From, ", ")
	}
	return text
}
