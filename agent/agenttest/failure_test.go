package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func kinds(failures []failure) (out []failureKind) {
	for _, f := range failures {
		out = append(out, f.kind)
	}
	return out
}

func never() string { return "never" }

func TestWaitsClassifyTheirFailures(t *testing.T) {
	t.Parallel()
	// twoLeaders breaks an invariant during the wait, which must detect it.
	twoLeaders := func(c *Cluster) func() string {
		return func() string {
			c.trace.mu.Lock()
			defer c.trace.mu.Unlock()
			c.trace.leaders[1000] = []string{"a", "b"}
			return "never"
		}
	}
	for _, tt := range []struct {
		name string
		wait func(*Cluster) bool
		want []failureKind
	}{
		{"eventually", func(c *Cluster) bool { return c.eventually(time.Second, "x", never) }, []failureKind{missedDeadline}},
		{"within", func(c *Cluster) bool { return c.within(time.Second, "x", never) }, []failureKind{missedDeadline}},
		{"converges", func(c *Cluster) bool { return c.converges("x", never) }, []failureKind{violation}},
		{"violation during eventually", func(c *Cluster) bool { return c.eventually(time.Second, "x", twoLeaders(c)) }, []failureKind{violation, missedDeadline}},
		{"violation during within", func(c *Cluster) bool { return c.within(time.Second, "x", twoLeaders(c)) }, []failureKind{violation}},
		{"converges after a miss", func(c *Cluster) bool { c.failDeadline("x"); return c.converges("x", never) }, []failureKind{missedDeadline, violation}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			inCluster(t, 1, func(c *Cluster) {
				if tt.wait(c) {
					t.Error("the wait succeeded, want it to fail")
				}
				if got := c.failed(); !cmp.Equal(kinds(got), tt.want) {
					t.Errorf("got failures %v, want kinds %v", got, tt.want)
				}
				c.mu.Lock()
				defer c.mu.Unlock()
				c.failures = nil
			})
		})
	}
}

func TestFailureEndsTrials(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	for _, tt := range []struct {
		name  string
		first trial
		want  []failureKind
	}{
		{"a violation ends the run", func(c *Cluster, _ *rand.Rand, _ *users) {
			c.fail("first")
			c.statefulChecks = []check{func(c *Cluster) { c.fail("second") }}
		}, []failureKind{violation}},
		{"invariants are checked after a miss", func(c *Cluster, _ *rand.Rand, _ *users) {
			c.failDeadline("first")
			c.statefulChecks = []check{func(c *Cluster) { c.fail("second") }}
		}, []failureKind{missedDeadline, violation}},
		{"the history is checked after a miss", func(c *Cluster, _ *rand.Rand, work *users) {
			c.failDeadline("first")
			work.history.end(0, work.history.begin(), request{register: "reg-0"}, response{value: "never written"})
			c.statefulChecks = []check{func(c *Cluster) { c.fail("end the run early") }}
		}, []failureKind{missedDeadline, violation, violation}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			next := func(*Cluster, *rand.Rand, *users) { t.Error("the next trial ran after a failure") }
			if got, _ := simulate(t, scenario{seed: 2, trials: []trial{tt.first, next}}); !cmp.Equal(kinds(got), tt.want) {
				t.Errorf("got failures %v, want kinds %v", got, tt.want)
			}
		})
	}
}

// Three checks recognize log messages or output by their text. If that text changed, the checks
// would silently stop detecting failures.
func TestChecksRecognizeAgentMessages(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			res, err := p.Status(ctx, &skeinv1.StatusRequest{})
			if err == nil && !strings.Contains(res.GetText(), statusHealthy) {
				err = fmt.Errorf("status does not print %q:\n%s", statusHealthy, res.GetText())
			}
			return err
		})
		// If the leader notices the broken stream before enough nodes have missed a heartbeat, it
		// declares the node lost without suspecting it first. That is rare, so a few attempts are
		// enough.
		for range 5 {
			m := c.follower()
			c.PowerOff(m)
			c.advance(5 * time.Second)
			if slices.Contains(c.readyNodes(), m.Name) {
				t.Errorf("%s is still ready without power", m.Name)
			}
			if c.trace.suspicions() > 0 {
				break
			}
			c.Start(m)
			c.eventually(time.Minute, "there are three voters", c.settled)
		}
		if c.trace.suspicions() == 0 {
			t.Error("the trace recorded no suspicion of a node that is powered off")
		}
		c.trace.mu.Lock()
		defer c.trace.mu.Unlock()
		if len(c.trace.leaders) == 0 {
			t.Error("the trace recorded no leader")
		}
	})
}
