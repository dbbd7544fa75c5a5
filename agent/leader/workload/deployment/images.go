package deployment

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Revision keeps what its images were when its first Pod ran, as it keeps its
// ConfigMaps: a tag that moves makes no second version of it, and going back to it brings
// back what ran. Its name says nothing of that, and no Pod is replaced for it.

// maxPinReads is how many Pods of a Revision are read in one look for what they run.
const maxPinReads = 3

// pinImages proposes what the Revisions of a Deployment are still to note of their images.
func (d *Controller) pinImages(key state.Key) ([]*logv1.Op, error) {
	type unpinned struct {
		row  *state.Row
		pods []*cache.Pod
	}
	var list []unpinned
	d.Cache.Lock()
	for _, rev := range d.byParent[d.uids[key]] {
		row, ok := d.Store.Get(rev.key)
		if !ok || row.Version != rev.version || rev.pinned {
			continue
		}
		ran := slices.DeleteFunc(d.Cache.ByOwner[rev.uid].Sorted(), func(p *cache.Pod) bool { return p.Phase == corev1.PodPending || p.Phase == "" })
		slices.SortStableFunc(ran, func(a, b *cache.Pod) int { return a.Created.Compare(b.Created) })
		if len(ran) > 0 {
			list = append(list, unpinned{row, ran[:min(len(ran), maxPinReads)]})
		}
	}
	d.Cache.Unlock()
	var ops []*logv1.Op
	for _, u := range list {
		rev, err := object.Decode[object.Revision](u.row)
		if err != nil {
			return nil, err
		}
		for _, p := range u.pods {
			full, err := controller.ReadPod(d.Store, p)
			if err != nil || !object.Pin(rev, full) {
				continue // it has changed meanwhile, and is looked at again, or has not run whole
			}
			op, err := object.Put(rev, u.row.Version)
			if err != nil {
				return nil, err
			}
			ops = append(ops, op)
			break
		}
	}
	return ops, nil
}
