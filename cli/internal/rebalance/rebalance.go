// Package rebalance asks the cluster to spread its Pods, and prints the progress.
package rebalance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// leaderWait is how long Run retries while the cluster has no leader.
const leaderWait = 15 * time.Second

// Run rebalances until no move is left, and continues after a change of leader. It prints a line
// for each move and a summary. It returns an error if a move failed.
func Run(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, req *skeinv1.RebalanceRequest) error {
	p := &progress{session: s, counts: map[string]int{}, lastHeard: s.Now()}
	for backoff := cmdutil.InitialBackoff; ; backoff = min(2*backoff, cmdutil.MaxBackoff) {
		err := p.follow(ctx, cluster, req)
		switch {
		case err == nil:
			return p.summarize(req)
		case ctx.Err() != nil:
			return &clierr.Failure{Message: "stopped rebalancing; the moves in progress are canceled", Code: clierr.ExitCanceled}
		case !client.IsTransient(err) || len(p.counts) == 0 || req.GetDryRun() || s.Now().Sub(p.lastHeard) > leaderWait:
			return err
		}
		client.Sleep(ctx, backoff) // the next call reports a cancellation
	}
}

type progress struct {
	session   *cmdutil.Session
	counts    map[string]int // by state
	lastHeard time.Time      // the end of the last call that the leader answered
}

func (p *progress) follow(ctx context.Context, cluster *client.Cluster, req *skeinv1.RebalanceRequest) error {
	stream, err := cluster.Rebalance(ctx, req)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error
	for heard := false; ; heard = true {
		m, err := stream.Receive()
		if heard {
			p.lastHeard = p.session.Now()
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		p.print(m)
	}
}

func (p *progress) print(m *skeinv1.RebalanceResponse) {
	p.counts[m.GetState()]++
	w := p.session.Text()
	text := "pod " + m.GetPod() + " from " + m.GetFrom() + " to " + m.GetTo()
	switch m.GetState() {
	case "planned":
		text = "would move " + text
	case "started":
		w = p.session.Stderr
		text = "moving " + text
	case "moved":
		text = "moved " + text
	case "failed":
		text = "cannot move " + text + ": " + m.GetReason()
	default:
		text = "not moved from " + m.GetFrom() + ": " + m.GetReason()
	}
	ref := m.GetWorkload()
	fmt.Fprintln(w, textutil.Sanitize(ref.GetKind()+" "+ref.GetNamespace()+"/"+ref.GetName()+": "+p.session.QualifyIn(ref.GetNamespace(), text)))
}

func (p *progress) summarize(req *skeinv1.RebalanceRequest) error {
	pods := func(state string) string {
		if p.counts[state] == 1 {
			return "1 Pod"
		}
		return fmt.Sprint(p.counts[state], " Pods")
	}
	text := "moved " + pods("moved")
	switch {
	case p.counts["failed"] > 0:
		return clierr.Failed(`run "skein events -A" for details`, "%s, but failed to move %s", text, pods("failed"))
	case req.GetDryRun() && p.counts["planned"] > 0:
		text = "would move " + pods("planned") + " (dry run)"
	case p.counts["moved"] > 0:
	case p.counts["skipped"] > 0:
		text = "no Pod can be moved safely"
	default:
		text = "no Pod needs to move"
	}
	_, err := fmt.Fprintln(p.session.Stdout, text)
	return err
}
