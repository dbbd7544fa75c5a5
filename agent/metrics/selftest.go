package metrics

var (
	selfTestFamilies families

	probeSuccess   = selfTestFamilies.gauge("skein_network_probe_success", "1 unless the failure of a probe is confirmed. Probes are dns, pod, service, peer and peer_full_size.", "probe")
	podNetworkInfo = selfTestFamilies.gauge("skein_pod_network_info", "Always 1. The mode is auto, tunnel, direct, or fallback after a switch to VXLAN.", "mode")
)

// SelfTest is the state of the node's network self-test. It is zero if there is none.
type SelfTest struct {
	Probes map[string]bool // success, by kind of probe
	Mode   string
}

func (s SelfTest) collect(out *sink) {
	for probe, ok := range s.Probes {
		out.emit(probeSuccess, boolToFloat(ok), probe)
	}
	if s.Mode != "" {
		out.emit(podNetworkInfo, 1, s.Mode)
	}
}
