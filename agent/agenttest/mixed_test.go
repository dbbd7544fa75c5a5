package agenttest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/protocol/compat"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// dockerNetwork is a manifest of a kind that the previous release does not support.
var dockerNetwork = `
apiVersion: skein.dev/v1
kind: DockerNetwork
metadata: {name: ` + (&composenet.Docker{Name: "proxy", Node: "n1"}).ObjectName() + `}
spec: {name: proxy, node: n1}
`

// applyOnce applies a manifest through m and returns the error as a string.
func (c *Cluster) applyOnce(m *Machine, manifest string) string {
	p := c.newClient(0, m)
	defer p.close()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return errorText(errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(manifest)})))
}

// formatBlocker returns the reason that m's status gives for not raising the stored format, or "".
func (c *Cluster) formatBlocker(m *Machine) string {
	p := c.newClient(0, m)
	defer p.close()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	res, err := p.Status(ctx, &skeinv1.StatusRequest{})
	if err != nil {
		return err.Error()
	}
	for line := range strings.Lines(res.GetText()) {
		if _, reason, ok := strings.Cut(line, "are disabled until every node supports it: "); ok {
			return strings.TrimSpace(reason)
		}
	}
	return ""
}

// A cluster that runs the previous release is upgraded node by node. A new kind is rejected until the
// last node is upgraded.
func TestNewKindRequiresAllNodesUpgraded(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c := emptyCluster(t, 1)
		root := t.TempDir()
		for i := range 3 {
			c.add(uint64(1+i), root).format = compat.PreviousFormat
		}
		c.form(3)
		c.write("web")
		c.restartWithFormat(c.machines[0], agent.DefaultFormat)
		c.restartWithFormat(c.machines[1], agent.DefaultFormat)
		checkBlocked := func(reason string) {
			for _, m := range c.machines[:2] {
				c.eventually(time.Minute, "the status of "+m.Name+" names the node", func() string {
					if c.leader() == c.machines[2] { // an old leader is unaware of the newer format
						c.transfer(t.Context(), c.machines[0])
					}
					if got := c.formatBlocker(m); got != reason {
						return fmt.Sprintf("got %q, want %q", got, reason)
					}
					return ""
				})
			}
			for _, m := range c.machines {
				if m.proc == nil {
					continue
				}
				if got := c.applyOnce(m, dockerNetwork); !strings.Contains(got, "DockerNetwork") {
					c.fail("%s returned %q, want the kind to be rejected", m.Name, got)
				}
			}
			if all := c.stores.latest().List(object.KindDockerNetwork, "", ""); len(all) > 0 {
				c.fail("the new kind was stored while %s", reason)
			}
		}
		checkBlocked(fmt.Sprintf("n3 supports format %d", compat.PreviousFormat))
		c.PowerOff(c.machines[2])
		checkBlocked("n3 is unreachable")
		c.machines[2].format = agent.DefaultFormat
		c.Start(c.machines[2])
		c.eventually(time.Minute, "the new kind is accepted after the last upgrade", func() string { return c.applyOnce(c.machines[2], dockerNetwork) })
		for _, m := range c.machines {
			if got := c.formatBlocker(m); got != "" {
				c.fail("the status of %s still reports: %s", m.Name, got)
			}
		}
		c.Stop()
		for _, p := range c.failed() {
			t.Error(p)
		}
	})
}
