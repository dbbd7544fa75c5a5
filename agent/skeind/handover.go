package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// retryInterval is the delay between attempts while the cluster has no leader.
const retryInterval = 200 * time.Millisecond

// permanentCodes are the error codes that are not retried. It is not practical to list the
// retryable codes instead, because a stream that breaks during a leader change can fail with many
// different codes.
var permanentCodes = []connect.Code{
	connect.CodePermissionDenied, connect.CodeUnauthenticated, connect.CodeNotFound, connect.CodeInvalidArgument,
	connect.CodeFailedPrecondition, connect.CodeUnimplemented,
}

func handoverCommand() *cli.Command {
	return &cli.Command{
		Name:  "handover",
		Usage: "move this node's Pods to other nodes if the host is shutting down",
		UsageText: `# The systemd service runs this before it stops.
skeind handover
# Move the Pods now, with or without their volumes.
skeind handover --now
skeind handover --now --move-volumes`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "socket", Value: "/run/skein/skein.sock", Usage: "`PATH` of the agent's socket", EnvVars: []string{"SKEIN_SOCKET"}},
			&cli.DurationFlag{Name: "timeout", Value: time.Minute, Usage: "stop waiting after `DURATION`, even if Pods remain", EnvVars: []string{"SKEIN_HANDOVER_TIMEOUT"}},
			&cli.BoolFlag{Name: "move-volumes", Usage: "also move persistent volumes; otherwise Pods that use them stop with the host", EnvVars: []string{"SKEIN_HANDOVER_MOVE_VOLUMES"}},
			&cli.BoolFlag{Name: "now", Usage: "move the Pods even if the host is not shutting down"},
		},
		Action: func(c *cli.Context) error {
			if !c.Bool("now") && !hostShuttingDown(c.Context, systemctl) {
				return nil // only the service is stopping, so Pods keep running
			}
			if c.Duration("timeout") <= 0 {
				return nil
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			return handOver(ctx, dialSocket(c.String("socket")), c.App.Writer, &skeinv1.DrainRequest{Shutdown: true, Volumes: c.Bool("move-volumes")})
		},
	}
}

func systemctl(ctx context.Context, args ...string) string {
	output, _ := exec.CommandContext(ctx, "systemctl", args...).Output() // the exit code is nonzero for many valid states
	return string(output)
}

// hostShuttingDown reports whether the host is shutting down. systemd reports "stopping" only after
// it has queued the shutdown jobs, so the job list is checked as well.
func hostShuttingDown(ctx context.Context, systemctl func(context.Context, ...string) string) bool {
	if strings.TrimSpace(systemctl(ctx, "is-system-running")) == "stopping" {
		return true
	}
	for line := range strings.Lines(systemctl(ctx, "list-jobs", "--no-legend", "--no-pager", "--plain")) {
		if fields := strings.Fields(line); len(fields) > 2 && fields[1] == "shutdown.target" && fields[2] == "start" {
			return true
		}
	}
	return false
}

func dialSocket(path string) skeinv1connect.ClusterServiceClient {
	return skeinv1connect.NewClusterServiceClient(dialAgent(path))
}

// dialAgent returns a client for the local agent's socket.
func dialAgent(path string) *connect.Client {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		},
	}
	return connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, "http://agent"))
}

// handOver asks the cluster to move this node's Pods, and waits until they have moved. It retries
// while there is no leader, because this node may just have given up leadership.
func handOver(ctx context.Context, client skeinv1connect.ClusterServiceClient, out io.Writer, req *skeinv1.DrainRequest) error {
	for {
		done, err := followHandover(ctx, client, out, req)
		if done {
			return nil
		}
		if ctx.Err() != nil {
			_, _ = fmt.Fprintln(out, "timed out; the remaining Pods will stop with the host")
			return nil //nolint:nilerr // a timeout must not fail the shutdown
		}
		var rpcErr *connect.Error
		if errors.As(err, &rpcErr) && slices.Contains(permanentCodes, rpcErr.Code()) {
			return fmt.Errorf("hand over Pods: %w", err)
		}
		var refused *net.OpError
		if errors.As(err, &refused) {
			return fmt.Errorf("cannot connect to the local agent: %w", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(retryInterval):
		}
	}
}

func followHandover(ctx context.Context, client skeinv1connect.ClusterServiceClient, out io.Writer, req *skeinv1.DrainRequest) (done bool, err error) {
	timeout := time.Minute
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	req.TimeoutMs = max(1, timeout.Milliseconds())
	stream, err := client.Drain(ctx, req)
	if err != nil {
		return false, err
	}
	defer func() { _ = stream.Close() }() // Receive returns any error
	for {
		message, err := stream.Receive()
		if err != nil {
			return false, err
		}
		for _, text := range []string{message.GetLine(), message.GetSummary(), message.GetError()} {
			if text != "" {
				_, _ = fmt.Fprintln(out, text)
			}
		}
		if message.GetDone() {
			return true, nil
		}
	}
}
