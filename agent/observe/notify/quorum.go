package notify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
)

// quorumAfter is how long a voter must be without a leader. It exceeds the time that gossip needs
// to agree on the survivors, and the time that a returning node needs to find the leader.
const quorumAfter = 45 * time.Second

const quorumProblem = "cluster:quorum"

// An outage is a loss of quorum that this node reports.
type outage struct {
	Incident cluster.Incident `json:"incident"`
	Notified map[string]bool  `json:"notified"` // targets that await the resolution
}

// Run reports the loss and the return of quorum until ctx is done. It runs on every node. Among the
// voters that can reach each other, only the one whose name sorts first reports.
func (n *Notifier) Run(ctx context.Context) error {
	watch := n.cfg.Consensus.Store().Changed(state.Selector{Kind: cluster.KindNotificationTarget})
	defer watch.Close()
	current := n.loadOutage()
	var leaderless time.Time // monotonic; zero while there is a leader
	for failures := 0; ; {
		changed := n.cfg.Consensus.LeaderChanged()
		var retry <-chan time.Time
		if n.cfg.Consensus.Leader() != "" {
			leaderless = time.Time{}
		} else if leaderless.IsZero() {
			leaderless = time.Now()
		}
		switch {
		case current != nil:
		case leaderless.IsZero() || len(n.targets()) == 0:
		default:
			if time.Since(leaderless) >= quorumAfter {
				current = n.newOutage(time.Since(leaderless))
			}
			retry = time.After(minBackoff)
		}
		if current != nil {
			if !leaderless.IsZero() {
				current.Incident.Ended = metav1.Time{}
			} else if current.Incident.Ended.IsZero() {
				current.Incident.Ended = metav1.NewTime(n.cfg.Now())
			}

			retry = nil
			if !n.report(ctx, current) {
				retry = time.After(backoff(failures))
				failures++
			} else {
				failures = 0
				if leaderless.IsZero() {
					current = nil
				}
			}
			n.saveOutage(current)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-watch.C(): // after a restart, the targets may appear late
		case <-retry:
		}
	}
}

// newOutage returns nil unless this node must report the outage.
func (n *Notifier) newOutage(age time.Duration) *outage {
	reachable, unreachable := n.cfg.Voters()
	now := n.cfg.Now()
	if len(reachable) == 0 || reachable[0] != n.cfg.Name ||
		slices.ContainsFunc(n.silences(), func(s *cluster.NotificationSilence) bool { return s.Spec.Covers("", "", now) }) {
		return nil
	}
	why := "the voters cannot elect a leader; check their disks and the network between them"
	if len(unreachable) > 0 {
		why = fmt.Sprintf("voter %s cannot reach %s; bring them back online. Only if they are permanently lost, run \"skeind recover\" on %[1]s",
			n.cfg.Name, strings.Join(unreachable, ", "))
	}
	return &outage{Notified: map[string]bool{}, Incident: cluster.Incident{
		// The index keeps the ID stable if another voter takes over.
		ID: incidentID(quorumProblem, fmt.Sprint(n.cfg.Consensus.Store().StoreID(), n.cfg.Consensus.Store().Index())), Problem: quorumProblem,
		Summary: "the cluster has lost quorum: " + why, Remedy: "skein status", Since: metav1.NewTime(now.Add(-age)),
		Effects: []string{"Pods on the remaining nodes keep running, but changes are rejected and no Pods are rescheduled", "no other problems are reported until there is a leader"},
	}}
}

// report sends the due messages of an outage, and reports whether none remain. A target that has
// missed the beginning of an outage that has ended gets neither message, because this node may
// merely have been cut off from a healthy cluster.
func (n *Notifier) report(ctx context.Context, o *outage) (done bool) {
	var mu sync.Mutex
	var sending sync.WaitGroup
	ended := !o.Incident.Ended.IsZero()
	notified := maps.Clone(o.Notified)
	done = !ended || n.cfg.Consensus.CaughtUp() // otherwise targets may be missing from the store
	for _, t := range n.targets() {
		if t.Spec.Type == delivery.Heartbeat || notified[t.Name] != ended {
			continue
		}
		in := o.Incident
		in.Sent = ended
		if ended {
			in.Effects = nil
		}
		sending.Go(func() {
			err := n.cfg.Send(ctx, t, dueMessages([]cluster.Incident{in}, t.Spec.Label)[0])
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				n.log.Warn("cannot deliver notification", "target", t.Name, "err", err)
			}
			if err != nil && !errors.As(err, new(*delivery.PartialError)) {
				done = false
				return
			}
			o.Notified[t.Name] = !ended
		})
	}
	sending.Wait()
	return done || ended && n.cfg.Now().Sub(o.Incident.Ended.Time) > maxQueued
}

func (n *Notifier) loadOutage() *outage {
	data, err := os.ReadFile(n.cfg.QuorumFile)
	var o outage
	if err != nil || json.Unmarshal(data, &o) != nil || o.Notified == nil {
		return nil // a damaged file costs at most a duplicate or a resolution
	}
	return &o
}

// saveOutage records o, which may be nil. The record lets the agent send the resolution after a
// restart, which "skeind recover" requires.
func (n *Notifier) saveOutage(o *outage) {
	var err error
	if o == nil {
		err = os.Remove(n.cfg.QuorumFile)
	} else if data, marshalErr := json.Marshal(o); marshalErr != nil {
		err = marshalErr
	} else {
		err = os.WriteFile(n.cfg.QuorumFile, data, 0o600)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Warn("cannot record the loss of quorum", "err", err)
	}
}
