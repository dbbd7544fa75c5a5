package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/volume"
)

// reportNodeStatus reports the node's status at startup and whenever it changes.
func (n *Node) reportNodeStatus(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	last := ""
	wait := statusInterval
	var network, router, firewall <-chan struct{}
	if n.cfg.NetworkStatus != nil {
		network = n.cfg.NetworkStatus.Changed()
	}
	if n.cfg.RouterStatus != nil {
		router = n.cfg.RouterStatus.Changed()
	}
	if n.cfg.FirewallStatus != nil {
		firewall = n.cfg.FirewallStatus.Changed()
	}
	// Admission refuses the ports of a project that moves in for as long as the status lists Docker on them.
	moves := n.cfg.Replica.Store().Changed(state.Selector{Kind: object.KindDockerProject})
	defer moves.Close()

	for {
		images := n.cfg.Images.Changed()
		pressure := n.cfg.PressureChanged()
		runtimeChanged := n.runtimeHealth.changed()
		present, err := n.cfg.Images.Present(ctx)
		if err != nil && ctx.Err() == nil {
			n.log.Warn("cannot list images", "err", err)
		}
		status := nodeStatus(n.cfg, present, n.pressures(), n.cfg.Now())
		if key := statusKey(status); key != last {
			last = key
			n.reports.Node(status, n.cfg.Machine.Labels)
		}
		timer.Reset(wait)
		wait = statusInterval
		select {
		case <-ctx.Done():
			return nil
		case <-images:
		case <-runtimeChanged:
		case <-network:
		case <-router:
		case <-firewall:
		case <-moves.C():
		case <-pressure:
			wait = statusRecheckDelay
		case <-timer.C:
		}
	}
}

// pressures returns the node's resource shortages and problems, as messages by condition type.
func (n *Node) pressures() map[string]string {
	out := map[string]string{}
	maps.Copy(out, n.cfg.Pressure())
	if why := n.runtimeHealth.problem(); why != "" {
		out[string(object.NodeRuntimeFailing)] = why
	}
	if n.cfg.VolumeSizes != nil {
		if _, _, err := n.cfg.VolumeSizes.Disk(); errors.Is(err, volume.ErrNoDisk) {
			out[string(core.NodeVolumesMissing)] = err.Error()
		}
	}
	return out
}

const (
	// statusInterval is the longest delay before a pressure condition is reported.
	statusInterval = 5 * time.Second
	// statusRecheckDelay is the delay before the status is checked again after a pressure change.
	// The periodic measurements may not reflect the change at the first check.
	statusRecheckDelay = 2100 * time.Millisecond
)

// allocatableDiskPercent is the percentage of the disk that is allocatable to Pods. The node has
// disk pressure when its free space falls below the remaining percentage.
const allocatableDiskPercent = 90

// statusKey returns a key for comparing statuses, ignoring timestamps.
func statusKey(s *corev1.NodeStatus) string {
	c := s.DeepCopy()
	for i := range c.Conditions {
		c.Conditions[i].LastTransitionTime = metav1.Time{}
	}
	data, _ := c.Marshal() // cannot fail; sorts map keys, and is much faster than String
	return string(data)
}

func nodeStatus(cfg Config, images []corev1.ContainerImage, pressure map[string]string, now time.Time) *corev1.NodeStatus {
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewMilliQuantity(cfg.Machine.CPUMilli, resource.DecimalSI),
		corev1.ResourceMemory: *resource.NewQuantity(cfg.Machine.MemoryBytes, resource.BinarySI),
		corev1.ResourcePods:   *resource.NewQuantity(cfg.Machine.Pods, resource.DecimalSI),
	}
	allocatable := maps.Clone(capacity)
	if disk := cfg.Machine.DiskBytes; disk > 0 {
		capacity[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(disk, resource.BinarySI)
		allocatable[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(disk/100*allocatableDiskPercent, resource.BinarySI)
	}
	users := cfg.Driver.Features().Users == nil
	status := &corev1.NodeStatus{
		// Kubernetes reports features per runtime handler. skein has only one handler.
		RuntimeHandlers: []corev1.NodeRuntimeHandler{{Features: &corev1.NodeRuntimeHandlerFeatures{UserNamespaces: &users}}},

		Capacity:    capacity,
		Allocatable: allocatable,
		NodeInfo:    cfg.Machine.Info,
		Images:      images,
		Addresses: []corev1.NodeAddress{
			{Type: corev1.NodeInternalIP, Address: cfg.Address.String()},
			{Type: corev1.NodeHostName, Address: cfg.Name},
		},
	}
	if cfg.Machine.Addresses != nil {
		status.Addresses = append(status.Addresses, cfg.Machine.Addresses()...)
	}
	if cfg.Machine.AddVolumeSupport != nil {
		cfg.Machine.AddVolumeSupport(status)
	}
	// The standard Kubernetes conditions are always reported. skein's own conditions are reported
	// only while they are true.
	conditions := map[string]string{
		string(corev1.NodeDiskPressure): "", string(corev1.NodeMemoryPressure): "", string(corev1.NodePIDPressure): "",
	}
	maps.Copy(conditions, pressure)
	for _, kind := range slices.Sorted(maps.Keys(conditions)) {
		c := corev1.NodeCondition{
			Type: corev1.NodeConditionType(kind), Status: corev1.ConditionFalse,
			LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)},
		}
		if why := conditions[kind]; why != "" {
			c.Status = corev1.ConditionTrue
			c.Reason = "Short"
			c.Message = why
			switch {
			case c.Type == core.NodeDiskSlow && cfg.DiskHangs != nil && cfg.DiskHangs():
				c.Reason = core.ReasonDiskHangs
			case core.DiskCondition(c.Type), c.Type == core.NodeVolumesMissing:
				c.Reason = "DiskTrouble"
			case c.Type == object.NodeRuntimeFailing:
				c.Reason = "RuntimeTrouble"
			}
		}
		status.Conditions = append(status.Conditions, c)
	}
	further := cfg.Machine.Missing
	if cfg.Machine.Conditions != nil {
		further = slices.Concat(further, cfg.Machine.Conditions())
	}
	for _, c := range further {
		c.LastTransitionTime = metav1.Time{Time: now.Truncate(time.Second)}
		status.Conditions = append(status.Conditions, c)
	}
	if cfg.NetworkStatus != nil {
		cfg.NetworkStatus.AddTo(status)
	}
	if cfg.RouterStatus != nil {
		cfg.RouterStatus.AddTo(status)
	}
	if cfg.FirewallStatus != nil {
		cfg.FirewallStatus.AddTo(status)
	}
	return status
}

// Event records an Event about the node.
func (n *Node) Event(eventType, reason, message string) {
	n.reports.NodeEvent(n.cfg.Name, eventType, reason, message)
}
