package run

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

func readyFlag() cli.Flag {
	return &cli.StringFlag{Name: "ready", Usage: "send no traffic until the first --port answers HTTP requests for `/PATH`; use \"tcp\" to " +
		"check only for a connection"}
}

// readinessProbe returns the probe for --ready, or nil if the flag is not set.
func readinessProbe(ready string, ports []corev1.ContainerPort) (*corev1.Probe, error) {
	if ready == "" {
		return nil, nil
	}
	if ready != "tcp" && !strings.HasPrefix(ready, "/") {
		return nil, clierr.Usage("--ready /healthz, or --ready tcp", "--ready %q: expected a path or tcp", ready)
	}
	i := slices.IndexFunc(ports, func(p corev1.ContainerPort) bool { return p.Protocol != corev1.ProtocolUDP })
	if i < 0 {
		return nil, clierr.Usage("add the port that the container listens on, such as --port 8080", "--ready %s requires a TCP port, set with --port", ready)
	}

	port := intstr.FromInt32(ports[i].ContainerPort)
	probe := &corev1.Probe{PeriodSeconds: 1}
	if ready == "tcp" {
		probe.TCPSocket = &corev1.TCPSocketAction{Port: port}
	} else {
		probe.HTTPGet = &corev1.HTTPGetAction{Path: ready, Port: port}
	}
	return probe, nil
}
