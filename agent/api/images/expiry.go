package images

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// expiryInterval is how often the leader applies the rules, if there are any. Tags also age, and
	// lose their users, without a change to an Image.
	expiryInterval = 10 * time.Minute
	// expiryDelay batches the changes of one push or one new rule.
	expiryDelay = 5 * time.Second
)

// ExpiryVerb returns the verb that a request must be authorized for.
func ExpiryVerb(req *skeinv1.ExpireImagesRequest) string {
	if req.GetSet() != nil || req.GetClear() {
		return "delete"
	}
	return "list"
}

// ExpireImages sets or shows expiry rules. RunImageExpiry removes the images.
func (c *imageHandler) ExpireImages(ctx context.Context, req *skeinv1.ExpireImagesRequest) (*skeinv1.ExpireImagesResponse, error) {
	if !c.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	in, err := c.scopeOf(ctx, ExpiryVerb(req), req.GetNamespace())
	if err != nil {
		return nil, err
	}
	changes := req.GetSet() != nil || req.GetClear()
	requested, err := c.requestedRule(req)
	if err != nil {
		return nil, err
	}
	selected, err := c.selectRepositories(in, req.GetRepository(), changes)
	if err != nil {
		return nil, err
	}
	used, err := c.imageUsers()
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ExpireImagesResponse{}
	for _, name := range slices.Sorted(maps.Keys(selected)) {
		r := selected[name]
		rule := r.rule()
		if changes {
			rule = requested
		}
		if changes && !req.GetDryRun() {
			if err := c.setRule(ctx, name, rule); err != nil {
				return nil, err
			}
		}
		entry := &skeinv1.ExpiringRepository{Repository: in.name(name), Tags: int32(min(len(r.tags), math.MaxInt32))}
		if rule != nil {
			entry.Rule = &skeinv1.ImageExpiry{Keep: rule.Keep, OlderThanMs: rule.OlderThan.Milliseconds()}
		}
		for _, img := range r.expired(rule, used, c.Cfg.Now()) {
			entry.Expired = append(entry.Expired, in.name(img.Spec.Reference))
		}
		out.Repositories = append(out.Repositories, entry)
	}
	return out, nil
}

// requestedRule returns the rule that a request sets, or nil.
func (s *Server) requestedRule(req *skeinv1.ExpireImagesRequest) (*expiryRule, error) {
	set := req.GetSet()
	switch {
	case set == nil:
		return nil, nil
	case req.GetClear():
		return nil, backend.BadRequest("a rule cannot be set and removed at once")
	case set.GetKeep() < 1:
		return nil, backend.BadRequest("a rule must keep at least one tag")
	case set.GetOlderThanMs() < 0 || set.GetOlderThanMs() > math.MaxInt64/int64(time.Millisecond):
		return nil, backend.BadRequest("the minimum age is out of range")
	}
	return &expiryRule{Keep: set.GetKeep(), OlderThan: time.Duration(set.GetOlderThanMs()) * time.Millisecond}, nil
}

// selectRepositories returns the named repository. If name is empty and not required, it returns
// all repositories in the scope that have a rule.
func (s *Server) selectRepositories(in scope, name string, required bool) (map[string]repository, error) {
	all, err := repositories(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	if name == "" && !required {
		maps.DeleteFunc(all, func(name string, r repository) bool { return !in.covers(name) || r.rule() == nil })
		return all, nil
	}
	if name == "" || repositoryOf(name) != name {
		return nil, backend.BadRequest("a rule applies to all tags of an image: use its name without a tag")
	}
	ref, err := s.stored(in, name)
	if err != nil {
		return nil, err
	}
	stored := repositoryOf(ref)
	if len(all[stored].tags) == 0 {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `push it first, or list images with "skein image ls"`, "no pushed image is named %s", name)
	}
	return map[string]repository{stored: all[stored]}, nil
}

// setRule stores a rule on every tag of a repository. A nil rule removes it.
func (s *Server) setRule(ctx context.Context, name string, rule *expiryRule) error {
	s.expiry.mu.Lock()
	defer s.expiry.mu.Unlock()
	all, err := repositories(s.Cfg.Consensus.Store())
	if err != nil {
		return err
	}
	for _, img := range all[name].tags {
		if err := s.annotate(ctx, img.Spec.Reference, func(live object.Object) { putRule(live, rule) }); err != nil {
			return err
		}
	}
	return nil
}

func putRule(img object.Object, rule *expiryRule) {
	if rule == nil {
		delete(img.GetAnnotations(), annotationExpiry)
		return
	}
	kind.SetJSONAnnotation(img, annotationExpiry, rule)
}

// recordPush records the time of a push, and gives the tag the rule of its repository.
func (s *Server) recordPush(ctx context.Context, ref, builtFor string) error {
	s.expiry.mu.Lock()
	defer s.expiry.mu.Unlock()
	all, err := repositories(s.Cfg.Consensus.Store())
	if err != nil {
		return err
	}
	return s.annotate(ctx, ref, func(live object.Object) {
		kind.SetJSONAnnotation(live, annotationPushed, s.Cfg.Now().UTC())
		delete(live.GetAnnotations(), annotationBuiltFor)
		if builtFor != "" {
			kind.SetJSONAnnotation(live, annotationBuiltFor, builtFor)
		}
		putRule(live, all[repositoryOf(ref)].rule())
	})
}

// annotate changes the Image of a reference, if it exists.
func (s *Server) annotate(ctx context.Context, ref string, change func(object.Object)) error {
	return s.editImage(ctx, ref, store.Change{Edit: func(live object.Object) (object.Object, error) {
		if live != nil {
			change(live)
		}
		return live, nil
	}})
}

// expiryGuard orders removals, changes to rules and pushes. A push tags the image on a node before
// it is recorded, so the removal of the same tag in between would delete the new image.
type expiryGuard struct {
	mu      sync.Mutex           // held for the removal of one image, and while annotations are written
	pushing map[string]int       // uploads in progress by reference; "" if the archive names the images
	paused  map[string]time.Time // when each pause ends, by restore
}

// protect keeps ref from expiring until release is called.
func (g *expiryGuard) protect(ref string) (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pushing == nil {
		g.pushing = map[string]int{}
	}
	g.pushing[ref]++
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.pushing[ref]--
		if g.pushing[ref] == 0 {
			delete(g.pushing, ref)
		}
	}
}

// RunImageExpiry removes expired images until ctx is done. It is a consensus.Duty. No timer runs
// while there is no rule.
func (s *Server) RunImageExpiry(ctx context.Context, _ uint64) error {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindImage})
	defer watch.Close()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(expiryDelay):
		}
		hasRules, err := s.RemoveExpiredImages(ctx)
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot remove expired images", "err", err)
		}
		var next <-chan time.Time
		if hasRules || err != nil {
			next = time.After(expiryInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-next:
		}
	}
}

// RemoveExpiredImages applies all rules once, and reports whether there are any.
func (s *Server) RemoveExpiredImages(ctx context.Context) (hasRules bool, err error) {
	all, err := repositories(s.Cfg.Consensus.Store())
	if err != nil {
		return false, err
	}
	users := sync.OnceValues(s.imageUsers)
	for _, r := range all {
		rule := r.rule()
		if rule == nil {
			continue
		}
		hasRules = true
		used, err := users()
		if err != nil {
			return true, err
		}
		for _, img := range slices.Backward(r.expired(rule, used, s.Cfg.Now())) {
			if err := s.expire(ctx, img); err != nil {
				return true, fmt.Errorf("remove image %s: %w", img.Spec.Reference, err)
			}
		}
	}
	return hasRules, nil
}

// expire removes an image, unless it has been pushed again or has a new rule or a new user.
func (s *Server) expire(ctx context.Context, img *object.Image) error {
	s.expiry.mu.Lock()
	defer s.expiry.mu.Unlock()
	ref := img.Spec.Reference
	if s.expiry.pushing[ref]+s.expiry.pushing[""] > 0 || s.expiry.isPaused(s.Cfg.Now()) {
		return nil
	}
	all, err := repositories(s.Cfg.Consensus.Store())
	if err != nil {
		return err
	}
	used, err := s.imageUsers()
	if err != nil {
		return err
	}
	r := all[repositoryOf(ref)]
	rule := r.rule()
	if !slices.ContainsFunc(r.expired(rule, used, s.Cfg.Now()), func(due *object.Image) bool { return due.Spec.Reference == ref }) {
		return nil
	}
	if err := s.keepAliases(ctx, ref); err != nil {
		return err
	}
	if err := s.editImage(ctx, ref, store.Change{Delete: &store.DeleteOptions{Direct: true}}); err != nil {
		return err
	}
	// A workload may have been committed between the check and the deletion. The nodes still have
	// the image, so recording it again undoes the deletion.
	if used, err = s.imageUsers(); err != nil || inUse(img, used) {
		return s.reinstate(ctx, img)
	}
	s.removeOnAllNodes(ctx, &skeinv1.GiveUpImagesRequest{References: []string{ref}})
	s.Cfg.Duties.RecordEvent(&corev1.Event{
		InvolvedObject: corev1.ObjectReference{Kind: object.KindImage, APIVersion: object.Group, Name: img.Name, UID: img.UID},
		Type:           corev1.EventTypeNormal, Reason: "ImageExpired",
		Message: fmt.Sprintf("removed unused image %s, pushed %s; its rule keeps the newest %d and those younger than %s",
			ref, pushedAt(img).UTC().Format(time.RFC3339), rule.Keep, rule.OlderThan),
	})
	return nil
}

// reinstate records a deleted Image again.
func (s *Server) reinstate(ctx context.Context, img *object.Image) error {
	return s.editImage(ctx, img.Spec.Reference, store.Change{Edit: func(object.Object) (object.Object, error) {
		out := s.newImage(img.Spec)
		out.Annotations = img.Annotations
		return out, nil
	}})
}
