package imagegc

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/image"
)

// maxNamed is how many images an Event lists by name.
const maxNamed = 5

// round is the result of one collection.
type round struct {
	forced        bool // a pull ran out of space
	seen          bool
	before, after float64 // disk usage fractions
	removed       []image.Image
}

func (r *round) observe(usage float64) {
	if !r.seen {
		r.seen = true
		r.before = usage
	}
	r.after = usage
}

// report records one Event that lists the removed images and the change in disk usage.
func (c *Collector) report(r *round) {
	if len(r.removed) == 0 {
		return
	}
	var names []string
	for _, img := range r.removed {
		name := img.Digest
		if len(img.References) > 0 {
			name = img.References[0]
		}
		names = append(names, name)
	}
	count := "1 unused image"
	if len(names) > 1 {
		count = fmt.Sprintf("%d unused images", len(names))
	}
	list := strings.Join(names[:min(maxNamed, len(names))], ", ")
	if more := len(names) - maxNamed; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	why := "after the retention period"
	if r.forced || r.before >= c.cfg.Policy.High {
		why = "to free disk space"
	}
	c.cfg.Event(corev1.EventTypeNormal, "ImagesRemoved",
		fmt.Sprintf("removed %s %s: %s; disk usage went from %.0f%% to %.0f%%", count, why, list, 100*r.before, 100*r.after))
}

// fail records a warning Event. It records no further Event while the same failure persists.
func (c *Collector) fail(reason, message string) {
	if c.failing != reason {
		c.failing = reason
		c.cfg.Event(corev1.EventTypeWarning, reason, message)
	}
}
