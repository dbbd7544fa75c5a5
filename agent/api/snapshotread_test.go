package api_test

import (
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/auth/audit"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestSnapshotReadsAreAudited(t *testing.T) {
	w := apitest.New(t)
	w.Backend.Cfg.Audit = audit.New(t.TempDir(), audit.DefaultFileSize)
	u := newShopUser(w, "edit")

	for _, namespace := range []string{"shop", "bank"} {
		request := &skeinv1.ReadSnapshotRequest{Namespace: namespace, Claim: "db", Snapshot: "old"}
		_ = apitest.FirstError(u.ReadSnapshot(t.Context(), request)) // a stream is audited when it is authorized
	}

	want := []string{"get persistentvolumeclaims/data shop/db 200", "get persistentvolumeclaims/data bank/db 403"}
	if diff := cmp.Diff(want, u.auditLines()); diff != "" {
		t.Errorf("audit log (-want +got):\n%s", diff)
	}
}

// A non-voter forwards the call to a voter's peer port, where a missing route would be Unimplemented.
func TestPeerPortAuthenticatesSnapshotReads(t *testing.T) {
	w := apitest.New(t)
	stranger := skeinv1connect.NewVolumeSnapshotReadServiceClient(w.Dial(w.Server.NodeHandler(), ""))

	err := apitest.FirstError(stranger.ReadSnapshot(t.Context(), &skeinv1.ReadSnapshotRequest{Claim: "db", Snapshot: "old"}))
	if connect.CodeOf(err) != connect.CodeUnauthenticated {
		t.Errorf("got %v without a node's certificate, want Unauthenticated", err)
	}
}
