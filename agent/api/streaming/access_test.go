package streaming_test

import (
	"errors"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/streaming"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A non-voter must not be able to access another node's containers.
func TestContainerPeerCallsRequireVoter(t *testing.T) {
	w := apitest.New(t)
	p := &streaming.InsidePeerHandler{Server: streaming.New(w.Backend)}
	calls := map[string]func() error{
		"PodAttach": func() error { return p.PodAttach(t.Context(), skeinv1connect.InsidePeerServicePodAttachServerStream{}) },
		"PodCopyOut": func() error {
			return p.PodCopyOut(t.Context(), nil, skeinv1connect.InsidePeerServicePodCopyOutServerStream{})
		},
		"PodCopyIn": func() error {
			return apitest.ErrorOf(p.PodCopyIn(t.Context(), skeinv1connect.InsidePeerServicePodCopyInServerStream{}))
		},
		"PodForward": func() error {
			return p.PodForward(t.Context(), skeinv1connect.InsidePeerServicePodForwardServerStream{})
		},
		"NodeUsage":        func() error { return apitest.ErrorOf(p.NodeUsage(t.Context(), nil)) },
		"NodeUsageHistory": func() error { return apitest.ErrorOf(p.NodeUsageHistory(t.Context(), nil)) },
		"PodSamples":       func() error { return apitest.ErrorOf(p.PodSamples(t.Context(), nil)) },
		"ServiceTraffic":   func() error { return apitest.ErrorOf(p.ServiceTraffic(t.Context(), nil)) },
	}
	methods := skeinv1.File_skein_v1_inside_proto.Services().ByName("InsidePeerService").Methods()
	for i := range methods.Len() {
		name := string(methods.Get(i).Name())
		if calls[name] == nil {
			t.Errorf("%s is not covered by this test", name)
			continue
		}
		var apiErr *backend.Error
		if err := calls[name](); !errors.As(err, &apiErr) || apiErr.Code != connect.CodePermissionDenied {
			t.Errorf("%s from a non-voter: got %v, want permission denied", name, err)
		}
	}
}
