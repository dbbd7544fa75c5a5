package undocheck

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/networking"
)

// openedPortWarnings names the ports that an undo publishes. The user may have closed them on purpose.
func openedPortWarnings(t *target) (warnings []string) {
	for _, obj := range t.saved {
		earlier, isService := obj.(*corev1.Service)
		if !isService {
			continue
		}

		current, _ := t.live.Find(plan.RefOf(earlier)).(*corev1.Service) // nil if the undo creates it
		if opened := networking.OpenedPorts(current, earlier); len(opened) > 0 {
			warnings = append(warnings, fmt.Sprintf("service %q exposes %s again, as it did in release %d", earlier.Name, strings.Join(opened, ", "), t.undo.To))
		}
	}
	return warnings
}
