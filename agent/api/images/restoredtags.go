package images

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// A push moves the next apply of a project to the new image, unless an undo has followed it. A backup has
// no release history, so a restore records instead which pushes the restored projects do not run.

// annotationPassedOver holds, for each namespace, the time of the push that its applies ignore.
const annotationPassedOver = "compose.skein.dev/passed-over"

func passedOverBy(img object.Object) map[string]time.Time {
	times := map[string]time.Time{}
	if stored := kind.JSONAnnotation[map[string]time.Time](img, annotationPassedOver); stored != nil {
		maps.Copy(times, *stored)
	}
	return times
}

// isPassedOver reports whether a restore has overridden the last push of an image for a project.
func isPassedOver(img *object.Image, namespace string) bool {
	at, recorded := passedOverBy(img)[namespace]
	return recorded && at.Equal(pushedAt(img))
}

// KeepRestoredDigests makes the next apply of a restored project keep the digests that it runs, until their
// tags are pushed again. saved has the images of the backup. It must follow RestorePushTimes.
func (s *Server) KeepRestoredDigests(ctx context.Context, namespace string, saved []*object.Image) error {
	rows := s.Cfg.Consensus.Store()
	for _, img := range saved {
		live := object.ImageOf(rows, img.Spec.Reference)
		if live == nil || live.Spec.Registry || live.Spec.Digest != img.Spec.Digest || isPassedOver(live, namespace) {
			continue
		}
		owner, ref := object.SplitImage(img.Spec.Reference)
		if owner != "" && owner != namespace {
			continue
		}

		running, err := runningDigests(rows, namespace, ref)
		if err != nil {
			return err
		}
		if len(running) == 0 || slices.Contains(running, live.Spec.Digest) {
			continue
		}

		err = s.annotate(ctx, img.Spec.Reference, func(obj object.Object) {
			times := passedOverBy(obj)
			times[namespace] = pushedAt(live).UTC()
			kind.SetJSONAnnotation(obj, annotationPassedOver, times)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
