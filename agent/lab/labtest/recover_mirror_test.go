//go:build lab

package labtest

import (
	"net/http"
	"strings"
	"testing"
)

func TestRecoverContinuesFrozenPod(t *testing.T) {
	l := startLab(t, 3)
	l.awaitCluster()
	l.skein("node", "cordon", "n2", "n3")
	l.apply(mirroredClaim("lines", "32Mi")+mirroredLines, "--timeout", "2m")
	l.skein("node", "uncordon", "n2", "n3")
	l.mirrored("lines").awaitInSync()
	synced := l.callLines("n1", http.MethodPost)
	awaitOutput := func(want string, args ...string) {
		l.await(mirrorTimeout, "skein "+args[0]+" to print "+want, func() string {
			if got := l.try(args...); !strings.Contains(got.out, want) {
				return got.out + got.err + "."
			}
			return ""
		})
	}

	// The partition keeps the leader from excluding the mirror between the two power cuts.
	l.lab("partition", "n1", "n2", "n3")
	l.killUnpredicted("two voters fail together", "n2", "n3")
	const command = "skein volume failover lines -n default --node-is-off --force"
	recovery := l.inNode("n1", "recover", "--data-dir", l.dataDir("n1"), "--yes")
	contains(l, "recover --yes", recovery.out, command)
	awaitOutput(command, "status")
	awaitOutput("Frozen", "get", "pods")

	l.skein(strings.Fields(command)[1:]...)
	l.readyPod("lines")
	if got := l.callLines("n1", http.MethodPost); got <= synced {
		t.Errorf("got %d lines after another write, want more than %d", got, synced)
	}
}
