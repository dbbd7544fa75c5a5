package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/consensus/consensustest"
	"github.com/skein-dev/skein/consensus/consensustest/history"
	"github.com/skein-dev/skein/consensus/state"
)

// form creates a cluster of three voters and size-3 non-voters.
func (s *simulation) form(size int) {
	for i := range size {
		name := fmt.Sprint("n", i+1)
		m := &simHost{sim: s, name: name, disk: consensustest.NewDisk(s.seed*100 + uint64(i))}
		m.disk.SetLatency(3 * time.Millisecond)
		if s.skipSync && i == 1 {
			m.disk.SkipSyncs()
		}
		s.nodes = append(s.nodes, m)
		m.start(i == 0)
	}
	for i, m := range s.nodes[1:] {
		s.within(20*time.Second, "member "+m.name, func() bool {
			l := s.leader()
			if l == nil {
				return false
			}
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			if i < 2 {
				return l.AddVoter(ctx, m.name, 0) == nil
			}
			return l.AddNonvoter(ctx, m.name, 0) == nil
		})
	}
}

// leader returns the process with the highest term among those that consider themselves the leader.
func (s *simulation) leader() (found *simProcess) {
	term := uint64(0)
	for _, m := range s.nodes {
		if l := m.alive(); l != nil && l.IsLeader() && l.Term() >= term {
			found = l
			term = l.Term()
		}
	}
	return found
}

func (s *simulation) within(d time.Duration, what string, cond func() bool) bool {
	for end := time.Now().Add(d); !cond(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			s.fail("timed out after %v waiting for: %s", d, what)
			return false
		}
	}
	return true
}

// recover clears all faults, then checks that the cluster converges and that no acknowledged write
// was lost.
func (s *simulation) recover(users *simClients) {
	s.heal()
	for _, m := range s.nodes {
		m.start(false)
	}
	time.Sleep(3 * time.Second)
	users.stop()
	s.wg.Wait()
	var index uint64
	ok := s.within(60*time.Second, "a confirmed leader", func() bool {
		l := s.leader()
		if l == nil {
			return false
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		var err error
		index, err = l.ReadIndex(ctx)
		return err == nil
	})
	if !ok {
		return
	}
	for key := range simKeys {
		users.read(0, s.leader(), fmt.Sprint("k", key))
	}
	leader := s.leader()
	want := leader.Store().List(state.AllKinds, "", "")
	for _, m := range s.nodes {
		s.within(60*time.Second, m.name+" to catch up", func() bool { return m.alive() != nil && m.alive().Store().Index() >= index })
		stream := history.NewStream(m.name, nil)
		err := errors.Join(
			stream.Observe(state.Batch{Reset: true, Index: index + 1<<20, Puts: m.alive().Store().List(state.AllKinds, "", "")}),
			stream.Equal(want))
		if err != nil {
			s.fail("stores differ: %v", err)
		}
	}
	users.checkReplicas(leader, want)
}

func (s *simulation) heal() {
	s.net.Heal()
	for _, m := range s.nodes {
		m.disk.Heal()
	}
}
