package agent

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/observe/notify"
)

func (a *Agent) newNotifier() *notify.Notifier {
	return notify.New(notify.Config{
		Name: a.cfg.Name, Consensus: a.raft, Problems: a.problems, Voters: a.votersByReach, Send: a.api.Notifications.Send,
		QuorumFile: filepath.Join(a.cfg.DataDir, "quorum-incident.json"), Now: a.cfg.Host.Now, Logger: a.log,
	})
}

// problems returns the problems that "skein status" shows to an administrator.
func (a *Agent) problems(ctx context.Context) ([]notify.Problem, error) {
	o, err := a.api.Diagnoser.Overview(backend.WithCaller(ctx, backend.RootCaller(a.cfg.Name, backend.RoleAdmin)))
	if err != nil {
		return nil, err
	}
	if o.Leader == "" { // leadership has just ended
		return nil, context.Canceled
	}
	out := make([]notify.Problem, len(o.Problems))
	for i, p := range o.Problems {
		out[i] = notify.Problem{
			ID: p.ID, Namespace: p.Namespace, Object: p.Object, Summary: p.Summary, Cause: p.Cause, Remedy: p.Remedy,
			Since: p.Since, Transient: p.Transient, Final: p.Final,
		}
	}
	return out, nil
}

func (a *Agent) votersByReach() (reachable, unreachable []string) {
	members, _, err := a.raft.Members()
	if err != nil {
		return nil, nil // Raft is shutting down
	}
	health := a.peers.Health()
	for _, m := range members {
		switch {
		case !m.Voter:
		case m.Name == a.cfg.Name || health[m.Name].State == "alive":
			reachable = append(reachable, m.Name)
		default:
			unreachable = append(unreachable, m.Name)
		}
	}
	slices.Sort(reachable)
	slices.Sort(unreachable)
	return reachable, unreachable
}
