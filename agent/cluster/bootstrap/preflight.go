package bootstrap

import (
	"log/slog"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/preflight"
)

// CheckHost returns a UsageError if the host lacks a feature that is required to run Pods.
func CheckHost(cfg preflight.Config) error {
	if usage := toUsageError(preflight.Required(cfg)); usage != nil {
		return usage
	}
	return nil
}

// CheckListen returns an error if the agent cannot listen on its address. It must not be called
// while an agent runs.
//
// If the node has not joined yet, the error is a UsageError, so that an unreachable node never
// joins the cluster. If the node has already joined, the error is temporary, so that the agent is
// restarted and comes back as soon as its port is free.
func CheckListen(dataDir string, addr netip.AddrPort) error {
	usage := toUsageError(preflight.Listen(addr))
	switch {
	case usage == nil:
		return nil
	case Joined(dataDir):
		return &temporaryError{text: usage.Text, hint: usage.Hint}
	}
	return usage
}

// A temporaryError has a hint, like a UsageError. Unlike a UsageError, it does not stop the shim
// from restarting the agent.
type temporaryError struct{ text, hint string }

func (e *temporaryError) Error() string { return e.text }

func (e *temporaryError) Hint() string { return e.hint }

// toUsageError combines findings into one message. It returns nil if there are none.
func toUsageError(found []preflight.Finding) *UsageError {
	if len(found) == 0 {
		return nil
	}
	var problems, fixes []string
	for _, f := range found {
		problems = append(problems, f.Problem)
		fixes = append(fixes, f.Fix)
	}
	return &UsageError{Text: strings.Join(problems, "; "), Hint: strings.Join(fixes, "; ")}
}

// MissingPrerequisites logs the optional features that the host lacks, and returns a Node condition
// for each.
func MissingPrerequisites(cfg preflight.Config, log *slog.Logger) []corev1.NodeCondition {
	var conditions []corev1.NodeCondition
	for _, f := range preflight.Optional(cfg) {
		log.Warn("host prerequisite is missing", "name", f.Name, "problem", f.Problem, "fix", f.Fix)
		feature := f.Name
		if feature == preflight.MemoryCgroup {
			feature = string(core.NodeMemoryCgroup) // the scheduler reads this condition
		}
		conditions = append(conditions, core.MissingPrerequisite(feature, f.Problem+". To fix this, "+f.Fix))
	}
	return conditions
}
