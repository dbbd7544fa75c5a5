// Package notify reports the cluster's problems to the configured targets: once when a problem has
// lasted, and once when it ends. Related problems that begin together share these messages.
//
// The leader samples the problems and runs one sender for each target, so that a slow target delays
// no other. A sender commits an incident before it sends the first message, and commits again after
// the target has accepted it. A message is therefore repeated, with the same ID, only if the leader
// changes between these steps or the acknowledgment is lost. Without a leader nothing can be
// committed, so one voter reports the loss of quorum by itself.
package notify

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	sampleInterval = 10 * time.Second
	// sampleDuty stretches the interval in large clusters, so that sampling takes at most this
	// fraction of the time.
	sampleDuty        = 20
	heartbeatInterval = time.Minute
	minBackoff        = 5 * time.Second
	maxBackoff        = 2 * time.Minute
)

// A Problem is a condition that may become an incident. See diagnose.Problem for the fields.
type Problem struct {
	ID, Namespace, Object, Summary, Cause, Remedy string
	Headline, Advice, Group                       string
	Impacts                                       []cluster.Impact
	Log                                           []string
	Since                                         time.Time
	Transient, Final, Sustained, Dated, Outage    bool
	// Notice is set for an event, which is reported in a single message: that of its Cause if
	// possible, and otherwise at once. Its ID must identify the occurrence.
	Notice bool
	// Early is set if the problem may be reported only in the message about a related one.
	Early bool
	// Expected is set if the problem only keeps its incident open, if it has one.
	Expected bool
}

// Consensus provides the replicated state and commits changes to it.
type Consensus interface {
	Store() *state.Store
	Commit(ctx context.Context, txn *logv1.Txn) (uint64, error)
	CaughtUp() bool
	Leader() string
	LeaderChanged() <-chan struct{}
}

// Config holds the dependencies of a Notifier.
type Config struct {
	Name      string
	Consensus Consensus
	Problems  func(context.Context) ([]Problem, error)
	// Voters returns the voters, divided into those that this node can reach, which includes itself,
	// and the others. Both lists are sorted.
	Voters func() (reachable, unreachable []string)
	// Send makes one attempt to deliver a message.
	Send       func(context.Context, *cluster.NotificationTarget, *delivery.Message) error
	QuorumFile string // records a reported loss of quorum until its resolution is sent
	Now        func() time.Time
	Logger     *slog.Logger
}

// A Notifier sends the notifications of one node. It starts no timer unless a target exists, or
// a node or a workload is failing.
type Notifier struct {
	cfg Config
	log *slog.Logger
}

// New returns a Notifier.
func New(cfg Config) *Notifier {
	return &Notifier{cfg: cfg, log: cfg.Logger.With("component", "notify")}
}

// Lead reports problems and sends heartbeats until ctx is done. It must run only on the leader.
func (n *Notifier) Lead(ctx context.Context, _ uint64) error {
	watch := n.cfg.Consensus.Store().Changed(state.Selector{Kind: cluster.KindNotificationTarget})
	defer watch.Close()
	var running sync.WaitGroup
	defer running.Wait()
	senders := map[string]*sender{} // by UID
	var jobs deletedJobs
	defer jobs.close()
	record := n.newRecorder()
	defer record.watched.Close()

	var next <-chan time.Time
	due := false // next has fired
	for {
		current := map[string]*sender{}
		hasTarget := false
		for _, t := range n.targets() {
			s := senders[string(t.UID)]
			if s == nil {
				s = n.startSender(ctx, t, &running)
			}
			delete(senders, string(t.UID))
			current[string(t.UID)] = s
			hasTarget = hasTarget || t.Spec.Type != delivery.Heartbeat
		}
		for _, removed := range senders {
			removed.stop()
		}

		senders = current
		switch recording := record.needsSamples(); {
		case !hasTarget && !recording:
			next = nil
			jobs.close()
			record.pause()
		case next != nil:
		case !hasTarget && !due: // leave the CPU to the failover
			next = time.After(sampleInterval)
		default:
			start := time.Now()
			if s, ok := n.sample(ctx, senders, &jobs); ok {
				record.observe(ctx, s, !hasTarget)
			}
			next = time.After(min(max(sampleInterval, sampleDuty*time.Since(start)), settleTime/2))
		}

		due = false
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-record.watched.C():
		case <-next:
			next = nil
			due = true
		}
	}
}

func (n *Notifier) sample(ctx context.Context, senders map[string]*sender, jobs *deletedJobs) (_ sample, ok bool) {
	problems, err := n.cfg.Problems(ctx)
	if err != nil {
		if ctx.Err() == nil {
			n.log.Warn("cannot determine the cluster's problems", "err", err)
		}
		return sample{}, false
	}
	problems = jobs.addTo(problems, n.cfg.Consensus.Store(), n.cfg.Now())
	// With one time for all senders, an incident has the same ID at targets with the same delay.
	current := sample{problems: problems, silences: n.silences(), now: time.Now(), wall: n.cfg.Now()}
	for _, s := range senders {
		s.observe(current)
	}
	return current, true
}

// targets returns the targets that are not paused.
func (n *Notifier) targets() []*cluster.NotificationTarget {
	return slices.DeleteFunc(list[cluster.NotificationTarget](n, cluster.KindNotificationTarget), func(t *cluster.NotificationTarget) bool { return t.Spec.Paused })
}

func (n *Notifier) silences() []*cluster.NotificationSilence {
	return list[cluster.NotificationSilence](n, cluster.KindNotificationSilence)
}

func list[T any](n *Notifier, kind string) (out []*T) {
	for _, row := range n.cfg.Consensus.Store().List(kind, "", "") {
		obj, err := object.Decode[T](row)
		if err != nil {
			n.log.Warn("cannot decode object", "key", row.Key, "err", err)
			continue
		}
		out = append(out, obj)
	}
	return out
}

// sleep waits for d, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func backoff(failures int) time.Duration { return min(minBackoff<<min(failures, 8), maxBackoff) }
