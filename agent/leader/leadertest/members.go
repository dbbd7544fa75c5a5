package leadertest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// Members returns the raft membership and its version.
func (w *World) Members() ([]consensus.Member, uint64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.members), w.version, nil
}

// Voters returns the sorted names of the voters, separated by spaces.
func (w *World) Voters() string {
	members, _, _ := w.Members()
	var names []string
	for _, m := range members {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// Prepared returns the nodes that the leader has prepared to become voters, in order.
func (w *World) Prepared() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.prepared)
}

// SetQuorum sets whether a quorum confirms the leader. Transactions commit either way.
func (w *World) SetQuorum(confirmed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noQuorum = !confirmed
}

// fakeRaft implements the leader's interfaces to raft.
type fakeRaft struct{ *World }

func (w fakeRaft) Store() *state.Store { return w.World.Store }

func (w fakeRaft) Confirm(context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.noQuorum {
		return errors.New("no quorum")
	}
	return nil
}

func (w fakeRaft) changeMembers(name string, prev uint64, f func(i int)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if prev != w.version {
		return consensus.ErrMembersChanged
	}
	w.version++
	f(slices.IndexFunc(w.members, func(m consensus.Member) bool { return m.Name == name }))
	return nil
}

func (w fakeRaft) setMember(name string, voter bool) func(int) {
	return func(i int) {
		if i < 0 {
			w.members = append(w.members, consensus.Member{Name: name, Voter: voter})
			return
		}
		w.members[i].Voter = voter
	}
}

func (w fakeRaft) AddNonvoter(_ context.Context, name string, prev uint64) error {
	return w.changeMembers(name, prev, w.setMember(name, false))
}

func (w fakeRaft) AddVoter(_ context.Context, name string, prev uint64) error {
	return w.changeMembers(name, prev, w.setMember(name, true))
}

func (w fakeRaft) Demote(_ context.Context, name string, prev uint64) error {
	return w.changeMembers(name, prev, w.setMember(name, false))
}

func (w fakeRaft) ReplaceVoter(ctx context.Context, old, successor string, prev uint64) error {
	if err := w.AddVoter(ctx, successor, prev); err != nil {
		return err
	}
	return w.Demote(ctx, old, prev+1)
}

func (w fakeRaft) Remove(_ context.Context, name string, prev uint64) error {
	return w.changeMembers(name, prev, func(i int) { w.members = slices.Delete(w.members, i, i+1) })
}

func (w fakeRaft) TransferLeadership(context.Context, string) error {
	return errors.New("leadership transfer is not simulated")
}

func (w fakeRaft) Progress(name string) (consensus.Progress, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.nodes[name]
	return consensus.Progress{LastContact: time.Now()}, m != nil && m.power && m.agent
}

func (w fakeRaft) Prepare(_ context.Context, node string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.prepared = append(w.prepared, node)
	return nil
}
