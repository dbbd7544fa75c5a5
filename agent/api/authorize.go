package api

import (
	"context"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
)

// authorized returns an interceptor that enforces and audits the permissions in procedures. The
// handler receives no message that the caller is not authorized for.
func authorized(s *backend.Server) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			proc, declared := procedures[spec.Procedure]
			if !declared {
				return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "permission denied: %s declares no permissions", spec.Procedure)
			}
			if proc.public {
				return next(ctx, spec, stream)
			}
			g := &guardedStream{ServerStream: stream, proc: proc, plan: planner{ctx: ctx, server: s, action: proc.action, redact: proc.redact}}
			g.immediate = spec.StreamType != connect.StreamTypeUnary && connectCalls[spec.Procedure].verb != write
			if err := g.open(); err != nil {
				s.AuditResult(ctx, proc.action, err)
				return err
			}
			err := next(ctx, spec, g)
			if g.denial != nil { // the handler may have reworded it
				return g.denial
			}
			g.audit(err)
			return err
		}
	}
}

// A guardedStream authorizes the first message of a call before the handler sees it.
type guardedStream struct {
	connect.ServerStream
	proc      procedure
	plan      planner
	immediate bool // audit when the call is authorized, because it may run for hours

	checked, audited bool
	denial           error
}

// open makes the checks that need no message.
func (g *guardedStream) open() error {
	ctx := g.plan.ctx
	s := g.plan.server
	if g.proc.targets == nil {
		g.plan.add(g.proc.action)
		return s.Authorize(ctx, g.proc.action)
	}
	c := backend.CallerFrom(ctx)
	z := s.Store.Authorizer()
	a := g.proc.action
	switch {
	case c.Unverified:
	case !g.proc.anyKind && z.AllowedSomewhere(c.User, a):
		return nil
	case g.proc.anyKind && slices.ContainsFunc(similarVerbs(a), func(verb string) bool { return z.MayUseVerb(c.User, verb) }):
		return nil
	}
	return s.Denial(ctx, a)
}

// similarVerbs returns the verbs that a call with the given example action may turn out to need.
func similarVerbs(a authz.Attributes) []string {
	if a.IsRead() {
		return []string{"get", "list", "watch", "create"} // Drain needs create, unless root shuts down its own node
	}
	return []string{a.Verb, "patch"}
}

func (g *guardedStream) Receive(msg any) error {
	if g.denial != nil {
		return g.denial
	}
	if err := g.ServerStream.Receive(msg); err != nil || g.checked {
		return err
	}
	g.checked = true
	if g.proc.targets != nil {
		g.proc.targets(&g.plan, msg)
		if g.plan.err != nil {
			g.denial = g.plan.err
			return g.denial
		}
		for _, a := range g.plan.actions {
			g.denial = g.plan.server.Authorize(g.plan.ctx, a)
			if g.denial != nil {
				g.record(a, g.denial)
				return g.denial
			}
		}
	}
	if g.immediate {
		g.audit(nil)
	}
	return nil
}

func (g *guardedStream) Send(msg any) error {
	if g.plan.redact {
		msg = g.plan.server.RedactMessage(g.plan.ctx, msg)
	}
	return g.ServerStream.Send(msg)
}

// audit records the call's actions, once.
func (g *guardedStream) audit(result error) {
	if g.audited {
		return
	}
	g.audited = true
	for _, a := range g.plan.actions {
		g.record(a, result)
	}
}

func (g *guardedStream) record(a authz.Attributes, result error) {
	if a.Name == "" {
		a.Name = g.plan.subject
	}
	g.plan.server.AuditResult(g.plan.ctx, a, result)
}
