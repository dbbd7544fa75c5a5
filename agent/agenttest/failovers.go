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

// carry takes data from machine to machine, while its Pods write.
func (u *users) carry(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		if random.IntN(8) > 0 {
			u.with(ctx, random, number, func(context.Context, *person) {}) // it rests
			continue
		}
		claim := fmt.Sprintf("data-%s-%d", stateful, random.IntN(statefulRest))
		u.with(ctx, random, number, func(ctx context.Context, p *person) {
			last, err := moveVolume(ctx, p, claim)
			u.cluster.trace.add("user", "%d moved %s: %v, %v", number, claim, last, err)
		})
	}
}

// moveVolume follows a move to its end, or until its stream breaks.
func moveVolume(ctx context.Context, p *person, claim string) (last *skeinv1.AwaitResponse, err error) {
	stream, err := p.MoveVolume(ctx, &skeinv1.MoveVolumeRequest{Claim: claim, TimeoutMs: 5000})
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close() }() // what matters was said by Receive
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

// volumesOf lists the volumes that a machine owns and of which another one that is there has a
// copy.
func (c *Cluster) volumesOf(m *Machine) (out []*corev1.PersistentVolume) {
	ready := c.readyNodes()
	for _, v := range allVolumes(c.stores.best()) {
		if storage.VolumeNode(v.PersistentVolume) == m.Name && slices.ContainsFunc(v.state.Copies, func(has storage.VolumeCopy) bool {
			return !has.At.IsZero() && has.Node != m.Name && slices.Contains(ready, has.Node)
		}) {
			out = append(out, v.PersistentVolume)
		}
	}
	return out
}

const (
	// goneAfter is when the work on a lost node's data goes on by itself, if its claims say so.
	goneAfter = time.Minute
	// goesOnIn is how much longer that may take: the verdict, the leases, and another leader.
	goesOnIn = 45 * time.Second
	// aloneFor is how long a machine that comes back waits for the cluster before it starts Pods.
	aloneFor = 3 * time.Second
)

// failOver takes the power of a machine that has data, and sees that its work goes on from the
// copies: by itself where its claims say so, and else by the word of a person, who looks first
// whether the machine is off.
func (c *Cluster) failOver(random *rand.Rand) {
	var victim *Machine
	for _, m := range c.present() {
		if len(c.volumesOf(m)) > 0 && (victim == nil || random.IntN(2) == 0) {
			victim = m
		}
	}
	if victim == nil || len(c.present()) < len(c.machines) {
		return
	}
	switch how := random.IntN(4); {
	case c.itself && how == 0: // it may go on, and its Pods must not
		c.isolate(victim)
	case c.itself && how == 1:
		c.Pause(victim)
	default:
		c.PowerOff(victim)
	}
	if c.itself {
		c.withoutDrains(func() {
			c.within(goneAfter+goesOnIn, "the work on the data of "+victim.Name+" goes on by itself", func() string {
				if left := c.volumesOf(victim); len(left) > 0 {
					return left[0].Spec.ClaimRef.Name + " is still there; " + c.toldOf(left[0].Spec.ClaimRef.Name)
				}
				return ""
			})
		})
	} else {
		for _, v := range c.volumesOf(victim) {
			c.declareOff(victim, v)
		}
	}
	if random.IntN(2) == 0 {
		c.pass(5 * time.Second)
	}
	if random.IntN(2) == 0 { // it knows of nothing that was decided, and must not write to the data of before
		c.isolate(victim)
		c.Start(victim)
		c.pass(2 * aloneFor)
	}
	c.heal()
	c.Start(victim)
	c.well(victim)
}

// interrupt has data move, and ends the agent of somebody who takes part in it, or takes their power,
// at some moment of that. The move has to come to its end, or to be given up.
func (c *Cluster) interrupt(random *rand.Rand) {
	if len(c.present()) < len(c.machines) {
		return
	}
	var moved *corev1.PersistentVolume
	for _, m := range c.machines {
		if left := c.volumesOf(m); len(left) > 0 {
			moved = left[random.IntN(len(left))]
		}
	}
	if moved == nil {
		return
	}
	from := storage.VolumeNode(moved)
	ctx, stop := context.WithTimeout(c.t.Context(), callPatience)
	defer stop()
	done, at := make(chan struct{}), c.machines[random.IntN(len(c.machines))]
	go func() {
		defer close(done)
		p := c.person(51, at)
		defer p.close()
		last, err := moveVolume(ctx, p, moved.Spec.ClaimRef.Name)
		c.trace.add("user", "moved %s from %s: %v, %v", moved.Spec.ClaimRef.Name, from, last, err)
	}()
	c.pass(time.Duration(random.IntN(4000)) * time.Millisecond)
	stop()
	<-done
	took := c.leader()
	if move := c.moveOf(moved.Name); move != nil && random.IntN(3) > 0 {
		took = c.machine([]string{from, move.To}[random.IntN(2)])
	}
	if took == nil {
		return
	}
	if random.IntN(2) == 0 {
		c.Kill(took)
	} else {
		c.PowerOff(took)
	}
	c.pass(time.Duration(random.IntN(4000)) * time.Millisecond)
	c.Start(took)
	c.well(took)
	c.within(time.Minute, "the data of "+moved.Spec.ClaimRef.Name+" is on its way no more", func() string {
		if move := c.moveOf(moved.Name); move != nil && !move.Drain { // somebody may drain its node
			return fmt.Sprintf("%+v", *move)
		}
		return ""
	})
}

// moveOf is the move of a volume, nil if it stays.
func (c *Cluster) moveOf(name string) *storage.VolumeMove {
	for _, v := range allVolumes(c.stores.best()) {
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

// toldOf is what the last Event of a claim says.
func (c *Cluster) toldOf(claim string) string {
	var last *corev1.Event
	for _, e := range decoded[corev1.Event](c.stores.best(), object.KindEvent) {
		if e.InvolvedObject.Name == claim && (last == nil || e.LastTimestamp.After(last.LastTimestamp.Time)) {
			last = e
		}
	}
	if last == nil {
		return "nothing was told of it"
	}
	return last.Reason + ": " + last.Message
}

var toldMoment = regexp.MustCompile(`is of (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC`)

// declareOff says that a machine is off, and compares what is answered of the copy with what is known
// of it.
func (c *Cluster) declareOff(m *Machine, v *corev1.PersistentVolume) {
	c.within(time.Minute, v.Spec.ClaimRef.Name+" goes on from its copy", func() string {
		if !slices.ContainsFunc(c.volumesOf(m), func(now *corev1.PersistentVolume) bool { return now.Name == v.Name }) {
			return "" // an answer was lost, or it went along with another
		}
		others := c.present()
		p := c.person(50, others[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(c.t.Context(), callPatience)
		defer cancel()
		res, err := p.FailoverVolume(ctx, &skeinv1.FailoverVolumeRequest{Claim: v.Spec.ClaimRef.Name, NodeIsOff: true})
		c.trace.add("user", "%s is off, says a person of %s: %s, %v", m.Name, v.Spec.ClaimRef.Name, res.GetMessage(), err)
		if err != nil {
			return err.Error()
		}
		said := toldMoment.FindStringSubmatch(res.GetMessage())
		if said == nil {
			c.fail("a failover does not tell how old the copy is: %s", res.GetMessage())
		} else if !c.data.copiedAt(v.Name, said[1]) {
			c.fail("no copy of %s was made when a failover says: %s", v.Name, res.GetMessage())
		}
		return ""
	})
}

// copiedAt tells whether a copy was made at a moment, to the second.
func (l *ledger) copiedAt(id, moment string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := range l.account(id).moments {
		if time.UnixMilli(at).UTC().Format(time.DateTime) == moment {
			return true
		}
	}
	return false
}
