package cluster

import (
	"context"
	"crypto"
	"crypto/x509"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// notifyTimeout is the timeout for notifications to the leader. It is short because the sender
// repeats them.
const notifyTimeout = 2 * time.Second

// Report sends the status of this node's Pods to the leader, which may be this node. The call is
// canceled if the leader changes. A connection to a dead leader takes seconds to fail, and the new
// leader needs the status sooner.
func (c *Cluster) Report(ctx context.Context, req *skeinv1.ReportRequest) error {
	leader := c.Leader()
	switch leader {
	case "":
		return ErrNoLeader
	case c.name:
		return c.duties.ApplyReport(ctx, leader, req)
	}
	ctx, cancel := c.leaderContext(ctx, leader)
	defer cancel()
	_, err := c.Client(leader).Report(ctx, req)
	return err
}

// Lease requests leases for this node's Pods from the leader, and returns those granted.
func (c *Cluster) Lease(ctx context.Context, pods []string) ([]string, error) {
	leader := c.Leader()
	switch leader {
	case "":
		if c.alone {
			return pods, nil
		}
		return nil, ErrNoLeader
	case c.name:
		return c.duties.Lease(ctx, leader, pods)
	}
	ctx, cancel := c.leaderContext(ctx, leader)
	defer cancel()
	resp, err := c.Client(leader).Lease(ctx, &skeinv1.LeaseRequest{Pods: pods})
	return resp.GetGranted(), err
}

// LeaseAddresses asks the leader to grant or release pool addresses for this node. It returns the
// addresses that were granted.
func (c *Cluster) LeaseAddresses(ctx context.Context, claims []*skeinv1.AddressClaim) ([]string, error) {
	leader := c.Leader()
	switch leader {
	case "":
		if c.alone {
			return requestedAddresses(claims), nil
		}
		return nil, ErrNoLeader
	case c.name:
		return c.duties.LeaseAddresses(ctx, leader, claims)
	}
	ctx, cancel := c.leaderContext(ctx, leader)
	defer cancel()
	resp, err := c.Client(leader).Lease(ctx, &skeinv1.LeaseRequest{Addresses: claims})
	return resp.GetAddresses(), err
}

// Release waits until no node sends new connections to pod, which runs on this node. If the leader's
// wait times out, Release returns the nodes that may still do so.
func (c *Cluster) Release(ctx context.Context, pod *corev1.Pod) (late []string, err error) {
	req := &skeinv1.ReleaseRequest{Namespace: pod.Namespace, Name: pod.Name, Uid: string(pod.UID)}
	leader := c.Leader()
	switch leader {
	case "":
		return nil, ErrNoLeader
	case c.name:
		return c.duties.ReleasePod(ctx, leader, req)
	}
	ctx, cancel := c.leaderContext(ctx, leader)
	defer cancel()
	resp, err := c.Client(leader).Release(ctx, req)
	return resp.GetLate(), err
}

// AckEndpoints reports to the leader the log index up to which this node has applied endpoint
// changes.
func (c *Cluster) AckEndpoints(ctx context.Context, index uint64) error {
	leader := c.Leader()
	switch leader {
	case "":
		return ErrNoLeader
	case c.name:
		c.duties.EndpointsAcked(leader, index)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	_, err := c.Client(leader).Ack(ctx, &skeinv1.AckRequest{Index: index})
	return err
}

// Renew requests a new node certificate for key from the leader.
func (c *Cluster) Renew(ctx context.Context, key crypto.PublicKey) ([]byte, error) {
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil, err
	}
	leader := c.Leader()
	switch leader {
	case "":
		return nil, ErrNoLeader
	case c.name:
		return c.duties.Sign(ctx, leader, der)
	}
	res, err := c.Client(leader).Renew(ctx, &skeinv1.RenewRequest{PublicKey: der})
	if err != nil {
		return nil, err
	}
	return res.GetCertificate(), nil
}

// Suspect queues a report to the leader that this node has started or stopped suspecting another
// node. It does not block, because gossip calls it.
func (c *Cluster) Suspect(req *skeinv1.SuspectRequest) {
	select {
	case c.suspicions <- req:
	default: // gossip repeats the report while the suspicion lasts
	}
}

func (c *Cluster) sendSuspicions(ctx context.Context) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	slots := make(chan struct{}, 16)
	for {
		select {
		case <-ctx.Done():
			return nil
		case req := <-c.suspicions:
			select {
			case slots <- struct{}{}:
				calls.Go(func() {
					defer func() { <-slots }()
					c.sendSuspicion(ctx, req)
				})
			default:
			}
		}
	}
}

// sendSuspicion retries briefly, because a new leader refuses reports until its term has begun.
func (c *Cluster) sendSuspicion(ctx context.Context, req *skeinv1.SuspectRequest) {
	const retryFor, retryInterval = 200 * time.Millisecond, 10 * time.Millisecond

	end := time.Now().Add(retryFor)
	for {
		err := c.reportSuspicion(ctx, req)
		if err == nil {
			return
		}
		if time.Now().After(end) {
			c.log.Debug("cannot report suspicion to the leader", "node", req.GetNode(), "err", err)
			return
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(retryInterval):
		}
	}
}

func (c *Cluster) reportSuspicion(ctx context.Context, req *skeinv1.SuspectRequest) error {
	leader := c.Leader()
	switch leader {
	case "", req.GetNode():
		return nil // gossip repeats the report every second, and when the leader changes
	case c.name:
		return c.duties.Suspect(leader, req)
	}

	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	_, err := c.Client(leader).Suspect(ctx, req)
	return err
}
