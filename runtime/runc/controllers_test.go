package runc

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

func TestUsageWithoutTheMemoryCgroup(t *testing.T) {
	t.Parallel()
	c := &cgroups{mountPoints: map[string]string{}}
	for _, name := range []string{"cpu", "cpuacct", "devices", "freezer", "pids"} {
		c.mountPoints[name] = t.TempDir()
		for file, text := range map[string]string{"cgroup.procs": "", "cpuacct.usage": "2000000000\n", "pids.current": "3\n"} {
			if err := os.WriteFile(filepath.Join(c.mountPoints[name], file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.missing = c.missingV1()
	if diff := cmp.Diff([]string{"memory"}, c.missing); diff != "" {
		t.Errorf("missing controllers (-want +got):\n%s", diff)
	}
	m, err := openMeter(c, "/")
	if err != nil {
		t.Fatal(err)
	}
	defer m.close()
	if u, err := m.usage(meterAll); err != nil || u.CPU != 2*time.Second || u.MemoryBytes != 0 {
		t.Errorf("got %+v, %v; want 2s of CPU and no memory", u, err)
	}
}

func TestResourcesWithMissingControllers(t *testing.T) {
	t.Parallel()
	defaults := container.Resources{CPUShares: 100, PIDs: 4096}
	for name, tt := range map[string]struct {
		available string
		in, want  container.Resources
		wantErr   string
	}{
		"all":          {available: "cpuset cpu io memory pids\n", in: container.Resources{MemoryBytes: 1, CPUMilli: 1}, want: container.Resources{MemoryBytes: 1, CPUMilli: 1}},
		"no limits":    {available: "cpuset cpu io pids\n", in: defaults, want: defaults},
		"memory limit": {available: "cpuset cpu io pids\n", in: container.Resources{MemoryBytes: 1}, wantErr: "cgroup_enable=memory"},
		"CPU limit":    {available: "cpuset memory pids\n", in: container.Resources{CPUMilli: 1}, wantErr: "no cpu cgroup"},
		"none":         {in: defaults},
	} {
		got, err := (&cgroups{missing: missingV2(tt.available)}).supported(tt.in)
		switch {
		case tt.wantErr != "":
			if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("%s: got %v, want %q", name, err, tt.wantErr)
			}
		case err != nil || got != tt.want:
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, tt.want)
		}
	}
}
