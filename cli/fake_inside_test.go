package cli

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Attach echoes its input until stdin is closed.
func (f *fake) Attach(_ context.Context, stream skeinv1connect.InsideServiceAttachServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	out := func(format string, args ...any) error {
		return stream.Send(&skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_Stdout{Stdout: fmt.Appendf(nil, format, args...)}})
	}
	exit := func(code int32) error {
		return stream.Send(&skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_ExitCode{ExitCode: code}})
	}
	start := first.GetStart()
	if start.GetPod().GetName() == "nostdin" && start.GetStdin() {
		return apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "attach to nostdin: the container was started without stdin")
	}
	if !start.GetStdin() {
		return errors.Join(out("output only\n"), exit(0))
	}
	if err := out("size %dx%d\r\n", start.GetSize().GetColumns(), start.GetSize().GetRows()); err != nil {
		return err
	}
	for {
		req, err := stream.Receive()
		switch {
		case err != nil:
			return err
		case req.GetInput().GetStdinClosed():
			return exit(7)
		case len(req.GetInput().GetStdin()) > 0:
			if err := out("got %q\r\n", req.GetInput().GetStdin()); err != nil {
				return err
			}
		}
	}
}

// CopyOut sends a small tree or a malicious archive, depending on the path.
func (f *fake) CopyOut(_ context.Context, req *skeinv1.CopyOutRequest, stream skeinv1connect.InsideServiceCopyOutServerStream) error {
	file := func(name string) tar.Header { return tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o640} }
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: to}
	}
	dir := func(name string) tar.Header { return tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: 0o750} }
	entries := map[string][]tar.Header{
		"/tree":     {dir("tree/"), file("tree/a"), link("tree/b", "a"), dir("tree/sub/"), file("tree/sub/c")},
		"/a":        {file("a")},
		"/dots":     {dir("dots/"), file("dots/../../evil")},
		"/absolute": {file("/evil")},
		"/through":  {dir("through/"), link("through/out", "../.."), file("through/out/evil")},
		"/links":    {dir("links/"), link("links/abs", "/etc/passwd"), link("links/up", "../../evil"), file("links/a")},
		"/swapped":  {link("swapped", "."), file("swapped/evil")},
		"/device":   {dir("device/"), {Name: "device/null", Typeflag: tar.TypeChar, Mode: 0o666, Devmajor: 1, Devminor: 3}},
		"/deep":     {dir("deep/"), file("deep/" + string(bytes.Repeat([]byte("d/"), 3000)) + "evil")},
	}[path.Clean(req.GetPath())]
	if entries == nil {
		return apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "copy: %s does not exist in the container", req.GetPath())
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range entries {
		h.ModTime = time.Unix(1700000000, 0)
		if h.Typeflag == tar.TypeReg {
			h.Size = 5
		}
		if err := w.WriteHeader(&h); err != nil {
			return err
		}
		if h.Typeflag == tar.TypeReg {
			if _, err := io.WriteString(w, "text\n"); err != nil {
				return err
			}
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	for b.Len() > 0 {
		if err := stream.Send(&skeinv1.CopyOutResponse{Chunk: bytes.Clone(b.Next(700))}); err != nil {
			return err
		}
	}
	return stream.Send(&skeinv1.CopyOutResponse{Notice: "tree/socket: devices, pipes and sockets cannot be copied"})
}

// CopyIn records each entry that it receives in the request log.
func (f *fake) CopyIn(_ context.Context, stream skeinv1connect.InsideServiceCopyInServerStream) (*skeinv1.CopyInResponse, error) {
	var all bytes.Buffer
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if msg.GetStart().GetPath() == "/readonly" {
			return nil, apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "copy: open /readonly: read-only file system")
		}
		all.Write(msg.GetChunk())
	}
	for r := tar.NewReader(&all); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return &skeinv1.CopyInResponse{}, nil
		}
		if err != nil {
			return nil, err
		}
		text, err := io.ReadAll(r)
		if err != nil {
			return nil, err
		}
		f.mu.Lock()
		f.requests = append(f.requests, fmt.Sprintf("tar %s %s %s %q", h.Name, h.FileInfo().Mode(), h.Linkname, text))
		f.mu.Unlock()
	}
}

// PortForward echoes data in upper case until both sides are closed. Port 9 has no listener.
func (f *fake) PortForward(_ context.Context, stream skeinv1connect.InsideServicePortForwardServerStream) error {
	if f.currentMode() == "viewer" {
		return apiError(connect.CodePermissionDenied, clierr.ExitForbidden, "", "permission denied for ann: the edit role is required")
	}
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	if first.GetPort() == 9 {
		return apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "nothing listens on port 9 of the Pod")
	}
	if err := stream.Send(&skeinv1.PortForwardResponse{}); err != nil {
		return err
	}
	for {
		msg, err := stream.Receive()
		if err != nil || msg.GetClosed() {
			return stream.Send(&skeinv1.PortForwardResponse{Data: []byte("bye"), Closed: true})
		}
		if err := stream.Send(&skeinv1.PortForwardResponse{Data: bytes.ToUpper(msg.GetData())}); err != nil {
			return err
		}
	}
}

// Top returns fixed usage figures for one node or one Pod.
func (f *fake) Top(_ context.Context, req *skeinv1.TopRequest) (*skeinv1.TopResponse, error) {
	if req.GetKind() == "nodes" {
		return &skeinv1.TopResponse{Table: &skeinv1.Table{
			Columns: []string{"NAME", "CPU(cores)", "CPU%", "MEMORY(bytes)", "MEMORY%"},
			Rows:    []*skeinv1.TableRow{{Key: "n1", Cells: []string{"n1", "12m", "0%", "300Mi", "1%"}}},
		}}, nil
	}
	if req.GetNamespace() == "empty" {
		return &skeinv1.TopResponse{}, nil
	}
	return &skeinv1.TopResponse{
		Table: &skeinv1.Table{
			Columns: []string{"NAME", "CPU(cores)", "MEMORY(bytes)"},
			Rows:    []*skeinv1.TableRow{{Key: "default/web-1", Cells: []string{"web-1", "1m", "2Mi"}}},
		},
		Notices: []string{"cannot get usage from node n3: node n3 is not responding"},
	}, nil
}
