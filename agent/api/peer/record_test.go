package peer_test

import (
	"errors"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/peer"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestOnlyVotersReadRecords(t *testing.T) {
	w := apitest.New(t)
	_, err := (&peer.ExplainPeerHandler{Server: peerServer(w)}).PodRecord(t.Context(), &skeinv1.PodRecordRequest{Uid: "u"})
	var apiErr *backend.Error
	if !errors.As(err, &apiErr) || apiErr.Code != connect.CodePermissionDenied {
		t.Errorf("non-voter: got %v, want permission denied", err)
	}
}
