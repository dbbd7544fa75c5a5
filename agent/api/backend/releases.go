package backend

import (
	"cmp"
	"context"
	"strings"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/leader/updates"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Releases runs and undoes releases while this agent is the leader.
type Releases interface {
	SubmitRelease(ctx context.Context, req releases.SubmitRequest) (*skeinv1.SubmitReleaseResponse, error)
	InstallUpdate(ctx context.Context, req updates.InstallRequest) (*skeinv1.SubmitReleaseResponse, error)
	CancelRelease(ctx context.Context, user, namespace, id string) (summary string, _ error)
	RecordRelease(ctx context.Context, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error)
	RecordShownWarnings(ctx context.Context, namespace string, digests []uint32) error
	UndoRelease(ctx context.Context, req undocheck.Request) (*skeinv1.UndoPlan, error)
}

// Submitter returns the identity of the caller, for work that outlasts the call.
func (s *Server) Submitter(ctx context.Context) *release.Submitter {
	c := CallerFrom(ctx)
	return &release.Submitter{
		Name: c.Name, Description: c.Description, Manager: s.Writer(ctx).Name, Impersonator: c.Impersonator, Expires: c.Expires,
		User: c.User.Name, UID: c.User.UID, Groups: c.User.Groups, Extra: c.User.Extra,
	}
}

// ActAs returns the writer for a submitter, with the permissions that the user has now. It fails if the
// submitter's token has expired or has been revoked.
func (s *Server) ActAs(ctx context.Context, who *release.Submitter) (write.Actor, error) {
	if reason := s.lapse(who); reason != "" {
		return write.Actor{}, &store.Error{Reason: store.Forbidden, Message: who.Name + " " + reason, Hint: "run the command again with a valid token"}
	}

	user := authz.User{Name: who.User, UID: who.UID, Groups: who.Groups, Extra: who.Extra}
	ctx = WithCaller(ctx, Caller{User: user, Name: who.Name, Description: who.Description, Impersonator: who.Impersonator})

	writer := s.Writer(ctx)
	writer.Name = who.Manager
	return write.Actor{Writer: writer, Audit: func(results []store.Result) { s.AuditResults(ctx, results, false) }}, nil
}

// lapse returns why the credential of a submitter is no longer valid, or "".
func (s *Server) lapse(who *release.Submitter) string {
	if !who.Expires.IsZero() && s.Cfg.Now().After(who.Expires) {
		return "has expired"
	}

	authenticated := cmp.Or(who.Impersonator, who.User)
	var key state.Key
	if id, ok := strings.CutPrefix(authenticated, "skein:token:"); ok {
		key = state.Key{Kind: object.KindToken, Name: id}
	} else if namespace, name, ok := authz.ParseAccount(authenticated); ok {
		key = state.Key{Kind: object.KindServiceAccount, Namespace: namespace, Name: name}
	} else {
		return "" // root on a node
	}

	row, exists := s.Cfg.Consensus.Store().Get(key)
	recreated := exists && who.Impersonator == "" && row.UID != who.UID
	if !exists || recreated {
		return "has been revoked"
	}
	return ""
}

// ReadsLogs reports whether the caller may see the log lines that a trial has recorded.
func (s *Server) ReadsLogs(ctx context.Context, namespace string) bool {
	return s.Allowed(ctx, authz.Action("get", "", "pods/log").In(namespace, ""))
}
