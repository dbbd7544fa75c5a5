// Package network checks Ingresses, endpoints and host ports, and warns about how a Service is
// reachable. Package addresses allocates what a Service needs.
package network

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Rules checks the writes that concern the network.
type Rules struct {
	Rows   func() *state.Store
	Now    func() time.Time
	Sealer object.Sealer // nil if Secrets are unavailable
	Ranges networking.Ranges
}

// CheckRanges rejects the addresses of an object that conflict with the cluster's Pod and Service
// ranges.
func (ru *Rules) CheckRanges(w *request.Write) error {
	problems := ru.Ranges.Validate(w.Next)
	switch {
	case len(problems) == 0:
		return nil
	case w.Manifest != nil:
		return w.Manifest.RejectAll(problems)
	}
	first := problems[0]
	if w.Saved != nil {
		first.Hint = "create the cluster with the --pod-cidr and --service-cidr of the original cluster"
	}
	return reject.WithField(first.Path, reject.Errorf(reject.Invalid, first.Hint, "%s%s", first.Msg, reject.NothingChanged))
}

// WarnReservedAddresses warns about the addresses of a pool that the nodes' networks need.
func (ru *Rules) WarnReservedAddresses(pool *object.AddressPool) []string {
	const maxNamed = 3
	reserved := networking.ReservedAddresses(lookup.ReadableNodes(ru.Rows()))
	var found []string
	for _, addr := range networking.PoolAddresses(pool) {
		if usage := reserved[addr]; usage != "" {
			found = append(found, fmt.Sprintf("%s is %s", addr, usage))
		}
	}
	if len(found) == 0 {
		return nil
	}
	if more := len(found) - maxNamed; more > 0 {
		found = append(found[:maxNamed], fmt.Sprintf("and %d more are in use", more))
	}
	return []string{strings.Join(found, ", ") + "; such addresses are never assigned, so list only unused ones"}
}

// WarnUnknownHostAddresses warns about host ports on an address that no node reports.
func (ru *Rules) WarnUnknownHostAddresses(spec *corev1.PodSpec) (out []string) {
	ports := podspec.BoundPorts(spec)
	if len(ports) == 0 {
		return nil
	}
	nodes := lookup.ReadableNodes(ru.Rows())
	for _, port := range ports {
		if !slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return slices.Contains(networking.OwnAddresses(n), port.Addr()) }) {
			out = append(out, fmt.Sprintf("no node reports the address %s, so port %d answers only if the Pod happens to run on a host with that address; "+
				"select that node", port.Addr(), port.Port()))
		}
	}
	return out
}
