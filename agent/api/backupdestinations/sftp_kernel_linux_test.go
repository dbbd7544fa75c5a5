//go:build kernel

package backupdestinations_test

import (
	"net"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/internal/dev/testsshd"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestSFTPSchedule(t *testing.T) {
	t.Parallel()
	w := start(t)
	server := testsshd.Start(t, 0)
	destination := "sftp://root@" + server.Address + t.TempDir()
	req := &prepareRequest{Destination: destination}
	w.Backend.Cfg.DialOutward = new(net.Dialer).DialContext

	refused := w.prepare(req)
	if !refused.GetKeyRefused() || refused.GetTarget().GetHostKey() != server.Fingerprint() {
		t.Fatalf("before the key is authorized: got %v", refused)
	}
	w.wantError(apitest.ErrorOf(w.schedule(destination, nil)), "does not accept the cluster's key")

	server.Authorize(refused.GetTarget().GetAuthorizedKey())
	if resp := w.prepare(req); resp.GetKeyRefused() {
		t.Fatalf("after the key is authorized: got %v", resp)
	}
	b, err := w.schedule(destination, nil)
	w.must(err)
	w.checkRuns(b)

	server.ReplaceHostKey()
	accept := "--host-key " + server.Fingerprint()
	_, _, err = w.Server.ClusterBackups.CreateBackup(t.Context(), b)
	w.wantError(err, accept)
	w.wantError(apitest.ErrorOf(w.schedule(destination, nil)), accept)
	w.wantError(apitest.ErrorOf(w.schedule(destination+"/other", nil)), accept)

	b, err = w.schedule(destination, &skeinv1.ScheduleTarget{HostKey: server.Fingerprint()})
	w.must(err)
	_, _, err = w.Server.ClusterBackups.CreateBackup(t.Context(), b)
	w.must(err)
}
