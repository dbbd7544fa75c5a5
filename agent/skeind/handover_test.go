package main

import (
	"context"
	"strings"
	"testing"
)

func TestHostShuttingDown(t *testing.T) {
	for name, tt := range map[string]struct {
		state, jobs string
		want        bool
	}{
		"service stops":        {"running\n", " 812 skein.service stop running\n", false},
		"degraded system":      {"degraded\n", "", false},
		"host stops":           {"stopping\n", "", true},
		"shutdown is queued":   {"running\n", " 812 skein.service stop running\n 700 shutdown.target start waiting\n", true},
		"shutdown is canceled": {"running\n", " 700 shutdown.target stop waiting\n", false},
		"no systemd":           {"", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			got := hostShuttingDown(t.Context(), func(_ context.Context, args ...string) string {
				if args[0] == "is-system-running" {
					return tt.state
				}
				return tt.jobs
			})
			if got != tt.want {
				t.Errorf("shutting down = %t, want %t", got, tt.want)
			}
		})
	}
}

func TestHandoverWithoutAgent(t *testing.T) {
	err := app().RunContext(t.Context(), []string{"skeind", "handover", "--now", "--socket", t.TempDir() + "/none"})
	if err == nil || !strings.Contains(err.Error(), "cannot connect to the local agent") {
		t.Errorf("handover without an agent = %v, want a connection error", err)
	}
}
