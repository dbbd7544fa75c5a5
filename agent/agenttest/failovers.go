package agenttest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// moveVolumes moves volumes between nodes while their Pods write to them.
func (u *users) moveVolumes(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		if random.IntN(8) > 0 {
			u.call(ctx, random, number, func(context.Context, *apiClient) {}) // idle
			continue
		}
		claim := fmt.Sprintf("data-%s-%d", stateful, random.IntN(statefulReplicas))
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
			last, err := moveVolume(ctx, p, claim)
			u.cluster.trace.add("user", "%d moved %s: %v, %v", number, claim, last, err)
		})
	}
}

// moveVolume runs a volume move until it finishes or its stream fails.
func moveVolume(ctx context.Context, p *apiClient, claim string) (last *skeinv1.AwaitResponse, err error) {
	stream, err := p.MoveVolume(ctx, &skeinv1.MoveVolumeRequest{Claim: claim, TimeoutMs: 5000})
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close() }() // Receive returns the relevant error
	for {
		message, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return last, nil
		}
		if err != nil || message.GetDone() {
			return message, err
		}
		last = message
	}
}

// replicatedVolumes returns the volumes that m owns and that have a replica on another ready node.
func (c *Cluster) replicatedVolumes(m *Machine) (out []*corev1.PersistentVolume) {
	ready := c.readyNodes()
	for _, v := range allVolumes(c.stores.latest()) {
		if storage.VolumeNode(v.PersistentVolume) == m.Name && slices.ContainsFunc(v.state.Replicas, func(replica storage.VolumeReplica) bool {
			return !replica.At.IsZero() && replica.Node != m.Name && slices.Contains(ready, replica.Node)
		}) {
			out = append(out, v.PersistentVolume)
		}
	}
	return out
}

const (
	// failoverAfter is the delay before automatic failover, for claims that enable it.
	failoverAfter = time.Minute
	// failoverSlack is the extra time allowed for failure detection, lease expiry and a leader
	// election.
	failoverSlack = 45 * time.Second
	// startupSyncTimeout is how long a restarted node waits for the cluster before it starts Pods.
	startupSyncTimeout = 3 * time.Second
)

// failOver takes down a node that owns volumes and checks that they fail over to their replicas.
// Failover is automatic if the claims enable it. Otherwise a user requests it and confirms that the
// node is off.
func (c *Cluster) failOver(random *rand.Rand) {
	var victim *Machine
	for _, m := range c.up() {
		if len(c.replicatedVolumes(m)) > 0 && (victim == nil || random.IntN(2) == 0) {
			victim = m
		}
	}
	if victim == nil || len(c.up()) < len(c.machines) {
		return
	}
	c.failOverFrom(victim, random)
}

func (c *Cluster) failOverFrom(victim *Machine, random *rand.Rand) {
	switch mode := random.IntN(4); {
	case c.autoFailover && mode == 0: // the node keeps running, so its Pods must be fenced
		c.isolate(victim)
	case c.autoFailover && mode == 1:
		c.Pause(victim)
	default:
		c.PowerOff(victim)
	}
	if c.autoFailover {
		c.withoutDrains(func() {
			c.within(failoverAfter+failoverSlack, "the volumes of "+victim.Name+" fail over automatically", func() string {
				if volumes := c.replicatedVolumes(victim); len(volumes) > 0 {
					return volumes[0].Spec.ClaimRef.Name + " has not failed over; " + c.lastEvent(volumes[0].Spec.ClaimRef.Name)
				}
				return ""
			})
		})
	} else {
		for _, v := range c.replicatedVolumes(victim) {
			c.forceFailover(victim, v)
		}
	}
	if random.IntN(2) == 0 {
		c.advance(5 * time.Second)
	}
	if random.IntN(2) == 0 { // the node is unaware of the failover and must not write to its stale data
		c.isolate(victim)
		c.Start(victim)
		c.advance(2 * startupSyncTimeout)
	}
	c.heal()
	c.Start(victim)
	c.awaitHealthy(victim)
}

// interruptMove starts a volume move and, at a random point, kills or powers off one of the nodes
// involved. The move must either complete or be aborted.
func (c *Cluster) interruptMove(random *rand.Rand) {
	if len(c.up()) < len(c.machines) {
		return
	}
	var moved *corev1.PersistentVolume
	for _, m := range c.machines {
		if volumes := c.replicatedVolumes(m); len(volumes) > 0 {
			moved = volumes[random.IntN(len(volumes))]
		}
	}
	if moved == nil {
		return
	}
	from := storage.VolumeNode(moved)
	ctx, stop := context.WithTimeout(c.t.Context(), callTimeout)
	defer stop()
	done := make(chan struct{})
	at := c.machines[random.IntN(len(c.machines))]
	go func() {
		defer close(done)
		p := c.newClient(51, at)
		defer p.close()
		last, err := moveVolume(ctx, p, moved.Spec.ClaimRef.Name)
		c.trace.add("user", "moved %s from %s: %v, %v", moved.Spec.ClaimRef.Name, from, last, err)
	}()
	c.advance(time.Duration(random.IntN(4000)) * time.Millisecond)
	stop()
	<-done
	victim := c.leader()
	if move := c.pendingMove(moved.Name); move != nil && random.IntN(3) > 0 {
		victim = c.machine([]string{from, move.To}[random.IntN(2)])
	}
	if victim == nil {
		return
	}
	if random.IntN(2) == 0 {
		c.Kill(victim)
	} else {
		c.PowerOff(victim)
	}
	c.advance(time.Duration(random.IntN(4000)) * time.Millisecond)
	c.Start(victim)
	c.awaitHealthy(victim)
	c.within(time.Minute, "the move of "+moved.Spec.ClaimRef.Name+" has ended", func() string {
		if move := c.pendingMove(moved.Name); move != nil && !move.Drain { // ignore moves started by a drain
			return fmt.Sprintf("%+v", *move)
		}
		return ""
	})
}

// pendingMove returns the volume's move in progress, or nil.
func (c *Cluster) pendingMove(name string) *storage.VolumeMove {
	for _, v := range allVolumes(c.stores.latest()) {
		if v.Name == name {
			return v.state.Move
		}
	}
	return nil
}

func (c *Cluster) machine(name string) *Machine {
	for _, m := range c.machines {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// lastEvent returns the reason and message of a claim's most recent Event.
func (c *Cluster) lastEvent(claim string) string {
	var last *corev1.Event
	for _, e := range decoded[corev1.Event](c.stores.latest(), object.KindEvent) {
		if e.InvolvedObject.Name == claim && (last == nil || e.LastTimestamp.After(last.LastTimestamp.Time)) {
			last = e
		}
	}
	if last == nil {
		return "no events"
	}
	return last.Reason + ": " + last.Message
}

var replicaTimePattern = regexp.MustCompile(`is from (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC`)

// forceFailover fails a volume over, confirming that its node is off, and checks the reported
// replica time against the ledger.
func (c *Cluster) forceFailover(m *Machine, v *corev1.PersistentVolume) {
	c.within(time.Minute, v.Spec.ClaimRef.Name+" fails over to its replica", func() string {
		if !slices.ContainsFunc(c.replicatedVolumes(m), func(now *corev1.PersistentVolume) bool { return now.Name == v.Name }) {
			return "" // an earlier request succeeded, or the volume failed over with its group
		}
		others := c.up()
		p := c.newClient(50, others[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout)
		defer cancel()
		res, err := p.FailoverVolume(ctx, &skeinv1.FailoverVolumeRequest{Claim: v.Spec.ClaimRef.Name, NodeIsOff: true})
		c.trace.add("user", "confirmed that %s is off and failed over %s: %s, %v", m.Name, v.Spec.ClaimRef.Name, res.GetMessage(), err)
		if err != nil {
			return err.Error()
		}
		match := replicaTimePattern.FindStringSubmatch(res.GetMessage())
		if match == nil {
			c.fail("the failover response does not include the replica's time: %s", res.GetMessage())
		} else if !c.data.copiedAt(v.Name, match[1]) {
			c.fail("%s has no replica from the time in the failover response: %s", v.Name, res.GetMessage())
		}
		return ""
	})
}

// copiedAt reports whether a replica of the volume was taken at the given time, to the second.
func (l *ledger) copiedAt(id, timestamp string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := range l.record(id).replicaData {
		if time.UnixMilli(at).UTC().Format(time.DateTime) == timestamp {
			return true
		}
	}
	return false
}
