package metrics

var (
	selfTestFamilies families

	probeSuccess = selfTestFamilies.gauge("skein_network_probe_success", "0 if a probe is confirmed as failing, and 1 otherwise. The probes are dns, pod, service, "+
		"peer and peer_full_size.", "probe")
	podNetworkInfo = selfTestFamilies.gauge("skein_pod_network_info", "Mode of the Pod network: auto, tunnel, direct, or fallback after an automatic switch to VXLAN. Always 1.", "mode")
)

// SelfTest is the state of the node's network self-test. It is the zero value if the self-test does
// not run.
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
