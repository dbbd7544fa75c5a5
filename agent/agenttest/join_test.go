package agenttest

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
)

// exitError waits for m's agent to exit and returns its error.
func (c *Cluster) exitError(m *Machine) error {
	<-m.proc.done
	return m.proc.err
}

// A node that is configured to initialize a cluster may have done so long ago and had its disk
// replaced since. It must join the existing cluster instead of forming a second one.
func TestInitWithNewDiskJoinsExistingCluster(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		others := []string{"10.0.0.77:7373", c.machines[1].addr.String(), c.machines[2].addr.String()} // nothing listens on the first address
		m := c.add(99, t.TempDir())
		m.start(true, others, "")
		var usage *agent.UsageError
		if err := c.exitError(m); !errors.As(err, &usage) || !strings.Contains(usage.Hint, "skein token create") {
			c.fail("without a token: got error %v, want a hint about joining", err)
		}
		m.start(true, others, c.token)
		c.eventually(time.Minute, "the node has joined", func() string {
			if !slices.Contains(c.readyNodes(), m.Name) {
				return "the node is not ready"
			}
			return ""
		})
		var clusters []string
		for _, m := range []*Machine{c.machines[0], m} {
			id, err := identity.Load(filepath.Join(m.dir, "identity"))
			if err != nil {
				c.fail("%v", err)
				return
			}
			clusters = append(clusters, id.ClusterID())
		}
		if clusters[0] != clusters[1] {
			c.fail("there are two clusters: %v", clusters)
		}
	})
}

func TestJoinStopsOnPermanentRejection(t *testing.T) {
	t.Parallel()
	inCluster(t, 1, func(c *Cluster) {
		first := []string{c.machines[0].addr.String()}
		for name, tt := range map[string]struct{ token, name, want string }{
			"truncated token":     {c.token[:len(c.token)/2], "", "malformed token"},
			"duplicate node name": {c.token, c.machines[0].Name, "skein node rm " + c.machines[0].Name},
		} {
			m := c.add(99, t.TempDir())
			if tt.name != "" {
				m.Name = tt.name
			}
			m.start(false, first, tt.token)
			var usage *agent.UsageError
			if err := c.exitError(m); !errors.As(err, &usage) || !strings.Contains(usage.Text+usage.Hint, tt.want) {
				c.fail("%s: got error %v, want %q", name, err, tt.want)
			}
		}
		c.machines = c.machines[:1]
	})
}

// A node verifies its peers against its cached Nodes, and updates that cache from the leader.
func TestReturningNodeFollowsLeaderThatJoinedMeanwhile(t *testing.T) {
	t.Parallel()
	inCluster(t, 4, func(c *Cluster) {
		c.advance(30 * time.Second) // the leader selects three voters
		away := c.machines[slices.IndexFunc(c.machines, func(m *Machine) bool { return !c.isVoter(m) })]
		c.awaitHealthy(away)
		replaced := c.machines[slices.IndexFunc(c.machines, func(m *Machine) bool { return c.isVoter(m) && m != c.leader() })]
		seed := c.leader().addr.String()
		newcomer := c.add(99, t.TempDir())
		c.isolate(away)
		newcomer.start(false, []string{seed}, c.token)
		c.PowerOff(replaced)
		if !c.eventually(2*time.Minute, "the new node leads", func() string {
			if !c.isVoter(newcomer) {
				return "it is not a voter"
			}
			c.transfer(c.t.Context(), newcomer)
			if c.leader() != newcomer {
				return "another node leads"
			}
			return ""
		}) {
			return
		}
		c.restore()
		c.eventually(time.Minute, away.Name+" is ready", func() string {
			if !slices.Contains(c.readyNodes(), away.Name) {
				return "it is not ready"
			}
			return ""
		})
	})
}
