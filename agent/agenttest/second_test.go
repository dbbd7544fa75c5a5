package agenttest

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/identity"
)

// ends waits until the agent of a machine has ended by itself.
func (c *Cluster) ends(m *Machine) error {
	<-m.run.ended
	return m.run.err
}

// A machine that is to begin a cluster may have done so long ago, and have a new
// disk since.
func TestAMachineWithANewDiskBeginsNoSecondCluster(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		others := []string{"10.0.0.77:7373", c.machines[1].addr.String(), c.machines[2].addr.String()} // nobody is at the first
		m := c.add(99, t.TempDir())
		m.start(true, others, "")
		var usage *agent.UsageError
		if err := c.ends(m); !errors.As(err, &usage) || !strings.Contains(usage.Hint, "skein token create") {
			c.fail("without a token it ended with %v, want a hint how to join", err)
		}
		m.start(true, others, c.token)
		c.eventually(time.Minute, "it has joined", func() string {
			if !slices.Contains(c.readyNodes(), m.Name) {
				return "it is not ready"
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

func TestAMachineThatNobodyWillLetInStopsAsking(t *testing.T) {
	t.Parallel()
	inCluster(t, 1, func(c *Cluster) {
		first := []string{c.machines[0].addr.String()}
		for name, tt := range map[string]struct{ token, name, want string }{
			"a token of which half was copied":    {c.token[:len(c.token)/2], "", "malformed token"},
			"a machine of the same name is there": {c.token, c.machines[0].Name, "skein node rm " + c.machines[0].Name},
		} {
			m := c.add(99, t.TempDir())
			if tt.name != "" {
				m.Name = tt.name
			}
			m.start(false, first, tt.token)
			var usage *agent.UsageError
			if err := c.ends(m); !errors.As(err, &usage) || !strings.Contains(usage.Text+usage.Hint, tt.want) {
				c.fail("%s: it ended with %v, want %q", name, err, tt.want)
			}
		}
		c.machines = c.machines[:1]
	})
}
