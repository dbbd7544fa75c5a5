package run

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func readyFlag() cli.Flag {
	return &cli.StringFlag{Name: "ready", Usage: "send no traffic until the first --port answers HTTP requests for `/PATH`; use \"tcp\" to " +
		"check only for a connection"}
}

// readinessProbe returns the probe for --ready, or nil if the flag is not set.
func readinessProbe(ready string, ports []spec.Port) (*spec.Probe, error) {
	if ready == "" {
		return nil, nil
	}
	if ready != "tcp" && !strings.HasPrefix(ready, "/") {
		return nil, clierr.Usage("--ready /healthz, or --ready tcp", "--ready %q: expected a path or tcp", ready)
	}
	i := slices.IndexFunc(ports, func(p spec.Port) bool { return p.Protocol != "UDP" })
	if i < 0 {
		return nil, clierr.Usage("add the port that the container listens on, such as --port 8080", "--ready %s requires a TCP port, set with --port", ready)
	}
	port := spec.ProbePort{Port: ports[i].ContainerPort}
	if ready == "tcp" {
		return &spec.Probe{TCP: &port, Period: 1}, nil
	}
	return &spec.Probe{HTTP: &spec.ProbeHTTP{Path: ready, ProbePort: port}, Period: 1}, nil
}
