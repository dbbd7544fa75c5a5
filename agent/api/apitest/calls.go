package apitest

import (
	"bytes"
	"context"
	"errors"
	"io"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Apply applies a manifest named t.yaml as root.
func (w *World) Apply(manifest string) (*skeinv1.ApplyResponse, error) {
	return w.Root.Apply(w.T.Context(), &skeinv1.ApplyRequest{Manifest: []byte(manifest), Filename: "t.yaml"})
}

// Await calls Await, and returns its last message and all progress lines.
func (w *World) Await(req *skeinv1.AwaitRequest) (last *skeinv1.AwaitResponse, lines []string) {
	stream, err := w.Root.Await(w.T.Context(), req)
	if err != nil {
		w.T.Error(err)
		return nil, nil
	}
	defer func() { _ = stream.Close() }()
	for {
		msg, err := stream.Receive()
		if err != nil {
			return last, lines
		}
		last = msg
		if msg.GetLine() != "" {
			lines = append(lines, msg.GetLine())
		}
	}
}

// Explain returns the text of "skein explain" for an object.
func (w *World) Explain(kind, name string) (string, error) {
	w.T.Helper()
	client := skeinv1connect.NewExplainServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	out, err := client.Explain(w.T.Context(), &skeinv1.ExplainRequest{Object: &skeinv1.ObjectRef{Kind: kind, Name: name}})
	return out.GetText(), err
}

// Exec starts a command in a Pod and leaves its input open.
func (w *World) Exec(ctx context.Context, client skeinv1connect.ClusterServiceClient, pod string) skeinv1connect.ClusterServiceExecClientStream {
	w.T.Helper()
	stream, err := client.Exec(ctx)
	if err != nil {
		w.T.Fatal(err)
	}
	start := &skeinv1.ExecStart{Pod: &skeinv1.ObjectRef{Kind: "pod", Name: pod}, Command: []string{"true"}, Stdin: true}
	if err := stream.Send(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Start{Start: start}}); err != nil {
		w.T.Fatal(err)
	}
	return stream
}

// MustApply is like Apply, but fails the test on an error.
func (w *World) MustApply(manifest string) {
	w.T.Helper()
	if _, err := w.Apply(manifest); err != nil {
		w.T.Fatal(err)
	}
}

// SaveSnapshot returns a snapshot of the cluster.
func (w *World) SaveSnapshot() []byte {
	w.T.Helper()
	stream, err := w.Root.SaveSnapshot(w.T.Context(), &skeinv1.SaveSnapshotRequest{})
	if err != nil {
		w.T.Fatal(err)
	}
	var out bytes.Buffer
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return out.Bytes()
		}
		if err != nil {
			w.T.Fatal(err)
		}
		out.Write(msg.GetChunk())
	}
}

// RestoreSnapshot restores file with the options in first.
func (w *World) RestoreSnapshot(file []byte, first *skeinv1.RestoreSnapshotRequest) (*skeinv1.RestoreSnapshotResponse, error) {
	w.T.Helper()
	stream, err := w.Root.RestoreSnapshot(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	first.Chunk = file
	if err := stream.Send(first); err != nil && !errors.Is(err, io.EOF) {
		w.T.Fatal(err)
	}
	return stream.CloseAndReceive()
}
