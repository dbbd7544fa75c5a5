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

// A Revision records the image digests that its first Pod ran, just as it keeps copies of its
// ConfigMaps. If a tag moves, all Pods of the Revision still run the same image, and a rollback
// restores the image that ran before. Recording the digests does not change the Revision's name or
// replace any Pod.

// maxPinReads is the maximum number of a Revision's Pods that one sync reads to find its digests.
const maxPinReads = 3

// pinImages returns operations that record image digests on those Revisions of a Deployment that
// have none yet.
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
		started := slices.DeleteFunc(d.Cache.ByOwner[rev.uid].Sorted(), func(p *cache.Pod) bool { return p.Phase == corev1.PodPending || p.Phase == "" })
		slices.SortStableFunc(started, func(a, b *cache.Pod) int { return a.Created.Compare(b.Created) })
		if len(started) > 0 {
			list = append(list, unpinned{row, started[:min(len(started), maxPinReads)]})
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
			pod, err := controller.ReadPod(d.Store, p)
			if err != nil || !runsTemplateImages(pod, rev) || !object.Pin(rev, pod) {
				continue // the Pod has changed, runs other images, or not all of its containers have started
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

// runsTemplateImages reports whether the Pod's containers have the images that the Revision names.
// A webhook may have replaced them.
func runsTemplateImages(pod *corev1.Pod, rev *object.Revision) bool {
	actual := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	template := &rev.Spec.Template.Spec
	for _, want := range slices.Concat(template.InitContainers, template.Containers) {
		if !slices.ContainsFunc(actual, func(c corev1.Container) bool { return c.Name == want.Name && c.Image == want.Image }) {
			return false
		}
	}
	return true
}
