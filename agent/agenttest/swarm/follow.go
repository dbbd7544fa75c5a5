package main

import (
	"context"
	"encoding/json"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// pods tracks the Pods assigned to a machine.
type pods struct {
	all     map[state.Key]bool
	pending map[state.Key]*skeinv1.PodStatus // statuses not yet reported
	wakeup  chan struct{}
}

func newPods() pods {
	return pods{all: map[state.Key]bool{}, pending: map[state.Key]*skeinv1.PodStatus{}, wakeup: make(chan struct{}, 1)}
}

// findLeader asks the voters for the leader's name.
func (m *machine) findLeader(ctx context.Context) string {
	m.mu.Lock()
	var voters []string
	for name, addr := range m.known {
		for _, seed := range m.seeds {
			if addr.String() == seed {
				voters = append(voters, name)
			}
		}
	}
	m.mu.Unlock()
	for _, name := range voters {
		callCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
		res, err := m.client(name).Leader(callCtx, &skeinv1.LeaderRequest{})
		cancel()
		if err != nil || res.GetLeader() == "" {
			continue
		}
		for _, p := range res.GetVoters() {
			if addr, err := netip.ParseAddrPort(p.GetAddr()); err == nil {
				m.addNode(p.GetName(), addr)
			}
		}
		return res.GetLeader()
	}
	return ""
}

// follow follows the leader's store with an agent's selectors. It keeps only its own Pods and the
// node addresses.
func (m *machine) follow(ctx context.Context) error {
	synced := false
	for retry := 100 * time.Millisecond; ctx.Err() == nil; retry = min(2*retry, 5*time.Second) {
		leader := m.findLeader(ctx)
		if leader != "" {
			m.mu.Lock()
			m.leader = leader
			m.mu.Unlock()
			m.listen(ctx, leader, func() {
				if !synced {
					synced = true
					m.add(func(c *counts) { c.Following++ })
				}
				retry = 100 * time.Millisecond
			})
		}
		if !sleep(ctx, retry) {
			break
		}
	}
	return nil
}

func (m *machine) listen(ctx context.Context, leader string, onSync func()) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req := &skeinv1.FollowRequest{Since: m.index, Epoch: m.epoch, Selectors: []*skeinv1.Selector{
		{Kind: object.KindNode},
		{Kind: object.KindImage},
		{Kind: object.KindKeyring},
		{Kind: object.KindPod, Index: object.NodeIndex(m.name)},
	}}
	stream, err := m.client(leader).Follow(ctx, req)
	if err != nil {
		return
	}
	defer func() { _ = stream.Close() }()
	for {
		msg, err := stream.Receive()
		if err != nil {
			return
		}
		for _, o := range msg.GetPuts() {
			m.applyRow(state.RowOf(o))
		}
		for _, k := range msg.GetDeletes() {
			m.removePod(state.KeyOf(k))
		}
		if !msg.GetMore() {
			m.index = msg.GetIndex()
			m.epoch = msg.GetEpoch()
			onSync()
		}
	}
}

// applyRow processes a changed row. Node addresses are shared by all machines, so only the first
// machine that sees an address records it.
func (m *machine) applyRow(row *state.Row) {
	switch row.Key.Kind {
	case object.KindNode:
		if m.knows(row.Key.Name) {
			return
		}
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return
		}
		if addr, err := netip.ParseAddrPort(n.Annotations[object.AnnotationAdvertise]); err == nil {
			m.addNode(n.Name, addr)
		}
	case object.KindPod:
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return
		}
		m.syncPod(row.Key, p)
	}
}

// syncPod reports a Pod as running, or as gone if it is being deleted.
func (m *machine) syncPod(key state.Key, p *corev1.Pod) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.DeletionTimestamp != nil {
		m.assigned.pending[key] = &skeinv1.PodStatus{Namespace: p.Namespace, Name: p.Name, Uid: string(p.UID), Gone: true}
		m.wake()
		return
	}
	if m.assigned.all[key] {
		return
	}
	m.assigned.all[key] = true
	m.count.Pods++
	body, err := json.Marshal(running(p, m.addr.Addr(), time.Now()))
	if err != nil {
		return
	}
	m.assigned.pending[key] = &skeinv1.PodStatus{Namespace: p.Namespace, Name: p.Name, Uid: string(p.UID), Status: body}
	m.wake()
}

func (m *machine) removePod(key state.Key) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.assigned.all[key] {
		delete(m.assigned.all, key)
		m.count.Pods--
		m.count.Running--
	}
}

func (m *machine) wake() {
	select {
	case m.assigned.wakeup <- struct{}{}:
	default: // a wakeup is already pending
	}
}

// running returns the status of a running, ready Pod.
func running(p *corev1.Pod, host netip.Addr, now time.Time) corev1.PodStatus {
	at := metav1.Time{Time: now.Truncate(time.Second)}
	s := corev1.PodStatus{Phase: corev1.PodRunning, HostIP: host.String(), StartTime: &at}
	for _, kind := range []corev1.PodConditionType{corev1.PodScheduled, corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady} {
		s.Conditions = append(s.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: at})
	}
	for _, c := range p.Spec.Containers {
		started := true
		s.ContainerStatuses = append(s.ContainerStatuses, corev1.ContainerStatus{
			Name: c.Name, Image: c.Image, Ready: true, Started: &started, ContainerID: "skein://" + p.Name,
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: at}},
		})
	}
	return s
}

// reportInterval matches the minimum interval between a real agent's reports.
const reportInterval = 50 * time.Millisecond

// report sends the node's status once, and then every change to its Pods.
func (m *machine) report(ctx context.Context) error {
	self, labels, err := m.self()
	if err != nil {
		return err
	}
	first := true
	for ctx.Err() == nil {
		m.mu.Lock()
		leader := m.leader
		pending := m.assigned.pending
		m.assigned.pending = map[state.Key]*skeinv1.PodStatus{}
		m.mu.Unlock()
		req := &skeinv1.ReportRequest{NodeStatus: self, NodeLabels: labels}
		for _, p := range pending {
			req.Pods = append(req.Pods, p)
		}
		if leader != "" && (first || len(req.Pods) > 0) {
			call, cancel := context.WithTimeout(ctx, 10*time.Second)
			_, err := m.client(leader).Report(call, req)
			cancel()
			m.finishReport(pending, err == nil, first)
			if err == nil {
				first = false
				self = nil
				labels = nil
			}
		}
		if !sleep(ctx, reportInterval) {
			break
		}
		if first {
			continue
		}
		select {
		case <-ctx.Done():
		case <-m.assigned.wakeup:
		}
	}
	return nil
}

// finishReport counts the statuses that the leader accepted, or queues them again if the report
// failed.
func (m *machine) finishReport(sent map[state.Key]*skeinv1.PodStatus, ok, first bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ok && first {
		m.count.Reported++
	}
	for key, status := range sent {
		switch {
		case ok && !status.GetGone():
			m.count.Running++
		case !ok && m.assigned.pending[key] == nil:
			m.assigned.pending[key] = status
			m.wake()
		}
	}
}

// self returns the node's status and labels. It is a large node that never becomes a voter.
func (m *machine) self() (status, labels []byte, err error) {
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:    resource.MustParse("32"),
		corev1.ResourceMemory: resource.MustParse("128Gi"),
		corev1.ResourcePods:   resource.MustParse("250"),
	}
	status, err = json.Marshal(&corev1.NodeStatus{
		Capacity: capacity, Allocatable: capacity,
		Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: m.addr.Addr().String()}},
		NodeInfo:  corev1.NodeSystemInfo{OperatingSystem: "linux", Architecture: "amd64", OSImage: "simulated"},
	})
	if err != nil {
		return nil, nil, err
	}
	labels, err = json.Marshal(map[string]string{object.LabelVoter: "never"})
	return status, labels, err
}
