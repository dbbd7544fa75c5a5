package clusterbackups

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// classifyMissing decides about the claims whose data an incomplete backup lacks. A claim that has
// data keeps it, even with Replace. Any other claim names a volume that does not exist, so its Pods
// wait until its data is restored from another backup.
func (r *restore) classifyMissing() error {
	for _, key := range r.missing {
		claim, volume, err := r.current(key)
		switch {
		case err != nil:
			return err
		case volume == nil:
			r.awaitingData[key] = true
			r.out.WithoutData = append(r.out.WithoutData, key.Namespace+"/"+key.Name)
		case storage.IsManaged(volume) && storage.OwnershipOf(volume).New:
			return refuseEmpty(claim)
		default:
			r.keptData[key] = true
			r.unavailable[key] = r.checkVolume(claim, volume) != nil
		}
	}
	return nil
}

func refuseEmpty(claim *corev1.PersistentVolumeClaim) error {
	hint := fmt.Sprintf(`stop its Pods, delete it with "skein volume rm %s%s", and restore again`, claim.Name, backend.ExplicitNamespaceFlag(claim.Namespace))
	return refuse(hint, "the backup lacks the data of %s, and its Pods would start on an empty volume; nothing was changed", describe(claim))
}

// lacksImage reports whether the backup has only the name of a pushed image. An existing image of
// that name is then kept, even with Replace.
func (r *restore) lacksImage(img *object.Image) bool {
	return slices.Contains(r.req.GetMissingImages(), img.Spec.Reference)
}

// listWaiting adds the workloads that cannot start for lack of data to the response.
func (r *restore) listWaiting(saved []*manifest.Saved) {
	for _, s := range saved {
		waits := func(claim state.Key) bool {
			return (r.awaitingData[claim] || r.unavailable[claim]) && usesClaim(s.Object, claim)
		}
		if slices.ContainsFunc(r.missing, waits) {
			r.out.Waiting = append(r.out.Waiting, backend.RefOf(object.KeyOf(s.Object)))
		}
	}
}
