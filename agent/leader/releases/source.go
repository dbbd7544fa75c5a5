package releases

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A source has the objects and the local files of one version of a project.
type source interface {
	// write stores the source's version of some objects, and deletes others. It can be repeated.
	write(ctx context.Context, user Actor, writes, deletes []release.Change) ([]store.Result, error)
	// files returns the version of the local files in a claim, or nil.
	files(claim string) *skeinv1.LocalFiles
}

// sourceOf returns the desired version of a History's run.
func (r *runner) sourceOf(ctx context.Context, h *history, user Actor) (source, error) {
	if r.source != nil {
		return r.source, nil
	}

	var src source
	var err error
	switch {
	case h.Run.IsUndo():
		src, err = r.savedSource(h, h.Run.Target)
	case len(h.Run.Updates) > 0:
		src, err = r.updatedSource(h)
	default:
		src, err = r.submittedSource(ctx, h, user)
	}
	if err != nil {
		return nil, err
	}

	r.source = src
	return src, nil
}

// submitted is the source of an apply. Its objects are merged with the live ones.
type submitted struct {
	*Controller
	request   *skeinv1.SubmitReleaseRequest
	manifests []manifest.Manifest
}

func (c *Controller) submittedSource(ctx context.Context, h *history, user Actor) (*submitted, error) {
	data, err := c.readSealed(h.Namespace, h.SubmissionName())
	if err != nil {
		return nil, fmt.Errorf("read the release: %w", err)
	}

	s := &submitted{Controller: c, request: &skeinv1.SubmitReleaseRequest{}}
	if err := proto.Unmarshal(data, s.request); err != nil {
		return nil, fmt.Errorf("decode the release: %w", err)
	}

	req := s.request.GetApply()
	parse := manifest.ParseApplied
	if req.GetAllowUnsupported() {
		parse = manifest.ParseSupported
	}
	s.manifests, _, _, err = parse(ctx, req.GetFilename(), req.GetManifest(), req.GetFileLines(), h.Namespace, nil)
	if req.GetAllowUnsupported() {
		s.manifests, _ = c.cfg.Objects().SkipUnavailable(user.Writer, s.manifests)
	}
	return s, err
}

func manifestsFor(all []manifest.Manifest, changes []release.Change) (list []manifest.Manifest) {
	for i := range all {
		if hasChange(changes, refOf(all[i].Key())) {
			list = append(list, all[i])
		}
	}
	return list
}

func (s *submitted) options(deletes []release.Change) store.ApplyOptions {
	// Conflicts were checked at the submission. One that has arisen since must not leave half a release.
	opt := store.ApplyOptions{Force: true, Allow: s.request.GetApply().GetAllow()}
	for _, change := range deletes {
		key := KeyOf(s.request.GetApply().GetNamespace(), change.Ref)
		if !slices.Contains(opt.Remove, key) {
			opt.Remove = append(opt.Remove, key)
		}
	}
	return opt
}

func (s *submitted) write(ctx context.Context, user Actor, writes, deletes []release.Change) ([]store.Result, error) {
	applied, err := s.cfg.Objects().Apply(ctx, user.Writer, manifestsFor(s.manifests, writes), s.options(deletes))
	if err != nil {
		return nil, err
	}
	user.Audit(applied.Results)
	return applied.Results, nil
}

func (s *submitted) files(claim string) *skeinv1.LocalFiles {
	for _, files := range s.request.GetFiles() {
		if files.GetClaim() == claim {
			return files
		}
	}
	return nil
}

// saved is the source of an undo or a rollback. Its objects replace the live ones.
type saved struct {
	*Controller
	namespace string
	release   *release.Release // may be nil
	objects   plan.Objects
}

func (c *Controller) savedSource(h *history, number int64) (*saved, error) {
	objects, err := c.readContent(h, number)
	return &saved{Controller: c, namespace: h.Namespace, release: h.Numbered(number), objects: objects}, err
}

func (s *saved) write(ctx context.Context, user Actor, writes, deletes []release.Change) ([]store.Result, error) {
	for _, change := range deletes {
		if err := s.deleteObject(ctx, user, s.namespace, change); err != nil {
			return nil, err
		}
	}
	if len(writes) == 0 {
		return nil, nil
	}

	live, err := s.projectObjects(s.namespace, projectKinds)
	if err != nil {
		return nil, err
	}

	selected := slices.DeleteFunc(slices.Clone(s.objects), func(obj object.Object) bool { return !hasChange(writes, plan.RefOf(obj)) })
	r, err := newRestoration(selected, live, s.release)
	if err != nil {
		return nil, err
	}

	if err := s.writeAll(ctx, user, r.write); err != nil {
		return nil, err
	}
	return nil, s.restoreRollbacks(ctx, user, selected)
}

func (s *saved) files(claim string) *skeinv1.LocalFiles {
	return filesOf(s.objects.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: claim}))
}
