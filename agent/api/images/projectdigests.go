package images

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A project keeps the digests of its accepted state. Between releases they are read from the workloads,
// so they follow every rollback, restore and change by hand. The Image of a reference records only the
// requests to move it.

const (
	// annotationBuiltFor holds the namespace whose apply has built a pushed image.
	annotationBuiltFor = "compose.skein.dev/built-for"
	// annotationPulls holds the last pull by a periodic pull policy for each namespace, and under
	// allProjects the last "skein image pull".
	annotationPulls = "compose.skein.dev/pulls"
	allProjects     = "*"
)

// A pull is the digest that a registry returned for a tag at some time.
type pull struct {
	Digest string    `json:"digest"`
	At     time.Time `json:"at"`
}

func pullsOf(img object.Object) map[string]pull {
	pulls := map[string]pull{}
	if stored := kind.JSONAnnotation[map[string]pull](img, annotationPulls); stored != nil {
		maps.Copy(pulls, *stored)
	}
	return pulls
}

// recordPull moves the next apply of a namespace, or of allProjects, to a digest.
func (s *Server) recordPull(ctx context.Context, ref, namespace, digest string) error {
	return s.annotate(ctx, ref, func(live object.Object) {
		pulls := pullsOf(live)
		maps.DeleteFunc(pulls, func(name string, _ pull) bool {
			_, exists := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: name})
			return !exists && name != allProjects
		})
		pulls[namespace] = pull{Digest: digest, At: s.Cfg.Now().UTC()}
		kind.SetJSONAnnotation(live, annotationPulls, pulls)
	})
}

// builtForOther reports whether the apply of another project has pushed an image.
func builtForOther(img *object.Image, namespace string) bool {
	builder := kind.JSONAnnotation[string](img, annotationBuiltFor)
	return builder != nil && *builder != namespace
}

// projectDigest returns the digest that a project gets for a familiar reference without pulling it.
// It returns "" if the project does not use the reference.
func projectDigest(rows *state.Store, namespace, ref string) (string, error) {
	if namespace == "" {
		return "", nil
	}
	h, err := object.ReadHistory(rows, object.ProjectHistoryKey(namespace))
	if err != nil {
		return "", err
	}
	if lastRan := h.Hold.Digest(ref); lastRan != "" {
		img := object.ImageOf(rows, object.ResolveImage(rows, namespace, ref, ""))
		return cmp.Or(requestedSince(img, namespace, h.Hold.Since), lastRan), nil
	}

	digests, err := runningDigests(rows, namespace, ref)
	if err != nil {
		return "", err
	}

	// A release lists no services of other profiles until it ends, but a trial's predecessor lists all.
	recorded := accepted.Digests(h, ref)
	inRelease := !accepted.IsLive(h) && len(recorded) > 0
	isDown := len(digests) == 0
	if inRelease || isDown || h.Trial.Active() {
		digests = recorded
	}
	if len(digests) == 0 {
		return "", nil
	}

	// The services differ after a release that has ended halfway. One of them may have upgraded its
	// files, so none goes back.
	history := referenceHistory{History: accepted.History(h), ref: ref}
	current := slices.MaxFunc(digests, func(a, b string) int { return cmp.Compare(history.since(a), history.since(b)) })
	img := object.ImageOf(rows, object.ResolveImage(rows, namespace, ref, ""))
	if moved := object.ImageFromDocker(rows, namespace, current); moved != nil && predatesMove(img, moved) {
		return current, nil
	}
	return cmp.Or(history.requested(img, current), current), nil
}

// requestedSince returns the digest of a push or a pull for a project after a time, or "". img may be nil.
func requestedSince(img *object.Image, namespace string, since time.Time) string {
	switch {
	case img == nil, builtForOther(img, namespace):
	case img.Spec.Registry && lastPull(img, namespace).At.After(since):
		return lastPull(img, namespace).Digest
	case !img.Spec.Registry && pushedAt(img).After(since):
		return img.Spec.Digest
	}
	return ""
}

// lastPull returns the last pull that concerns a project.
func lastPull(img *object.Image, namespace string) pull {
	pulls := pullsOf(img)
	if own := pulls[namespace]; own.At.After(pulls[allProjects].At) {
		return own
	}
	return pulls[allProjects]
}

// predatesMove reports whether img, which may be nil, was pushed before an image was taken from Docker.
func predatesMove(img, fromDocker *object.Image) bool {
	return img != nil && !img.Spec.Registry && !pushedAt(img).After(pushedAt(fromDocker))
}

// runningDigests returns the digests that the services of a project run for a reference. A task counts
// only if no service uses the reference, because a migration stays complete when its release fails.
func runningDigests(rows *state.Store, namespace, ref string) (digests []string, _ error) {
	inProject := object.LabelIndex(release.LabelProject, namespace)
	for _, workloads := range [][]*state.Row{
		slices.Concat(rows.List(object.KindDeployment, namespace, inProject), rows.List(object.KindDaemonSet, namespace, inProject)),
		rows.List(object.KindCronJob, namespace, inProject),
		rows.List(object.KindJob, namespace, object.LabelIndex(release.LabelComponent, release.ComponentOnce)),
	} {
		for _, row := range workloads {
			pinned, err := pinnedDigests(rows, row)
			if err != nil {
				return nil, err
			}
			for _, written := range slices.Sorted(maps.Keys(pinned)) {
				if podspec.FamiliarImage(written) == ref {
					digests = append(digests, pinned[written])
				}
			}
		}
		if len(digests) > 0 {
			break
		}
	}
	return digests, nil
}

// pinnedDigests returns the digests that a workload runs, by reference. A workload that was rolled back
// still has the template that failed.
func pinnedDigests(rows *state.Store, row *state.Row) (map[string]string, error) {
	workload, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	if target := kind.JSONAnnotation[object.RollbackTarget](workload, object.AnnotationRollbackTarget); target != nil {
		if revision, ok := rows.Get(state.Key{Kind: object.KindRevision, Namespace: row.Key.Namespace, Name: target.Revision}); ok {
			workload, err = object.DecodeAny(revision)
		}
	}
	if err != nil {
		return nil, err
	}

	template, _ := object.PodTemplateOf(workload)
	return object.DigestsByReference(template.Meta.Annotations), nil
}

// A referenceHistory reads the digests of one reference from a project's releases.
type referenceHistory struct {
	*release.History
	ref string
}

// since returns the index of the release that last introduced a digest, or the number of releases if
// none lists it yet.
func (h referenceHistory) since(digest string) int {
	index := len(h.Releases)
	had := false
	for i := range h.Releases {
		digests := accepted.DigestsIn(h.Releases[i].Images, h.ref)
		if len(digests) == 0 {
			continue
		}
		has := slices.Contains(digests, digest)
		if has && !had {
			index = i
		}
		had = has
	}
	return index
}

// requested returns the digest to which a push or a pull of img moves a project that runs current. It
// returns "" if there is no such request, or if a later release has overridden it. img may be nil.
func (h referenceHistory) requested(img *object.Image, current string) string {
	switch {
	case img == nil, builtForOther(img, h.Namespace):
		return ""
	case !img.Spec.Registry:
		// Only an undo or a restore overrides a push. If the oldest release is newer than the push, that
		// undo may have left the history.
		if h.overrides(pushedAt(img), 0) || isPassedOver(img, h.Namespace) {
			return ""
		}
		return img.Spec.Digest
	}

	last := lastPull(img, h.Namespace)
	if h.overrides(last.At, min(h.since(current), len(h.Releases)-1)) {
		return ""
	}
	return last.Digest
}

// overrides reports whether an undo, or the apply with the given index, began after a request.
func (h referenceHistory) overrides(requested time.Time, index int) bool {
	for i := range h.Releases {
		r := &h.Releases[i]
		isApply := i == index && r.Origin != release.Found
		decides := isApply || r.Origin == release.ByUndo
		if decides && r.At.After(requested) {
			return true
		}
	}
	return false
}
