package movein

import (
	"bytes"
	"context"
	"encoding/json"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// applyDockerNetworks stores the records of networks, or only validates them.
func applyDockerNetworks(ctx context.Context, cluster *client.Cluster, records []composenet.Docker, dryRun bool) error {
	if len(records) == 0 {
		return nil
	}

	var documents [][]byte
	for _, d := range records {
		text, err := json.Marshal(map[string]any{
			"apiVersion": "skein.dev/v1", "kind": composenet.DockerKind, "metadata": map[string]any{"name": d.ObjectName()}, "spec": d,
		})
		if err != nil {
			return err
		}
		documents = append(documents, text)
	}

	_, err := cluster.Apply(client.Idempotent(ctx), &skeinv1.ApplyRequest{
		Manifest: bytes.Join(documents, []byte("\n---\n")), Filename: "Docker's networks", DryRun: dryRun, Force: true, MoreFollows: true,
	})
	return err
}

// readHostGateway returns the IPv4 address that Docker has substituted for host-gateway in the hosts file of a
// container. It is invalid if no container has such an entry. The API does not reveal the daemon's setting.
func readHostGateway(containers []dockerengine.Container) netip.Addr {
	for _, c := range containers {
		for _, entry := range c.HostConfig.ExtraHosts {
			name, isGateway := strings.CutSuffix(entry, ":host-gateway")
			if !isGateway {
				continue
			}

			text, _ := os.ReadFile(c.HostsPath) // a container that has never started has none
			if addr := lookUpHost(string(text), name); addr.IsValid() {
				return addr
			}
		}
	}
	return netip.Addr{}
}

// lookUpHost returns the first unicast IPv4 address of a name in a hosts file.
func lookUpHost(text, name string) netip.Addr {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 2 || !slices.Contains(fields[1:], name) {
			continue
		}
		if addr, err := netip.ParseAddr(fields[0]); err == nil && addr.Is4() && addr.IsGlobalUnicast() {
			return addr
		}
	}
	return netip.Addr{}
}
