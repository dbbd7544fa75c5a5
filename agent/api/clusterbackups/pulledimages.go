package clusterbackups

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/imagerule"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// A registry that is down must not hold up a restore for long.
const (
	imageCheckTimeout  = 10 * time.Second
	imageChecksTimeout = time.Minute
)

// A pulledImage is an image from a registry. A backup has only its digest.
type pulledImage struct {
	tag, digest string
	pinned      bool // the workload requests the digest; otherwise it follows the cluster's record of the tag
	exact       bool // a node does not fall back to the tag
	private     bool // the workload has pull secrets, which the check cannot use
}

// checkPulledImages warns about the workloads that will not run the version that wrote their data.
func (r *restore) checkPulledImages(ctx context.Context, saved []*manifest.Saved) {
	ctx, cancel := context.WithTimeout(ctx, imageChecksTimeout)
	defer cancel()

	records := all[*object.Image](r.objects)
	users := map[pulledImage][]string{}
	var images []pulledImage
	for _, s := range saved {
		written := r.created[s.Key()] || r.req.GetReplace()
		if !written || hasEnded(s) {
			continue
		}
		for _, img := range pulledImages(s, records) {
			if users[img] == nil {
				images = append(images, img)
			}
			users[img] = append(users[img], describe(s.Object))
		}
	}

	if len(images) == 0 {
		return
	}

	held := r.images.HeldDigests(ctx)
	for _, img := range images {
		r.checkPulledImage(ctx, img, held[img.digest], summarize(slices.Compact(users[img]), ", "))
	}
}

func (r *restore) checkPulledImage(ctx context.Context, img pulledImage, held bool, users string) {
	current := object.ImageOf(r.Cfg.Consensus.Store(), img.tag)
	moved := current != nil && current.Spec.Digest != img.digest
	if moved && !img.pinned && !r.replacesImages() {
		r.warn("image %s has another digest in this cluster than in the backup (%s), so %s will run another version on the restored data", img.tag, img.digest, users)
		return
	}
	if held {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, imageCheckTimeout)
	defer cancel()
	switch err := r.images.CheckRegistry(ctx, object.EarlierImage(img.tag, img.digest)); {
	case err == nil:
	case img.private || !backend.HasCode(err, connect.CodeNotFound):
		r.warn("cannot check that the backup's digest of image %s still exists; if it does not, %s may not start, or may run another version: %s", img.tag, users, r.ErrorText(ctx, err))
	case img.exact:
		r.warn("the registry no longer has the backup's digest of image %s (%s), so %s cannot start until you choose another version", img.tag, img.digest, users)
	default:
		r.warn("the registry no longer has the backup's digest of image %s (%.19s), so %s will run the tag's current version", img.tag, img.digest, users)
	}
}

// pulledImages returns the images from registries that a workload starts with. records holds the
// Images of the backup.
func pulledImages(s *manifest.Saved, records []*object.Image) (out []pulledImage) {
	workload := s.Object
	if s.Start != nil {
		workload = s.Start.Revision
	}
	template, ok := object.PodTemplateOf(workload)
	if !ok {
		return nil
	}
	pod := &corev1.Pod{Spec: *template.Spec}
	pod.Annotations = template.Meta.Annotations

	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		tag, digest, exact := strings.Cut(podspec.FamiliarImage(c.Image), "@")
		digest = cmp.Or(digest, object.PinnedImage(pod, c.Name))
		exact = exact || imagerule.NeedsExact(workload)
		pinned := digest != ""
		for _, name := range []string{object.NamespaceImage(s.Key().Namespace, tag), tag} {
			if i := slices.IndexFunc(records, func(r *object.Image) bool { return r.Spec.Reference == name }); i >= 0 {
				digest = cmp.Or(digest, records[i].Spec.Digest)
			}
		}

		pushed := slices.ContainsFunc(records, func(r *object.Image) bool { return r.Spec.Digest == digest && !r.Spec.Registry })
		if digest != "" && !pushed {
			out = append(out, pulledImage{tag: tag, digest: digest, pinned: pinned, exact: exact, private: len(pod.Spec.ImagePullSecrets) > 0})
		}
	}
	return out
}
