package install

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// An rpmHost is a system whose rpm reports packages of the given ages. It has no rpm if there are
// none.
type rpmHost struct {
	uptime  time.Duration
	ages    []time.Duration
	queries int
}

func (h *rpmHost) system() System {
	return System{
		Now: func() Instant { return Instant{Uptime: h.uptime} },
		Run: func(context.Context, []string, string, ...string) (out string, err error) {
			h.queries++
			if len(h.ages) == 0 {
				return "", exec.ErrNotFound
			}
			for _, age := range h.ages {
				out += fmt.Sprintln(time.Now().Add(-age).Unix())
			}
			return out, nil
		},
	}
}

func TestRebootRequired(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, tt := range map[string]struct {
		host rpmHost
		file string // created now
		want bool
		due  time.Duration
	}{
		"no updates":                   {host: rpmHost{uptime: day}, file: "boot/grub/grubenv"},
		"Ubuntu's marker":              {host: rpmHost{uptime: day}, file: "var/run/reboot-required", want: true},
		"SUSE's marker":                {host: rpmHost{uptime: day}, file: "run/reboot-needed", want: true},
		"new kernel without a marker":  {host: rpmHost{uptime: day}, file: "boot/vmlinuz-6.1.0-40-amd64", want: true},
		"kernel from before the boot":  {host: rpmHost{uptime: time.Nanosecond}, file: "boot/vmlinuz-6.1.0-40-amd64"},
		"RPM updated since the boot":   {host: rpmHost{uptime: day, ages: []time.Duration{30 * day, time.Hour, 5 * time.Hour}}, want: true, due: 5 * time.Hour},
		"RPM updated before the boot":  {host: rpmHost{uptime: day, ages: []time.Duration{30 * day, 2 * day}}},
		"RPM installed by a bad clock": {host: rpmHost{uptime: day, ages: []time.Duration{-day}}},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			if tt.file != "" {
				path := filepath.Join(root, tt.file)
				if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, nil, 0o644); err != nil {
					t.Fatal(err)
				}
			}

			due, got := NewRebootCheck(tt.host.system(), root).Required()
			if got != tt.want || due.Round(time.Hour) != tt.due {
				t.Errorf("Required() = %s, %t, want %s, %t", due, got, tt.due, tt.want)
			}
		})
	}
}

func TestRebootCheckRunsRPMOncePerInterval(t *testing.T) {
	t.Parallel()
	host := rpmHost{uptime: time.Hour, ages: []time.Duration{2 * time.Hour}}
	check := NewRebootCheck(host.system(), t.TempDir())
	check.Required()

	host.ages = []time.Duration{time.Second}
	if _, required := check.Required(); required || host.queries != 1 {
		t.Errorf("rpm ran %d times within the interval, want 1", host.queries)
	}

	host.uptime += rpmInterval
	if _, required := check.Required(); !required {
		t.Error("the update was not found after the interval")
	}
}
