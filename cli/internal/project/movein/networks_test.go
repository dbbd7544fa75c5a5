package movein

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
)

func TestHostGatewayIsReadFromTheHostsFile(t *testing.T) {
	t.Parallel()
	c := enginetest.Compose("chat", "app")
	c.HostsPath = filepath.Join(t.TempDir(), "hosts")
	const text = "127.0.0.1\tlocalhost\n192.0.2.5\tnas\nfd00::1\tollama\n172.31.0.1\tollama\n172.18.0.2\t0123456789ab\n"
	if err := os.WriteFile(c.HostsPath, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	c.HostConfig.ExtraHosts = []string{"nas:192.0.2.5"}
	if got := readHostGateway([]dockerengine.Container{c}); got.IsValid() {
		t.Errorf("without host-gateway, got %s", got)
	}
	c.HostConfig.ExtraHosts = append(c.HostConfig.ExtraHosts, "ollama:host-gateway")
	if got := readHostGateway([]dockerengine.Container{c}); got.String() != "172.31.0.1" {
		t.Errorf("got %s, want 172.31.0.1", got)
	}
}
