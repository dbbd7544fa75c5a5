package write

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Source has the objects and the local files of one version of a project.
type Source interface {
	// Write stores the source's version of some objects, and deletes others. It can be repeated.
	Write(ctx context.Context, user Actor, writes, deletes []release.Change) ([]store.Result, error)
	// Files returns the version of the local files in a claim, or nil.
	Files(claim string) *skeinv1.LocalFiles
}

// Submitted is the source of an apply. Its objects are merged with the live ones.
type Submitted struct {
	*Client
	request   *skeinv1.SubmitReleaseRequest
	manifests []manifest.Manifest
}

// SubmittedSource returns the objects and files that were submitted for a History's run.
func (c *Client) SubmittedSource(ctx context.Context, h *history.Copy, user Actor) (*Submitted, error) {
	data, err := c.histories.ReadSealed(h.Namespace, h.SubmissionName())
	if err != nil {
		return nil, fmt.Errorf("read the release: %w", err)
	}

	s := &Submitted{Client: c, request: &skeinv1.SubmitReleaseRequest{}}
	if err := proto.Unmarshal(data, s.request); err != nil {
		return nil, fmt.Errorf("decode the release: %w", err)
	}

	req := s.request.GetApply()
	parse := manifest.ParseApplied
	if req.GetAllowUnsupported() {
		parse = manifest.ParseSupported
	}
	s.manifests, _, _, err = parse(ctx, req.GetFilename(), req.GetManifest(), h.Namespace, nil)
	if req.GetAllowUnsupported() {
		s.manifests, _ = c.cfg.Objects().SkipUnavailable(user.Writer, s.manifests)
	}
	return s, err
}

func manifestsFor(all []manifest.Manifest, changes []release.Change) (list []manifest.Manifest) {
	for i := range all {
		if plan.HasChange(changes, observe.RefOf(all[i].Key())) {
			list = append(list, all[i])
		}
	}
	return list
}

func (s *Submitted) options(deletes []release.Change) store.ApplyOptions {
	// Conflicts were checked at the submission. One that has arisen since must not leave half a release.
	opt := store.ApplyOptions{Force: true, Allow: s.request.GetApply().GetAllow()}
	for _, change := range deletes {
		key := observe.KeyOf(s.request.GetApply().GetNamespace(), change.Ref)
		if !slices.Contains(opt.Remove, key) {
			opt.Remove = append(opt.Remove, key)
		}
	}
	return opt
}

func (s *Submitted) Write(ctx context.Context, user Actor, writes, deletes []release.Change) ([]store.Result, error) {
	applied, err := s.cfg.Objects().Apply(ctx, user.Writer, manifestsFor(s.manifests, writes), s.options(deletes))
	if err != nil {
		return nil, err
	}
	user.Audit(applied.Results)
	return applied.Results, nil
}

// DryRun returns the error that Write would return.
func (s *Submitted) DryRun(ctx context.Context, user Actor, writes, deletes []release.Change) error {
	opt := s.options(deletes)
	opt.DryRun = true
	_, err := s.cfg.Objects().Apply(ctx, user.Writer, manifestsFor(s.manifests, writes), opt)
	return err
}

// Objects returns the objects as they were submitted.
func (s *Submitted) Objects() (objects plan.Objects) {
	for i := range s.manifests {
		objects = append(objects, s.manifests[i].Object)
	}
	return objects
}

func (s *Submitted) Files(claim string) *skeinv1.LocalFiles {
	for _, files := range s.request.GetFiles() {
		if files.GetClaim() == claim {
			return files
		}
	}
	return nil
}

// Saved is the source of an undo or a rollback. Its objects replace the live ones.
type Saved struct {
	*Client
	namespace string
	release   *release.Release // may be nil
	Objects   plan.Objects
}

// SavedSource returns the objects and files of a release.
func (c *Client) SavedSource(h *history.Copy, number int64) (*Saved, error) {
	objects, err := c.histories.ReadContent(h, number)
	return &Saved{Client: c, namespace: h.Namespace, release: h.Numbered(number), Objects: objects}, err
}

func (s *Saved) Write(ctx context.Context, user Actor, writes, deletes []release.Change) ([]store.Result, error) {
	for _, change := range deletes {
		if err := s.DeleteObject(ctx, user, s.namespace, change); err != nil {
			return nil, err
		}
	}
	if len(writes) == 0 {
		return nil, nil
	}

	live, err := s.live.ProjectObjects(s.namespace, observe.ProjectKinds)
	if err != nil {
		return nil, err
	}

	selected := slices.DeleteFunc(slices.Clone(s.Objects), func(obj object.Object) bool { return !plan.HasChange(writes, plan.RefOf(obj)) })
	r, err := newRestoration(selected, live, s.release)
	if err != nil {
		return nil, err
	}

	if err := s.writeAll(ctx, user, r.write); err != nil {
		return nil, err
	}
	return nil, s.restoreRollbacks(ctx, user, selected)
}

func (s *Saved) Files(claim string) *skeinv1.LocalFiles {
	return FilesOf(s.Objects.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: claim}))
}
