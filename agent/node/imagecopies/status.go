package imagecopies

import (
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/object"
)

// Status returns the lines that "skein status" prints for pushed images. inUse reports whether a
// workload needs an image, and is called only for images that no node has.
func (r *Replicator) Status(inUse func(object.ImageSpec) bool) (problems, notes []string, err error) {
	inv, err := Read(r.cfg.Store())
	if err != nil {
		return nil, nil, err
	}
	r.observe(inv)
	r.mu.Lock()
	single := map[string]singleCopy{}
	for digest, s := range r.single {
		single[digest] = singleCopy{since: s.since, lastErr: s.lastErr}
	}
	r.mu.Unlock()

	for _, img := range inv.Images {
		line := func(format string, args ...any) string {
			return "image " + img.Reference + ": " + fmt.Sprintf(format, args...)
		}
		up, down := inv.Holders(img)
		s, isSingle := single[img.Digest]
		switch {
		case len(up) == 0 && len(down) > 0:
			problems = append(problems, line("The image is %s. Bring the node back, or push the image again.", OnlyOnDown(down)))
		case len(up) == 0 && inUse(img):
			problems = append(problems, line("No node has a complete copy of the image. Push it again."))
		case len(up) == 0:
			notes = append(notes, line("No node has a complete copy of the image. Push it again, or run \"skein image rm %s\".", img.Reference))
		case len(up) > 1 || !isSingle:
		case s.lastErr != nil:
			problems = append(problems, line("The image is only on %s. The second copy failed: %v", up[0], s.lastErr))
		case time.Since(s.since) >= gracePeriod:
			problems = append(problems, line("The image is only on %s. The second copy is not complete yet.", up[0]))
		default:
			notes = append(notes, line("Copying the image from %s to a second node.", up[0]))
		}
	}
	return problems, notes, nil
}
