package streaming_test

import (
	"context"
	"io"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// blockingAttach blocks in PodAttach until the call ends.
type blockingAttach struct{ backend.Containers }

func (blockingAttach) PodAttach(ctx context.Context, req backend.AttachRequest) (int, error) {
	if _, err := io.WriteString(req.Stdout, "hello"); err != nil {
		return 0, err
	}
	<-ctx.Done()
	return 0, ctx.Err()
}

// The terminal in which "run --rm" runs may be closed, so the server cannot rely on the client to
// delete the Pod.
func TestTemporaryPodIsDeletedAfterAttach(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Containers = blockingAttach{}
	for _, remove := range []bool{false, true} {
		w.RunPod("shell")
		watch := w.Consensus.Store().Changed(state.Selector{Kind: object.KindPod})
		ctx, cancel := context.WithCancel(t.Context())
		stream, err := skeinv1connect.NewInsideServiceClient(w.Dial(w.Server.SocketHandler(), "")).Attach(ctx)
		if err != nil {
			t.Fatal(err)
		}
		start := &skeinv1.AttachStart{Pod: &skeinv1.ObjectRef{Kind: "pod", Name: "shell"}, Remove: remove}
		if err := stream.Send(&skeinv1.AttachRequest{Message: &skeinv1.AttachRequest_Start{Start: start}}); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Receive(); err != nil {
			t.Fatal(err)
		}
		cancel()
		_ = stream.Close() // as when the client process exits
		if remove {
			<-watch.C()
		}
		watch.Close()
		if _, exists := w.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: "shell"}); exists == remove {
			t.Errorf("Remove = %t: Pod exists = %t after the attach ended, want the opposite", remove, exists)
		}
	}
}
