package agent

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"github.com/skein-dev/skein/agent/network/dataplane/selftest"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/observe/metrics"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// A Prober sends the packets of the network self-test. The real implementation is netprobe.Prober.
type Prober interface {
	selftest.Prober
	Remove() error
}

// A selfTest is the node's network self-test. On a host without a Prober, the pointer is nil and
// the methods do nothing.
type selfTest struct {
	node   string
	prober Prober
	tester *selftest.Tester
	status *selftest.Status
}

func (a *Agent) newSelfTest(prober Prober) (*selfTest, error) {
	mode, log := cmp.Or(core.PodNetworkMode(a.cfg.PodNetwork), core.PodNetworkAuto), a.log.With("component", "selftest")
	status, err := selftest.NewStatus(selftest.StatusConfig{
		Mode: mode, Marker: filepath.Join(a.cfg.DataDir, "vxlan-fallback"), Now: a.cfg.Host.Now, Logger: log,
		Event: func(eventType, reason, message string) { a.node.Event(eventType, reason, message) },
	})
	if err != nil {
		return nil, err
	}
	tester := selftest.New(selftest.Config{
		Node: a.cfg.Name, Mode: mode, Ranges: a.ranges, Rejects: firewall.RejectedByFirewalld, Overlaps: a.cfg.overlaps(),
		Prober: prober, Topology: a.dataplane.Topology, FallBack: status.FallBack, Report: status.Report, Logger: log,
		Alive: func(peer string) bool {
			alive, _ := a.gossip.Alive(peer)
			return alive
		},
		Firewall: func() (firewall.Host, error) { return firewall.Detect(loadbalancer.Name) },
	})
	return &selfTest{node: a.cfg.Name, prober: prober, tester: tester, status: status}, nil
}

func (s *selfTest) run(ctx context.Context) error {
	if s == nil {
		<-ctx.Done()
		return nil
	}
	return s.tester.Run(ctx)
}

func (s *selfTest) remove() error {
	if s == nil {
		return nil
	}
	return s.prober.Remove()
}

func (s *selfTest) nodeStatus() node.StatusSource {
	if s == nil {
		return nil
	}
	return s.status
}

func (s *selfTest) metrics() metrics.SelfTest {
	if s == nil {
		return metrics.SelfTest{}
	}
	return metrics.SelfTest{Probes: s.tester.Results(), Mode: string(s.status.Mode())}
}

// check runs the self-test now, for "doctor net".
func (s *selfTest) check(ctx context.Context) ([]*skeinv1.NetworkProblem, error) {
	if s == nil {
		return nil, nil
	}
	problems, err := s.tester.Check(ctx)
	if err != nil {
		return nil, fmt.Errorf("run the network self-test: %w", err)
	}
	var out []*skeinv1.NetworkProblem
	for _, p := range problems {
		out = append(out, &skeinv1.NetworkProblem{Reason: p.Reason, Text: p.Text, Hint: selftest.Hint(s.node, p.Commands), Peers: p.Peers})
	}
	return out, nil
}
