package dataplane

import "net/netip"

// terminatingEndpoints returns the endpoints of a Service that are terminating but still serving.
// As in Kubernetes (KEP-1669), they get new connections when no endpoint is ready.
func (t *DataPlane) terminatingEndpoints(s *service) []candidate {
	if t.model.terminating == 0 {
		return nil
	}
	var out []candidate
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			addr, ok := endpointAddr(e)
			if !ok || !isTrue(e.Conditions.Terminating) || !isTrue(e.Conditions.Serving) {
				continue
			}
			node := nodeName(e)
			if t.model.nodes[node].lost || (t.suspect[node] || t.model.nodes[node].disconnected) && node != t.cfg.Node {
				continue
			}
			if report, reported := t.readiness[node]; reported && e.TargetRef != nil && !report.Ready(e.TargetRef.UID, true) {
				continue
			}
			out = append(out, candidate{e, slice, addr})
		}
	}
	return out
}

// orFallback returns ready, or fallback if ready is empty.
func orFallback(ready, fallback []netip.AddrPort) []netip.AddrPort {
	if len(ready) == 0 {
		return fallback
	}
	return ready
}
