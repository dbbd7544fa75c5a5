package verdict

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestEvidenceHasLastSignOfLife(t *testing.T) {
	const ms = time.Millisecond
	silentFor := func(by string, d time.Duration) Event { return Report{Reporter: by, Node: "n2", Epoch: 1, Silent: d} }

	for name, tt := range map[string]struct {
		events []Event
		known  bool
		age    time.Duration // at the time of the events
	}{
		"the latest heartbeat counts": {[]Event{silentFor("n3", 630*ms), silentFor("n4", 480*ms)}, true, 480 * ms},
		"a cleared report does not count": {[]Event{
			silentFor("n5", 100*ms), Report{Reporter: "n5", Node: "n2", Cleared: true}, silentFor("n3", 630*ms), silentFor("n4", 630*ms),
		}, true, 630 * ms},
		"a heartbeat takes precedence over a closed stream": {[]Event{silentFor("n3", 3*time.Second), StreamClosed{"n2"}}, true, 3 * time.Second},
		"only a closed stream":                              {[]Event{StreamClosed{"n2"}}, true, 0},
		"reports without a valid duration":                  {[]Event{silentFor("n3", 0), silentFor("n4", -time.Hour)}, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t, five()...).wait(5 * time.Second)
			var want time.Time
			if tt.known {
				want = s.now.Add(-tt.age)
			}
			for _, ev := range tt.events {
				s.do(ev)
			}

			s.wait(250*ms).answer("n2", Silent, 3, Silent).wait(250 * ms)
			actions := s.m.Step(s.now, Probed{ID: s.last["n2"].ID, Self: Silent, Confirmed: true, Helpers: map[string]Outcome{"n3": Silent}})
			if len(actions) != 1 {
				t.Fatalf("got actions %+v, want a verdict", actions)
			}
			if got, ok := actions[0].(Declare); !ok || !got.Evidence.LastHeard.Equal(want) {
				t.Errorf("got %+v, want a verdict with LastHeard %v", actions[0], want)
			}
		})
	}
}

func TestAnswerExpeditesOnlyConnectedLostNode(t *testing.T) {
	for name, tt := range map[string]struct {
		before []Event
		node   string
		want   []string
	}{
		"lost with an open stream": {nil, "n2", []string{"verify n2 by 3"}},
		"lost without a stream":    {[]Event{StreamClosed{"n2"}}, "n2", nil},
		"healthy":                  {nil, "n3", nil},
		"unknown":                  {nil, "stranger", nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t, five()...).wait(5*time.Second).report("n2", "n3", "n4").dead("n2", 3)
			s.members("n1", "n2=lost", "n3", "n4", "n5")
			for _, ev := range tt.before {
				s.do(ev)
			}

			s.log = nil
			s.wait(800 * time.Millisecond).do(Answered{Node: tt.node})
			if diff := cmp.Diff(tt.want, s.log); diff != "" {
				t.Errorf("actions (-want +got):\n%s", diff)
			}
		})
	}
}
