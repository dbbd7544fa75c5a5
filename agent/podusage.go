package agent

import (
	"context"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// podUsage collects Pod resource usage and Service traffic from nodes for the leader's autoscalers.
type podUsage struct{ agent *Agent }

func (u podUsage) Samples(ctx context.Context, node string, pods []string) ([]*skeinv1.ContainerSample, error) {
	if node == u.agent.cfg.Name {
		return u.agent.node.Samples(ctx, pods...)
	}
	res, err := u.agent.cluster.Inside(node).PodSamples(ctx, &skeinv1.PodSamplesRequest{PodUids: pods})
	if err != nil {
		return nil, err
	}
	return res.GetContainers(), nil
}

func (u podUsage) Traffic(ctx context.Context, node string, services []string) ([]*skeinv1.ServiceTraffic, error) {
	if node == u.agent.cfg.Name {
		return dataPlaneReport{DataPlane: u.agent.dataplane}.Traffic(ctx, services...)
	}
	res, err := u.agent.cluster.Inside(node).ServiceTraffic(ctx, &skeinv1.ServiceTrafficRequest{Services: services})
	if err != nil {
		return nil, err
	}
	return res.GetServices(), nil
}

func (u podUsage) Requests(ctx context.Context, node string, objects []string) (map[string]int64, error) {
	count := activity{agent: u.agent}.RouterRequests
	if node != u.agent.cfg.Name {
		count = u.agent.cluster.Router(node).RouterRequests
	}
	res, err := count(ctx, &skeinv1.RouterRequestsRequest{Objects: objects})
	return res.GetStarted(), err
}

func (u podUsage) OpenByEndpoint(ctx context.Context, node string, addresses []string) (map[string]int64, error) {
	if node == u.agent.cfg.Name {
		return u.agent.dataplane.OpenByEndpoint(ctx, addresses)
	}
	res, err := u.agent.cluster.Inside(node).ServiceTraffic(ctx, &skeinv1.ServiceTrafficRequest{Endpoints: addresses})
	if err != nil {
		return nil, err
	}
	return res.GetOpenByEndpoint(), nil
}
