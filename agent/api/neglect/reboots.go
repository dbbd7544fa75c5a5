package neglect

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	maxRebootDelay = 14 * day
	// hostsInterval limits how often the hosts are asked, because each runs its package manager.
	hostsInterval = time.Hour
	hostsTimeout  = time.Second
)

type rebootCache struct {
	mu      lock
	at      time.Time
	overdue map[string]string // boot IDs by node
}

func (f *Finder) dueReboots(ctx context.Context) ([]Note, error) {
	var nodes []string
	for name, boot := range f.overdueBoots(ctx) {
		row, exists := f.store().Get(state.Key{Kind: object.KindNode, Name: name})
		if !exists {
			continue
		}
		node, err := object.Shared[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		if node.Status.NodeInfo.BootID == boot {
			nodes = append(nodes, name)
		}
	}
	if len(nodes) == 0 {
		return nil, nil
	}

	text := "a reboot of " + abbreviate(nodes) + " has been due for more than two weeks"
	return []Note{{Topic: Reboot, Text: text, Remedy: `run "skein cluster reboot"`}}, nil
}

// overdueBoots returns the boots that should have ended by now. The caller must not modify the result.
func (f *Finder) overdueBoots(ctx context.Context) map[string]string {
	c := &f.reboots
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.at) < hostsInterval {
		return c.overdue
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), hostsTimeout)
	defer cancel()
	resp, err := f.hosts.ListHosts(ctx, &skeinv1.ListHostsRequest{})
	if err != nil {
		return c.overdue // this node is no longer the leader
	}

	c.at = time.Now()
	c.overdue = map[string]string{}
	for _, host := range resp.GetHosts() {
		if time.Duration(host.GetRebootDueSeconds())*time.Second >= maxRebootDelay {
			c.overdue[host.GetNode()] = host.GetBootId()
		}
	}
	return c.overdue
}
