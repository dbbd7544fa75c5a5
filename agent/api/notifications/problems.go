package notifications

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/observe/notify"
)

// Problems returns the problems that "skein status" shows to an administrator, and the notices.
func (s *Server) Problems(ctx context.Context, diagnoser *diagnose.Diagnoser) ([]notify.Problem, error) {
	o, err := diagnoser.Overview(backend.WithCaller(ctx, backend.RootCaller(s.Cfg.Name, backend.RoleAdmin)))
	if err != nil {
		return nil, err
	}
	if o.Leader == "" { // leadership has just ended
		return nil, context.Canceled
	}
	if err := diagnoser.DescribeIncidents(o); err != nil {
		return nil, err
	}

	var out []notify.Problem
	for _, p := range o.Problems {
		out = append(out, notifiable(p))
	}
	for _, p := range o.Expected {
		expected := notifiable(p)
		expected.Expected = true
		out = append(out, expected)
	}
	for _, p := range o.EarlyProblems {
		early := notifiable(p)
		early.Early = true
		out = append(out, early)
	}
	for i, p := range slices.Concat(o.Notices, o.EarlyNotices) {
		notice := notifiable(p)
		notice.Early = i >= len(o.Notices)
		notice.Notice = true
		out = append(out, notice)
	}
	return out, nil
}

func notifiable(p diagnose.Problem) notify.Problem {
	return notify.Problem{
		ID: p.ID, Namespace: p.Namespace, Object: p.Object, Summary: p.Summary, Cause: p.Cause, Remedy: p.Remedy, Advice: p.Advice, Log: p.Log,
		Since: p.Since, Transient: p.Transient || p.Announced, Final: p.Final, Sustained: p.Sustained, Dated: p.Dated,
		Headline: p.Headline, Group: p.Group, Outage: p.Outage, Impacts: p.Impacts,
	}
}
