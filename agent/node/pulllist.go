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

// ImagePull describes the progress of one image pull on this node.
type ImagePull struct {
	Image       string // the reference in the Pod spec
	Pods        []types.UID
	Done, Total int   // layers present and layers in total; zero until known
	Bytes       int64 // compressed bytes present
	Size        int64
	Fetched     int64 // bytes downloaded by this pull
	Took        time.Duration
	From        []string // source registry hosts and nodes, sorted
	Finished    bool
	Error       string
	progress    *image.Progress
	start, end  time.Time
}

const (
	// finishedPullTTL is how long a finished pull stays listed, for clients that poll.
	finishedPullTTL = 5 * time.Second
	// maxListedPulls bounds the number of listed pulls.
	maxListedPulls = 100
)

// pullList tracks image pulls.
type pullList struct {
	mu      sync.Mutex
	pulls   []*ImagePull
	changed chan struct{} // closed when a pull starts or finishes
}

func newPullList() *pullList { return &pullList{changed: make(chan struct{})} }

// wake notifies watchers. The caller must hold mu.
func (c *pullList) wake() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Begin records the start of a pull for a Pod.
func (c *pullList) Begin(name string, pod types.UID, progress *image.Progress) *ImagePull {
	p := &ImagePull{Image: name, Pods: []types.UID{pod}, progress: progress, start: time.Now()}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.prune()
	if len(c.pulls) < maxListedPulls {
		c.pulls = append(c.pulls, p)
		c.wake()
	}
	return p
}

// Finish records the result of a pull and returns its final state.
func (c *pullList) Finish(p *ImagePull, err error) ImagePull {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.Finished = true
	p.end = time.Now()
	c.wake()
	if err != nil {
		p.Error = err.Error()
	}
	return p.snapshot()
}

// prune drops pulls that finished more than finishedPullTTL ago. The caller must hold mu.
func (c *pullList) prune() {
	c.pulls = slices.DeleteFunc(c.pulls, func(p *ImagePull) bool { return p.Finished && time.Since(p.end) > finishedPullTTL })
}

// All returns the running and recently finished pulls, oldest first. An image that several Pods
// wait for is listed once. changed is closed when a pull starts or finishes.
func (c *pullList) All() (out []ImagePull, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.prune()
	for _, p := range c.pulls {
		current := p.snapshot()
		i := slices.IndexFunc(out, func(q ImagePull) bool { return q.Image == p.Image })
		if i < 0 {
			out = append(out, current)
			continue
		}
		// Pulls of the same image share their layer downloads, so report the most active one.
		if out[i].Finished && !current.Finished || out[i].Finished == current.Finished && current.Fetched > out[i].Fetched {
			current.Pods = append(slices.Clone(out[i].Pods), current.Pods...)
			out[i] = current
		} else {
			out[i].Pods = append(slices.Clone(out[i].Pods), p.Pods...)
		}
	}
	return out, c.changed
}

// Snapshot returns the current progress of p.
func (c *pullList) Snapshot(p *ImagePull) ImagePull {
	c.mu.Lock()
	defer c.mu.Unlock()
	return p.snapshot()
}

// snapshot sums the progress of the layers. The caller must hold pullList.mu.
func (p *ImagePull) snapshot() ImagePull {
	out := *p
	end := p.end
	if !p.Finished {
		end = time.Now()
	}
	out.Took = end.Sub(p.start)
	for _, part := range p.progress.Parts() {
		out.Total++
		out.Size += part.Size
		out.Bytes += part.Done
		out.Fetched += part.Fetched
		switch part.State {
		case image.StateDownloaded, image.StateUnpacking, image.StateReady:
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

// Summary returns a one-line description of a finished pull, as used in the Pulled Event.
func (p *ImagePull) Summary() string {
	text := fmt.Sprintf("pulled image %q in %s: ", p.Image, p.Took.Round(time.Millisecond))
	if p.Fetched == 0 {
		return text + "all layers were already present"
	}
	text += fmt.Sprintf("downloaded %.1f of %.1f MB", float64(p.Fetched)/1e6, float64(p.Size)/1e6)
	if len(p.From) > 0 {
		text += " from " + strings.Join(p.From, ", ")
	}
	return text
}
