package consensus

import (
	"context"
	"time"
)

// simFault is a fault to inject. It is chosen with a probability proportional to its weight.
type simFault struct {
	weight int
	inject func(*simulation)
}

var simFaults = []simFault{
	{8, func(s *simulation) { s.inject(s.pick(), "is killed", func(m *simHost) { m.kill(false) }) }},
	{8, func(s *simulation) { s.inject(s.pick(), "loses power", func(m *simHost) { m.kill(true) }) }},
	{8, func(s *simulation) {
		s.inject(s.leaderHost(), "(leader) loses power", func(m *simHost) { m.kill(true) })
	}},
	{4, func(s *simulation) {
		for _, m := range s.nodes {
			if s.random.IntN(3) > 0 {
				s.inject(m, "loses power together with other nodes", func(m *simHost) { m.kill(true) })
			}
		}
	}},
	{20, func(s *simulation) {
		for _, m := range s.nodes {
			if m.alive() == nil && s.random.IntN(2) == 0 {
				s.inject(m, "starts", func(m *simHost) { m.start(false) })
			}
		}
	}},
	{4, func(s *simulation) {
		s.inject(s.pick(), "has a slow disk", func(m *simHost) { m.disk.Slow(500 * time.Millisecond) })
	}},
	{4, func(s *simulation) {
		s.inject(s.leaderHost(), "(leader) has a stalled disk", func(m *simHost) { m.disk.Hang() })
	}},
	{3, func(s *simulation) {
		s.inject(s.pick(), "has a stalled disk", func(m *simHost) { m.disk.Hang() })
	}},
	{3, func(s *simulation) { s.inject(s.pick(), "has a full disk", func(m *simHost) { m.disk.Full() }) }},
	{2, func(s *simulation) {
		s.inject(s.leaderHost(), "(leader) has a read-only disk", func(m *simHost) { m.disk.ReadOnly() })
	}},
	{4, func(s *simulation) {
		s.inject(s.leaderHost(), "(leader) is isolated", func(m *simHost) { s.net.Isolate(m.name) })
	}},
	{4, func(s *simulation) { s.inject(s.pick(), "is isolated", func(m *simHost) { s.net.Isolate(m.name) }) }},
	{5, func(s *simulation) {
		to := s.pick()
		s.inject(s.pick(), "cannot reach "+to.name, func(m *simHost) { s.net.Cut(m.name, to.name) })
	}},
	{3, func(s *simulation) { s.logf("links are slow and lossy"); s.net.Delay(80*time.Millisecond, 0.1) }},
	{8, func(s *simulation) { s.logf("disks and links are healed"); s.heal() }},
	{10, func(s *simulation) { s.changeVoters() }},
	{3, func(s *simulation) { s.handOver() }},
}

func (s *simulation) inject(m *simHost, what string, do func(*simHost)) {
	if m == nil {
		return
	}
	s.logf("%s %s", m.name, what)
	do(m)
}

func (s *simulation) leaderHost() *simHost {
	if l := s.leader(); l != nil {
		return l.owner
	}
	return nil
}

// injectFaults injects the given number of random faults.
func (s *simulation) injectFaults(faults int) {
	sum := 0
	for _, f := range simFaults {
		sum += f.weight
	}
	for range faults {
		n := s.random.IntN(sum)
		for _, f := range simFaults {
			n -= f.weight
			if n < 0 {
				f.inject(s)
				break
			}
		}
		time.Sleep(time.Duration(50+s.random.IntN(2000)) * time.Millisecond)
	}
}

// changeVoters promotes, demotes or re-adds a random member, as a user or the voter planner might.
// It always leaves at least three voters.
func (s *simulation) changeVoters() {
	l := s.leader()
	if l == nil {
		return
	}
	members, index, err := l.Members()
	if err != nil {
		return
	}
	voters := 0
	for _, m := range members {
		if m.Voter {
			voters++
		}
	}
	m := members[s.random.IntN(len(members))]
	remove := s.random.IntN(4) == 0
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		var err error
		what := "is promoted"
		switch {
		case !m.Voter && remove:
			what = "is removed and added again"
			if err = l.Remove(ctx, m.Name, index); err == nil {
				time.Sleep(time.Second)
				s.within(2*time.Minute, "re-adding "+m.Name, func() bool {
					l := s.leader()
					if l == nil {
						return false
					}
					ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
					defer cancel()
					return l.AddNonvoter(ctx, m.Name, 0) == nil
				})
			}
		case !m.Voter:
			err = l.AddVoter(ctx, m.Name, index)
		case voters > 3 && m.Name != l.owner.name:
			what = "is demoted"
			err = l.Demote(ctx, m.Name, index)
		default:
			return
		}
		s.logf("%s %s: %v", m.Name, what, err)
		if err == nil {
			s.counts.changes.Add(1)
		}
	})
}

func (s *simulation) handOver() {
	l := s.leader()
	to := s.pick()
	if l == nil || to == l.owner {
		return
	}
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		s.logf("transfer leadership to %s: %v", to.name, l.TransferLeadership(ctx, to.name))
	})
}
