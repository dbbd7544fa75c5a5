package images

import (
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// noteReleases adds the releases to which an undo can return to the users of their images. note
// records the references of a Pod spec.
func (s *Server) noteReleases(users map[string][]string, note func(namespace string, spec *corev1.PodSpec, user string)) error {
	for _, row := range s.Cfg.Consensus.Store().List(release.KindHistory, "", "") {
		if !s.projectRuns(row.Key.Namespace) {
			continue // "skein down" frees the images
		}
		h, err := object.Decode[release.History](row)
		if err != nil {
			return err
		}

		for _, r := range h.Releases {
			if r.ContentSize == 0 {
				continue
			}
			user := "release/" + strconv.FormatInt(r.Number, 10)
			for _, image := range r.Images {
				note(h.Namespace, &corev1.PodSpec{Containers: []corev1.Container{{Image: image.Reference}}}, user)
				if image.Digest != "" {
					users[image.Digest] = append(users[image.Digest], user)
				}
			}
		}
	}
	return nil
}

// projectRuns reports whether the Compose project of a namespace has a workload.
func (s *Server) projectRuns(namespace string) bool {
	return slices.ContainsFunc(object.Kinds(), func(k object.Kind) bool {
		return k.PodTemplate != nil && len(s.Cfg.Consensus.Store().List(k.Name, namespace, object.LabelIndex(release.LabelProject, namespace))) > 0
	})
}
