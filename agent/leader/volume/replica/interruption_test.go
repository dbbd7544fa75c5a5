package replica_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// interruption is how long a node's network may fail without restarting a Pod with a volume.
const interruption = 1500 * time.Millisecond

func (m *mirrorNodes) wantLost(node string) {
	m.T.Helper()
	if c := m.ReadyCondition(node); c.Reason != object.ReasonNodeLost {
		m.T.Fatalf("the Ready condition of %s is %s (%s), want %s", node, c.Status, c.Reason, object.ReasonNodeLost)
	}
}

// reconnect ends an interruption. The nodes answer datagrams at once, but their streams return only
// after TCP's backoff.
func (m *mirrorNodes) reconnect(nodes ...string) {
	for _, node := range nodes {
		m.CloseStreams(node)
		m.AnswerProbes(node)
	}
	m.Sleep(2500 * time.Millisecond)
	for _, node := range nodes {
		m.Restore(node)
	}
}

// excludeMirror makes the proposal of a primary whose mirror does not answer.
func (m *mirrorNodes) excludeMirror(base mirrorstate.Record) mirrorstate.Record {
	m.T.Helper()
	alone := mirrorstate.Proposal{Revision: base.Revision, Term: base.Term, InSync: []string{base.Primary}}
	got, err := m.Leader().ProposeMirror(m.Ctx, base.PrimaryNode(), m.VolumeOf("data").Name, alone)
	if err != nil {
		m.T.Fatal(err)
	}
	return got
}

func TestPrimaryThatCannotReceiveKeepsItsMirrorInSync(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.StopLeader()
		m.Configure(func(cfg *leader.Config) {
			cfg.Answers = func(_ context.Context, node string) bool { return node != primary }
		})
		m.StartLeader()
		m.run(10 * time.Second)

		base := m.record("data")
		alone := mirrorstate.Proposal{Revision: base.Revision, Term: base.Term, InSync: []string{base.Primary}}
		if _, err := m.Leader().ProposeMirror(m.Ctx, primary, m.VolumeOf("data").Name, alone); err == nil {
			t.Error("the leader has accepted the removal of the mirror")
		}

		m.PowerOff(primary)
		m.run(10 * time.Second)
		if got := m.record("data").PrimaryNode(); got != mirror {
			t.Errorf("the primary is on %s, want %s", got, mirror)
		}
	})
}

// A sendOnlyConsensus can stop receiving. Its entries are then still committed, as by a successor.
type sendOnlyConsensus struct {
	controller.Consensus

	cutOff atomic.Bool
}

func (c *sendOnlyConsensus) Confirm(ctx context.Context) error {
	if c.cutOff.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return c.Consensus.Confirm(ctx)
}

func TestLeaderThatCannotReceiveKeepsItsOwnMirrorInSync(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")

		raft := &sendOnlyConsensus{}
		m.StopLeader()
		m.Configure(func(cfg *leader.Config) {
			raft.Consensus = cfg.Consensus
			cfg.Consensus = raft
			cfg.Name = primary
		})
		m.StartLeader()
		m.run(10 * time.Second)

		raft.cutOff.Store(true)
		base := m.record("data")
		alone := mirrorstate.Proposal{Revision: base.Revision, Term: base.Term, InSync: []string{base.Primary}}
		if _, err := m.Leader().ProposeMirror(m.Ctx, primary, m.VolumeOf("data").Name, alone); err == nil {
			t.Error("the leader has accepted the removal of the mirror")
		}

		raft.cutOff.Store(false)
		if m.excludeMirror(base).On(mirror).InSync {
			t.Error("a leader with a quorum cannot remove its own mirror")
		}
	})
}

func TestShortInterruptionCausesNoFailover(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(m *mirrorNodes, primary, mirror string){
		"the primary": func(m *mirrorNodes, primary, _ string) {
			m.PowerOff(primary)
			m.run(interruption)
			m.wantLost(primary)
			m.reconnect(primary)
		},
		"the primary, which then excludes its mirror": func(m *mirrorNodes, primary, _ string) {
			m.PowerOff(primary)
			m.run(interruption)
			m.wantLost(primary)
			m.excludeMirror(m.record("data"))
			m.want("data", primary)
			m.reconnect(primary)
		},
		"the primary, twice": func(m *mirrorNodes, primary, _ string) {
			for range 2 {
				m.PowerOff(primary)
				m.run(interruption)
				m.wantLost(primary)
				m.reconnect(primary)
				m.run(5 * time.Second) // the first wait ends during the second
			}
		},
		"the mirror": func(m *mirrorNodes, primary, mirror string) {
			m.PowerOff(mirror)
			m.run(interruption)
			m.wantLost(mirror)
			m.want("data", primary)
			m.reconnect(mirror)
		},
		"the primary, during an election": func(m *mirrorNodes, primary, mirror string) {
			m.StopLeader()
			m.PowerOff(primary)
			m.CloseStreams(primary)
			m.Configure(func(cfg *leader.Config) { cfg.Name = mirror })
			m.Sleep(300 * time.Millisecond)
			m.StartLeader()
			m.run(interruption - 300*time.Millisecond)
			m.wantLost(primary)
			m.reconnect(primary)
		},
		"the primary, with an election after the verdict": func(m *mirrorNodes, primary, mirror string) {
			m.PowerOff(primary)
			m.Sleep(time.Second)
			m.wantLost(primary)
			m.StopLeader()
			m.CloseStreams(primary)
			m.Configure(func(cfg *leader.Config) { cfg.Name = mirror })
			m.StartLeader()
			m.run(interruption - time.Second)
			m.reconnect(primary)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				primary, mirror := m.deploy("data")
				pod := m.OnlyPod()
				epoch := m.record("data").Epoch

				interrupt(m, primary, mirror)
				m.run(time.Minute)

				m.want("data", primary, mirror)
				m.wantPodOn(primary)
				if got := m.OnlyPod(); got.UID != pod.UID || m.record("data").Epoch != epoch {
					t.Errorf("got Pod %s in epoch %d, want %s in epoch %d", got.Name, m.record("data").Epoch, pod.Name, epoch)
				}
				if events := m.Events("data"); events["FailedOver"]+events["FailoverImpossible"] > 0 {
					t.Errorf("events = %v, want none about a failover", events)
				}
			})
		})
	}
}

func TestMirrorIsPromotedWhenWaitEnds(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		pod := m.OnlyPod()
		before := m.record("data")
		if got := m.Predict(primary).GetWorkloads(); len(got) != 1 || got[0].GetPods()[0].GetDelaySeconds() != 2 {
			t.Errorf("got the prediction %v, want one Pod that moves after 2 s", got)
		}

		m.PowerOff(primary)
		m.Sleep(controller.ReturnWait - leadertest.HeartbeatAge - time.Millisecond)
		m.wantLost(primary)
		m.want("data", primary, mirror)

		m.Sleep(20 * time.Millisecond)
		m.want("data", mirror, primary)
		next := m.OnlyPod()
		if replaced := object.Replaces(next); replaced == nil || replaced.Pod != pod.Name || replaced.Reason != object.ReasonNodeLost {
			t.Errorf("the new Pod replaces %+v, want %s because of its lost node", replaced, pod.Name)
		}

		if got := m.excludeMirror(before); got.PrimaryNode() != mirror || !got.On(mirror).InSync {
			t.Errorf("the old primary's late proposal returned %+v, want the record that deposes it", got)
		}
		m.run(time.Second)
		m.wantPodOn(mirror)
	})
}

func TestPrimaryThatAnswersButNeverConnectsFailsOver(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")

		m.PowerOff(primary)
		m.Sleep(interruption)
		m.CloseStreams(primary)
		m.AnswerProbes(primary)
		m.Sleep(8 * time.Second)
		m.want("data", primary, mirror)

		m.Sleep(time.Second)
		m.want("data", mirror, primary)
	})
}

func TestNewLeaderCompletesWaitAndFailsOver(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.PowerOff(primary)
		m.Sleep(time.Second)
		m.wantLost(primary)

		m.StopLeader()
		m.StartLeader()
		m.run(900 * time.Millisecond)
		m.want("data", primary, mirror)

		m.Sleep(200 * time.Millisecond)
		m.want("data", mirror, primary)
	})
}

// The wait for a node lasts beyond its return, but concerns only a node that is lost.
func TestFailedCopyFailsOverAtOnceAfterInterruption(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.PowerOff(primary)
		m.run(interruption)
		m.reconnect(primary)
		m.run(time.Second)

		m.copyOn(primary, "data").Failed = true
		m.act(primary)
		m.Sleep(100 * time.Millisecond)
		m.want("data", mirror, primary)
	})
}
