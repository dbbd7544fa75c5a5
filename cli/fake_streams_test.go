package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Await reports progress and an outcome that depend on the name of the object.
func (f *fake) Await(ctx context.Context, req *skeinv1.AwaitRequest, stream skeinv1connect.ClusterServiceAwaitServerStream) error {
	name := req.GetObject().GetName()
	send := func(messages ...*skeinv1.AwaitResponse) error {
		for _, message := range messages {
			if err := stream.Send(message); err != nil {
				return err
			}
		}
		return nil
	}
	done := func(code int32, text, hint string) *skeinv1.AwaitResponse {
		return &skeinv1.AwaitResponse{Done: true, ExitCode: code, Error: text, Hint: hint}
	}
	if req.GetGone() && name != "late" {
		return send(&skeinv1.AwaitResponse{Summary: "stopping"}, &skeinv1.AwaitResponse{Summary: "gone", Done: true})
	}
	switch name {
	case "stuck":
		return send(&skeinv1.AwaitResponse{Summary: "0 of 1 ready"}, done(clierr.ExitNotConverged, "0 of 1 ready after 2m0s", `see why with "skein describe pod/stuck-1"`))
	case "pending":
		return send(done(clierr.ExitNotConverged, "job/pending is not ready after 5s (0 of 1 complete); the change was accepted and may still complete", `see why with "skein describe job/pending"`))
	case "bad":
		return send(done(4, "the new version never became ready and was rolled back", ""))
	case "crash":
		return send(&skeinv1.AwaitResponse{Line: "pod/crash-1: container app exited with code 7 (Error)\nlast lines:\n  no such file"}, done(clierr.ExitFailed, "its Pods exit immediately after starting", ""))
	case "flaky": // the leader loses power during the wait
		if f.count("flaky") == 0 {
			if err := send(&skeinv1.AwaitResponse{Summary: "0 of 1 ready"}); err != nil {
				return err
			}
			abortCall()
		}
		if f.count("elected") == 0 {
			return notLeaderError()
		}
	case "late":
		<-ctx.Done()
		return ctx.Err()
	}
	return send(
		&skeinv1.AwaitResponse{Summary: "0 of 1 ready"},
		&skeinv1.AwaitResponse{Line: "pod/" + name + "-1 is ready on n1"},
		&skeinv1.AwaitResponse{Summary: "1 of 1 ready", Done: true},
	)
}

func notLeaderError() error {
	return apiError(connect.CodeUnavailable, clierr.ExitNoLeader, "", "this node is no longer the leader")
}

func (f *fake) Drain(ctx context.Context, req *skeinv1.DrainRequest, stream skeinv1connect.ClusterServiceDrainServerStream) error {
	if req.GetNode() == "n9" {
		return apiError(connect.CodeFailedPrecondition, 5, "", "pod default/lonely has no controller; nothing was moved")
	}
	for _, message := range []*skeinv1.AwaitResponse{
		{Line: "node/" + req.GetNode() + " is cordoned"}, {Summary: "2 of 2 Pods still on n1"}, {Line: "pod/web-1 evicted"}, {Summary: "0 of 2 Pods still on n1", Done: true},
	} {
		if err := stream.Send(message); err != nil {
			return err
		}
		if req.GetNode() == "slow" {
			<-ctx.Done()
			return ctx.Err()
		}
	}
	return nil
}

// Watch sends a few updates. The first table watch then fails with a retryable error, and other
// watches fail with an error that the CLI does not retry.
func (f *fake) Watch(ctx context.Context, req *skeinv1.GetRequest, stream skeinv1connect.ClusterServiceWatchServerStream) error {
	if resource.LookupKind(req.GetKind()).Name == "Job" {
		return f.watchJob(ctx, req.GetName(), stream)
	}
	row := func(name, ready, status string) *skeinv1.TableRow {
		return &skeinv1.TableRow{Key: "default/" + name, Cells: []string{name, ready, status}}
	}
	columns := []string{"NAME", "READY", "STATUS"}
	table := func(rows ...*skeinv1.TableRow) *skeinv1.Table { return &skeinv1.Table{Columns: columns, Rows: rows} }
	var messages []*skeinv1.WatchResponse
	first := f.count("watch") == 0
	switch {
	case f.currentMode() == "endless":
		messages = []*skeinv1.WatchResponse{{Reset_: true, Table: table(row("web-1", "1/1", "Running"))}, {Synced: true}}
	case req.GetFormat() == skeinv1.Format_FORMAT_JSON && req.GetName() != "": // Ready is stale at first, and current only in the last update
		messages = []*skeinv1.WatchResponse{
			{Document: []byte(`{"metadata":{"generation":2},"status":{"observedGeneration":1,"conditions":[{"type":"Ready","status":"True"}]}}`)},
			{Synced: true},
			{Document: []byte(`{"metadata":{"generation":2},"status":{"observedGeneration":2,"conditions":[{"type":"Ready","status":"False"},{"type":"Other","status":"True"}]}}`)},
		}
		if req.GetName() != "slow" {
			messages = append(messages, &skeinv1.WatchResponse{Document: []byte(`{"metadata":{"generation":2},"status":{"observedGeneration":2,"conditions":[{"type":"Ready","status":"True"}]}}`)})
		}
	case req.GetFormat() == skeinv1.Format_FORMAT_JSON:
		messages = []*skeinv1.WatchResponse{{Document: []byte(`{"kind":"Pod","metadata":{"name":"web-1"}}`)}, {Synced: true}, {Document: []byte(`{"kind":"Pod","metadata":{"name":"web-2"}}`)}}
	case first:
		messages = []*skeinv1.WatchResponse{
			{Reset_: true, Table: table(row("web-1", "1/1", "Running"))},
			{Table: table(row("web-22", "0/1", "ContainerCreating"))},
			{Synced: true},
			{Table: table(row("web-22", "1/1", "Running"))},
			{Deleted: []string{"default/web-1"}},
		}
	default: // web-22 is unchanged and web-3 is new
		messages = []*skeinv1.WatchResponse{
			{Reset_: true, Table: table(row("web-22", "1/1", "Running"), row("web-3", "0/1", "Pending"))},
			{Synced: true},
		}
	}
	for _, message := range messages {
		if err := stream.Send(message); err != nil {
			return err
		}
	}
	switch {
	case req.GetName() == "slow":
		<-ctx.Done()
		return ctx.Err()
	case f.currentMode() == "endless":
		f.calls <- "watching"
		<-ctx.Done()
		return ctx.Err()
	case first && req.GetFormat() == skeinv1.Format_FORMAT_UNSPECIFIED:
		return notLeaderError()
	}
	return apiError(connect.CodePermissionDenied, clierr.ExitForbidden, "", "the token was revoked")
}

// Logs sends lines from two Pods. A followed stream fails once and then repeats some lines.
func (f *fake) Logs(_ context.Context, req *skeinv1.LogsRequest, stream skeinv1connect.ClusterServiceLogsServerStream) error {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC).UnixNano()
	line := func(pod, container string, offset int64, text string) *skeinv1.LogsResponse {
		return &skeinv1.LogsResponse{Pod: pod, Container: container, TimeUnixNano: at + offset, Line: []byte(text)}
	}
	var lines []*skeinv1.LogsResponse
	reconnected := req.GetFollow() && f.count("logs") > 0
	switch {
	case len(req.GetObjects()) == 1 && slices.Contains([]string{"pulling", "unschedulable"}, req.GetObjects()[0].GetName()):
		return nil // as the real server does for a container that has not started
	case len(req.GetObjects()) == 1 && req.GetObjects()[0].GetName() == "starting":
		if f.count("starting") == 0 {
			return nil
		}
		return stream.Send(line("starting", "a", 1, "first line"))
	case len(req.GetObjects()) == 1 && req.GetObjects()[0].GetName() == "escapes":
		return stream.Send(line("escapes", "a", 1, "\x1b]0;title\a\x1b[2J\x1b[31mred"))
	case len(req.GetObjects()) == 1 && req.GetObjects()[0].GetName() == "failed":
		return apiError(connect.CodeNotFound, clierr.ExitFailed, "", "no logs found for pod %q", "failed")
	case len(req.GetObjects()) == 1 && slices.Contains([]string{"two", "initializing"}, req.GetObjects()[0].GetName()):
		lines = append(lines, line("two", "prepare", 1, "done"), line("two", "app", 2, "hello"), line("two", "sidecar", 3, "proxying"))
		lines = slices.DeleteFunc(lines, func(l *skeinv1.LogsResponse) bool {
			return req.GetContainer() != "" && l.GetContainer() != req.GetContainer()
		})
	case len(req.GetObjects()) == 1 && resource.LookupKind(req.GetObjects()[0].GetKind()).Name == "Pod":
		first := req.GetObjects()[0].GetName()
		if slices.Contains([]string{"ghost", "checkout", "wbe", "proxy"}, first) {
			return apiError(connect.CodeNotFound, clierr.ExitFailed, `list Pods with "skein get pods"`, "pod %q not found in namespace default", first)
		}
		begin := line(first, "web", 1, "one ")
		begin.Partial = true
		lines = append(lines, begin, line(first, "web", 2, "line"), line(first, "web", 3, "another"))
		lines = append(lines, &skeinv1.LogsResponse{Pod: first, Notice: "3 lines were dropped: the disk was full"})
	case len(req.GetObjects()) == 1 && req.GetObjects()[0].GetName() == "single":
		lines = append(lines, line("single-1", "web", 1, "only line"))
	case req.GetFollow() && !reconnected:
		lines = append(lines, line("web-1", "web", 1, "a"), line("web-1", "web", 1, "b"), line("web-2", "web", 2, "c"))
	case req.GetFollow():
		lines = append(lines, line("web-1", "web", 1, "a"), line("web-1", "web", 1, "b"), line("web-1", "web", 1, "same instant"), line("web-2", "web", 2, "c"), line("web-2", "web", 3, "d"))
	default:
		lines = append(lines, line("web-1", "web", 1, "from the first Pod"), line("web-22", "web", 2, "from the second Pod"), line("web-22", "log", 3, "from the sidecar"))
	}
	for _, l := range lines {
		if err := stream.Send(l); err != nil {
			return err
		}
	}
	if req.GetFollow() && !reconnected {
		return notLeaderError()
	}
	return nil
}

// Exec simulates a few programs.
func (f *fake) Exec(_ context.Context, stream skeinv1connect.ClusterServiceExecServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	start := cmp.Or(first.GetStart(), first.GetStartExactly())
	if name := start.GetPod().GetName(); strings.HasPrefix(name, "wbe") || name == "shop" && start.GetPod().GetKind() == "pod" {
		return apiError(connect.CodeNotFound, clierr.ExitFailed, `list Pods with "skein get pods"`, "pod %q not found in namespace default", name)
	}
	out := func(format string, args ...any) error {
		return stream.Send(&skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_Stdout{Stdout: fmt.Appendf(nil, format, args...)}})
	}
	exit := func(code int32) error {
		return stream.Send(&skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_ExitCode{ExitCode: code}})
	}
	switch command := start.GetCommand(); command[0] {
	case "echo":
		return errors.Join(out("%s\n", strings.Join(command[1:], " ")), exit(0))
	case "fail":
		return errors.Join(stream.Send(&skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_Stderr{Stderr: []byte("command failed\n")}}), exit(42))
	case "cut":
		return out("half\n")
	case "vanish": // the node that proxies the connection dies
		_ = out("half\n")
		abortCall()
		return nil
	case "wc": // counts input bytes until EOF
		n := 0
		for {
			req, err := stream.Receive()
			if err != nil {
				return fmt.Errorf("input never ended: %w", err)
			}
			n += len(req.GetStdin())
			if req.GetStdinClosed() {
				return errors.Join(out("%d\n", n), exit(0))
			}
		}
	case "size": // a full-screen program that prints its initial size and each resize
		if err := out("size %dx%d tty=%t env=%v\r\n", start.GetSize().GetColumns(), start.GetSize().GetRows(), start.GetTty(), start.GetEnv()); err != nil {
			return err
		}
		for {
			req, err := stream.Receive()
			if errors.Is(err, io.EOF) {
				return exit(1)
			}
			if err != nil {
				return err
			}
			if size := req.GetResize(); size != nil {
				return errors.Join(out("resized %dx%d\r\n", size.GetColumns(), size.GetRows()), exit(3))
			}
			if len(req.GetStdin()) > 0 {
				if err := out("key %q\r\n", req.GetStdin()); err != nil {
					return err
				}
			}
		}
	}
	return apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "exec: %q not found in the container", start.GetCommand()[0])
}
