package binding_test

import (
	"fmt"
	"testing"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestThirtyProjectsFitOnASmallDisk(t *testing.T) {
	for name, mirrorsByDefault := range map[string]string{"directories": "false", "thin volumes": "true"} {
		t.Run(name, func(t *testing.T) {
			withDefault(t, []string{"n1"}, func(w *leadertest.World) {
				setDefault(w, mirrorsByDefault)
				w.Leader().ReportDisk("n1", &skeinv1.DiskSpace{SizeBytes: diskSize, FreeBytes: diskSize})

				for i := range 30 {
					project := fmt.Sprint("p", i)
					claims := []string{project + "-db", project + "-files", project + "-cache"}
					for _, claim := range claims {
						putClaim(w, claim, sized("10Gi"), annotated(storage.AnnotationDefaultSize, "10Gi"))
					}
					w.Deploy(project, 1, "app:v1", leadertest.MountClaims(claims...))
					w.Settle()

					if claimNamed(w, claims[0]).Spec.VolumeName == "" {
						t.Fatalf("project %d got no volumes", i+1)
					}
				}
			})
		})
	}
}

func TestStatedSizeIsStillReserved(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.Leader().ReportDisk("n1", &skeinv1.DiskSpace{SizeBytes: 20 << 30, FreeBytes: 15 << 30})

		for _, tt := range []struct {
			claim, defaultSize string
			fits               bool
		}{{"first", "none", true}, {"second", "none", false}, {"unsized", "10Gi", true}} {
			putClaim(w, tt.claim, sized("10Gi"), annotated(storage.AnnotationDefaultSize, tt.defaultSize))
			w.Deploy(tt.claim, 1, "app:v1", leadertest.MountClaims(tt.claim))
			w.Settle()

			if bound := claimNamed(w, tt.claim).Spec.VolumeName != ""; bound != tt.fits {
				t.Errorf("claim %s: bound = %t, want %t", tt.claim, bound, tt.fits)
			}
		}
	})
}
