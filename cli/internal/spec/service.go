package spec

// The fields of a Service that "skein expose" sets, in conventional manifest order.
type (
	Service struct {
		APIVersion string      `json:"apiVersion"`
		Kind       string      `json:"kind"`
		Metadata   ServiceMeta `json:"metadata"`
		Spec       ServiceSpec `json:"spec"`
	}
	ServiceMeta struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace,omitempty"`
		Annotations map[string]string `json:"annotations,omitempty"`
	}
	ServiceSpec struct {
		Type     string         `json:"type,omitempty"`
		Selector map[string]any `json:"selector"`
		Ports    []ServicePort  `json:"ports"`
	}
	ServicePort struct {
		Protocol   string `json:"protocol,omitempty"`
		Port       int    `json:"port"`
		TargetPort any    `json:"targetPort"`
		NodePort   int    `json:"nodePort,omitempty"`
	}
)
