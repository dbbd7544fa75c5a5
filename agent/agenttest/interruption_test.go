package agenttest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// volumeUser returns a claim and a Deployment whose Pod uses it.
func volumeUser(name, onNodeLoss string) []byte {
	return fmt.Appendf(deployment(name, 1, 1), `        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s, annotations: {skein.dev/on-node-loss: %[2]s}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`, name, onNodeLoss)
}

// runningContainers describes the running containers of all machines. A restart changes the result.
func (c *Cluster) runningContainers() (out []string) {
	for _, m := range c.machines {
		for _, s := range m.running() {
			out = append(out, fmt.Sprintf("%s on %s since %s", s.ID, m.Name, s.StartedAt))
		}
	}
	slices.Sort(out)
	return out
}

func TestShortInterruptionRestartsNoPodWithVolume(t *testing.T) {
	t.Parallel()
	exclusive := strings.Replace(string(deployment("single", 1, 1)), "      labels: {", "      annotations: {skein.dev/exclusive: \"true\"}\n      labels: {", 1)
	manifests := [][]byte{volumeUser("manual", "wait"), volumeUser("automatic", "copy-after=1m"), []byte(exclusive)}

	inCluster(t, 3, func(c *Cluster) {
		for _, manifest := range manifests {
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: manifest}))
			})
		}
		if !c.eventually(time.Minute, "all Pods are running", c.settled) {
			return
		}
		before := c.runningContainers()
		if len(before) != len(manifests) {
			t.Errorf("got the containers %q, want %d", before, len(manifests))
		}

		interrupt := func(what string, machines ...*Machine) {
			for _, m := range machines {
				c.isolate(m)
			}
			time.Sleep(1500 * time.Millisecond)
			c.heal()

			time.Sleep(15 * time.Second) // longer than a lease and the wait for a node
			c.eventually(time.Minute, "the cluster has recovered", c.settled)
			after := c.runningContainers()
			if diff := cmp.Diff(before, after); diff != "" {
				t.Errorf("containers after an interruption of %s (-before +after):\n%s", what, diff)
			}
			before = after
		}

		// Each machine is interrupted as the leader and as a follower. The new term also resets the
		// flapping limit, which would otherwise delay the verdicts.
		for _, m := range c.machines {
			if lead := c.leader(); lead != nil && lead != m {
				if err := lead.proc.current().Consensus().TransferLeadership(c.t.Context(), m.Name); err != nil {
					t.Errorf("transfer leadership to %s: %v", m.Name, err)
				}
				time.Sleep(5 * time.Second)
			}
			interrupt("the leader "+m.Name, m)
			interrupt(m.Name, m)
		}
		interrupt("all nodes", c.machines...)
	})
}
