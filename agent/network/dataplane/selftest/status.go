package selftest

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// StatusConfig configures a Status.
type StatusConfig struct {
	Mode core.PodNetworkMode // the configured mode, before any fallback
	// Marker is the file whose existence records the fallback to VXLAN.
	Marker string
	// Event records an Event about the node.
	Event  func(eventType, reason, message string)
	Now    func() time.Time
	Logger *slog.Logger
}

// A Status holds what the node publishes about its Pod network: the mode and the last verdict.
type Status struct {
	cfg     StatusConfig
	changed notify.Signal

	mu        sync.Mutex
	mode      core.PodNetworkMode
	condition *corev1.NodeCondition
}

// NewStatus returns a Status. In auto mode, it restores a fallback to VXLAN that a previous agent
// recorded. In any other mode, it discards that record.
func NewStatus(cfg StatusConfig) (*Status, error) {
	s := &Status{cfg: cfg, changed: notify.New(), mode: cfg.Mode}
	_, err := os.Stat(cfg.Marker)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, fmt.Errorf("read the Pod network mode: %w", err)
	case cfg.Mode == core.PodNetworkAuto:
		s.mode = core.PodNetworkFallback
	default:
		if err := os.Remove(cfg.Marker); err != nil {
			cfg.Logger.Warn("cannot discard the fallback to VXLAN", "err", err)
		}
	}
	return s, nil
}

// FallBack switches to VXLAN because direct routing to peer has failed. It does nothing unless the
// mode is auto.
func (s *Status) FallBack(peer string) {
	s.mu.Lock()
	switched := s.mode == core.PodNetworkAuto
	if switched {
		s.mode = core.PodNetworkFallback
	}
	s.mu.Unlock()
	if !switched {
		return
	}
	message := "Direct routing to Pods on " + peer + " fails, but VXLAN works. This node now uses VXLAN to reach other nodes."
	s.cfg.Logger.Warn("direct routing fails; falling back to VXLAN", "peer", peer)
	s.cfg.Event(corev1.EventTypeWarning, "FellBackToVXLAN", message)
	s.changed.Notify()
	// Without the marker, the next agent has to detect the failure again, which takes a few
	// seconds.
	if err := atomicfile.Write(s.cfg.Marker, []byte(message+"\n")); err != nil {
		s.cfg.Logger.Warn("cannot record the fallback to VXLAN", "err", err)
	}
}

// Report publishes a verdict that differs from the previous one.
func (s *Status) Report(v Verdict) {
	c := &corev1.NodeCondition{
		Type: corev1.NodeNetworkUnavailable, Status: corev1.ConditionFalse, Reason: v.Reason, Message: v.Message,
		LastTransitionTime: metav1.NewTime(s.cfg.Now().Truncate(time.Second)),
	}
	if v.Failed {
		c.Status = corev1.ConditionTrue
	}
	s.mu.Lock()
	first := s.condition == nil
	s.condition = c
	s.mu.Unlock()
	switch {
	case v.Failed:
		s.cfg.Logger.Warn("network self-test failed", "reason", v.Reason, "detail", v.Message)
		s.cfg.Event(corev1.EventTypeWarning, v.Reason, v.Message)
	case !first:
		s.cfg.Logger.Info("network self-test passed")
		s.cfg.Event(corev1.EventTypeNormal, v.Reason, "The network self-test passes again.")
	}
	s.changed.Notify()
}

// Mode returns the mode in effect.
func (s *Status) Mode() core.PodNetworkMode {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mode
}

// AddTo adds the mode to the node's status, and also the verdict once there is one.
func (s *Status) AddTo(status *corev1.NodeStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	status.Addresses = append(status.Addresses, corev1.NodeAddress{Type: core.AddressPodNetwork, Address: string(s.mode)})
	if s.condition != nil {
		status.Conditions = append(status.Conditions, *s.condition)
	}
}

// Changed returns a channel that is signaled when the result of AddTo changes. It supports a single
// receiver.
func (s *Status) Changed() <-chan struct{} { return s.changed }
