package history

import (
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// closureOps returns the operations that make a project's Closure match its trial.
func (c *Catalog) closureOps(h *Copy) ([]*logv1.Op, error) {
	if h.Trial == nil {
		return nil, nil
	}

	key := object.ClosureKey(h.Namespace)
	row, exists := c.term.Store.Get(key)
	stage := h.Trial.Stage()
	if stage == "" && exists {
		return []*logv1.Op{object.Remove(row, c.term.Now())}, nil
	}

	closure := &release.Closure{Claims: h.Trial.AllClaims()}
	if exists {
		stored, err := object.Decode[release.Closure](row)
		if err != nil {
			return nil, err
		}
		closure = stored
	}

	var overlay *release.Overlay
	if h.Trial.Active() && h.Trial.Overlaid {
		overlay = h.Trial.Overlay
	}
	if closure.Stage == stage && reflect.DeepEqual(closure.Overlay, overlay) {
		return nil, nil
	}

	if !exists {
		closure.Namespace = key.Namespace
		closure.Name = key.Name
		closure.Images = h.trialDigests()
		closure.UID = types.UID(c.term.UID())
		closure.CreationTimestamp = controller.Stamp(c.term.Now())
	}
	closure.Stage = stage
	closure.Overlay = overlay
	op, err := object.Put(closure, object.Version(closure))
	return []*logv1.Op{op}, err
}

// trialDigests returns the digests of the images of both versions.
func (h *Copy) trialDigests() (digests []string) {
	for _, image := range slices.Concat(h.Numbered(h.Trial.Previous).Images, h.Head().Images) {
		if image.Digest != "" && !slices.Contains(digests, image.Digest) {
			digests = append(digests, image.Digest)
		}
	}
	return digests
}
