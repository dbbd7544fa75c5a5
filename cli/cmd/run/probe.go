package run

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func readyFlag() cli.Flag {
	return &cli.StringFlag{Name: "ready", Usage: "no requests before the first --port answers `/PATH` by HTTP, or with tcp takes connections"}
}

// probeOfRun is the readiness probe that --ready asks for, nil without it.
func probeOfRun(ready string, ports []spec.Port) (*spec.Probe, error) {
	if ready == "" {
		return nil, nil
	}
	if ready != "tcp" && !strings.HasPrefix(ready, "/") {
		return nil, clierr.Usage("--ready /healthz, or --ready tcp", "--ready %q: want a path, or tcp", ready)
	}
	i := slices.IndexFunc(ports, func(p spec.Port) bool { return p.Protocol != "UDP" })
	if i < 0 {
		return nil, clierr.Usage("add --port 8080, or the port that it listens on", "--ready %s asks the first --port with TCP, and there is none", ready)
	}
	at := spec.ProbePort{Port: ports[i].ContainerPort}
	if ready == "tcp" {
		return &spec.Probe{TCP: &at, Period: 1}, nil
	}
	return &spec.Probe{HTTP: &spec.ProbeHTTP{Path: ready, ProbePort: at}, Period: 1}, nil
}
