// Package write changes the objects, Pods and local files of a project for a release or an undo. Each
// of its writes can be repeated.
package write

import (
	"cmp"
	"context"
	"errors"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
)

// A Config has the dependencies of a Client. See releases.Config.
type Config struct {
	Objects func() *store.Store
	Files   func() Files
	ActAs   func(context.Context, *release.Submitter) (Actor, error)
}

// A Client changes projects.
type Client struct {
	term      *controller.Term
	live      *observe.Cluster
	histories *history.Catalog
	cfg       Config
}

// New returns a Client for one term.
func New(term *controller.Term, live *observe.Cluster, histories *history.Catalog, cfg Config) *Client {
	return &Client{term: term, live: live, histories: histories, cfg: cfg}
}

// Store returns the Store through which all objects are written.
func (c *Client) Store() *store.Store { return c.cfg.Objects() }

// An Actor writes objects on behalf of a user.
type Actor struct {
	store.Writer
	// Audit records the writes in the audit log.
	Audit func([]store.Result)
}

// ClusterActor returns the Actor for writes that need no rights of a user.
func ClusterActor(name string) Actor {
	writer := store.Cluster(name)
	writer.InOperation = true
	return Actor{Writer: writer, Audit: func([]store.Result) {}}
}

// ActAs returns the Actor for a submitter. If that is nil, the cluster writes under the given name.
func (c *Client) ActAs(ctx context.Context, s *release.Submitter, name string) (Actor, error) {
	if s == nil || c.cfg.ActAs == nil {
		return ClusterActor(name), nil
	}

	user, err := c.cfg.ActAs(ctx, s)
	user.InOperation = true
	return user, err
}

// UndoManager returns the field manager for values that are restored, which never conflict with an apply.
func UndoManager(h *history.Copy) string {
	return ownership.AsUndo(cmp.Or(h.Head(), &release.Release{}).User)
}

// IsTransient reports whether a write may succeed if it is simply repeated.
func IsTransient(ctx context.Context, err error) bool {
	if rejection, ok := errors.AsType[*store.Error](err); ok && rejection.Reason == store.Conflict {
		return true
	}
	return ctx.Err() != nil || controller.IsConflict(err) || errors.Is(err, consensus.ErrNotLeader) || errors.Is(err, consensus.ErrUncertain)
}

// ProblemOf describes a write that was refused.
func ProblemOf(err error) *release.Problem {
	p := &release.Problem{Cause: release.CauseFailed, Message: plan.Clip(store.Cause(err))}
	if invalid, ok := errors.AsType[*manifest.Error](err); ok {
		p.Cause = release.CauseInvalid
		p.Hint = plan.Clip(invalid.Hint)
	}

	if rejection, ok := errors.AsType[*store.Error](err); ok {
		causes := map[store.Reason]release.Cause{store.Forbidden: release.CauseDenied, store.Invalid: release.CauseInvalid}
		p.Cause = cmp.Or(causes[rejection.Reason], release.CauseFailed)
		p.Hint = plan.Clip(rejection.Hint)
	}
	return p
}
