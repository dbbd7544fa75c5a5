package handover

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func TestRareHealthCheckDoesNotDelayAStart(t *testing.T) {
	for name, tc := range map[string]struct {
		passesAfter time.Duration
		wantUp      bool
	}{
		"passes after a while": {passesAfter: 12 * time.Second, wantUp: true},
		"keeps failing":        {passesAfter: 24 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, engine, output := newHost(t)
				start := time.Now()
				engine.OnExec(func(command []string) int {
					if slices.Equal(command, []string{"/bin/sh", "-c", "ready || exit 1"}) && time.Since(start) >= tc.passesAfter {
						return 0
					}
					return 1
				})

				db := containerOf("shop", "db", "", false)
				db.Config.Healthcheck = &container.HealthConfig{Test: []string{"CMD-SHELL", "ready || exit 1"}, Interval: time.Hour}
				db.State.Health = &container.Health{Status: container.Starting}
				web := containerOf("shop", "web", "db:service_healthy:false", false)
				web.State.Running = false
				recorded := []dockerproject.Container{{ID: engine.Add(db), Running: true}, {ID: engine.Add(web), Running: true}}

				err := errors.Join(h.Start(t.Context(), recorded), h.Check(t.Context(), recorded))
				if isUp := err == nil; isUp != tc.wantUp {
					t.Fatalf("got the error %v, want success: %t", err, tc.wantUp)
				}
				if strings.Contains(output.String(), "Docker can take 1h0m0s") != tc.wantUp {
					t.Errorf("the output is %q", output)
				}
				if waited := time.Since(start); tc.wantUp && (waited < tc.passesAfter || waited > time.Minute) {
					t.Errorf("the start took %v of simulated time, want little more than %v", waited, tc.passesAfter)
				}
			})
		})
	}
}
