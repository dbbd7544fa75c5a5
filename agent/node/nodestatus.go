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
	"github.com/skein-dev/skein/runtime/volume"
)

// reportNodeStatus says what this machine is, and again when its images or pressures
// change.
func (n *Node) reportNodeStatus(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	last, wait := "", selfEvery
	var network <-chan struct{}
	if n.cfg.NetworkStatus != nil {
		network = n.cfg.NetworkStatus.Changed()
	}
	for {
		images, pressure, wellness := n.cfg.Images.Changed(), n.cfg.PressureChanged(), n.runtimeHealth.changed()
		held, err := n.cfg.Images.Present(ctx)
		if err != nil && ctx.Err() == nil {
			n.log.Warn("cannot list images", "err", err)
		}
		status := nodeStatus(n.cfg, held, n.pressures(), n.cfg.Now())
		if key := statusKey(status); key != last {
			last = key
			n.reports.Node(status, n.cfg.Machine.Labels)
		}
		timer.Reset(wait)
		wait = selfEvery
		select {
		case <-ctx.Done():
			return nil
		case <-images:
		case <-wellness:
		case <-network:
		case <-pressure:
			wait = selfSoon
		case <-timer.C:
		}
	}
}

// pressures are what the machine is short of, and what is wrong with it.
func (n *Node) pressures() map[string]string {
	out := map[string]string{}
	maps.Copy(out, n.cfg.Pressure())
	if why := n.runtimeHealth.trouble(); why != "" {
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
	// selfEvery bounds how late a pressure is told.
	selfEvery = 5 * time.Second
	// selfSoon is when to look again where one has changed: what is measured now
	// and then may not have noticed.
	selfSoon = 2100 * time.Millisecond
)

// forPods is how many hundredths of its disk a machine promises to Pods: below the
// rest it is short of disk.
const forPods = 90

// statusKey tells two statuses apart, times aside.
func statusKey(s *corev1.NodeStatus) string {
	c := s.DeepCopy()
	for i := range c.Conditions {
		c.Conditions[i].LastTransitionTime = metav1.Time{}
	}
	return c.String()
}

func nodeStatus(cfg Config, images []corev1.ContainerImage, pressure map[string]string, now time.Time) *corev1.NodeStatus {
	have := corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewMilliQuantity(cfg.Machine.CPUMilli, resource.DecimalSI),
		corev1.ResourceMemory: *resource.NewQuantity(cfg.Machine.MemoryBytes, resource.BinarySI),
		corev1.ResourcePods:   *resource.NewQuantity(cfg.Machine.Pods, resource.DecimalSI),
	}
	free := maps.Clone(have)
	if disk := cfg.Machine.DiskBytes; disk > 0 {
		have[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(disk, resource.BinarySI)
		free[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(disk/100*forPods, resource.BinarySI)
	}
	users := cfg.Driver.Features().Users == nil
	status := &corev1.NodeStatus{
		// Kubernetes has it of each handler; here is one.
		RuntimeHandlers: []corev1.NodeRuntimeHandler{{Features: &corev1.NodeRuntimeHandlerFeatures{UserNamespaces: &users}}},

		Capacity:    have,
		Allocatable: free,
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
	// Those that Kubernetes has too are always told, ours while they hold.
	told := map[string]string{
		string(corev1.NodeDiskPressure): "", string(corev1.NodeMemoryPressure): "", string(corev1.NodePIDPressure): "",
	}
	maps.Copy(told, pressure)
	for _, kind := range slices.Sorted(maps.Keys(told)) {
		c := corev1.NodeCondition{
			Type: corev1.NodeConditionType(kind), Status: corev1.ConditionFalse,
			LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)},
		}
		if why := told[kind]; why != "" {
			c.Status, c.Reason, c.Message = corev1.ConditionTrue, "Short", why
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
	for _, c := range cfg.Machine.Missing {
		c.LastTransitionTime = metav1.Time{Time: now.Truncate(time.Second)}
		status.Conditions = append(status.Conditions, c)
	}
	if cfg.NetworkStatus != nil {
		cfg.NetworkStatus.AddTo(status)
	}
	return status
}

// Event records an Event about the node.
func (n *Node) Event(eventType, reason, message string) {
	n.reports.NodeEvent(n.cfg.Name, eventType, reason, message)
}
