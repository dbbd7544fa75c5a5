//go:build lab

package labtest

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestMirroredVolumeReleasesReservation(t *testing.T) {
	const size = 256 << 20
	l := startLab(t, 3, "--disk", "1G")
	l.awaitCluster()
	l.apply(mirroredClaim("lines", "256Mi")+mirroredLines, "--timeout", "2m")
	v := l.mirrored("lines")
	primary, secondary := v.awaitInSync()
	synced := l.callLines(primary, http.MethodPost)

	awaitImages := func(what string, done func(allocated int64) bool) {
		l.await(mirrorTimeout, what, func() string {
			for _, node := range []string{primary, secondary} {
				if allocated, err := mirror.Dir(v.copyDir(node)).Allocated(); err != nil || !done(allocated) {
					return fmt.Sprintf("the image on %s occupies %d bytes (%v)", node, allocated, err)
				}
			}
			return ""
		})
	}

	l.skein("delete", "deploy/lines")
	l.skein("volume", "rm", "lines")
	awaitImages("the reservation to be released", func(allocated int64) bool { return allocated < size/2 })

	l.skein("volume", "undelete", "lines")
	awaitImages("the space to be reserved again", func(allocated int64) bool { return allocated >= size })
	l.apply(mirroredLines, "--timeout", "2m")
	if got := l.callLines(primary, http.MethodGet); got < synced {
		t.Errorf("got %d lines after the undelete, want %d", got, synced)
	}
}
