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
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/agent/node/shutdown"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// retryInterval is the delay between attempts while the cluster has no leader.
const retryInterval = 200 * time.Millisecond

// leaderTimeout is how long the handover retries without a response from a leader. It is short
// because Pods that hold a lease are frozen after eight seconds without a leader, and must be
// stopped before then.
const leaderTimeout = 3 * time.Second

const defaultStopTimeout = 2 * time.Minute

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
		Usage: "move or stop this node's Pods if the host is shutting down",
		UsageText: `# The systemd service runs this before it stops.
skeind handover
# Move the Pods now, with or without their volumes.
skeind handover --now
skeind handover --now --move-volumes
# Move the Pods now, and leave the others running.
skeind handover --now --stop-timeout 0`,
		Description: "Pods that cannot move to another node are stopped, dependents first. They start again after the " +
			"boot, or after a minute if the host does not shut down.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "socket", Value: "/run/skein/skein.sock", Usage: "`PATH` of the agent's socket", EnvVars: []string{"SKEIN_SOCKET"}},
			&cli.DurationFlag{Name: "timeout", Value: time.Minute, Usage: "wait up to `DURATION` for Pods to move; 0 moves none", EnvVars: []string{"SKEIN_HANDOVER_TIMEOUT"}},
			&cli.DurationFlag{Name: "stop-timeout", Value: defaultStopTimeout, Usage: "stop the remaining Pods within `DURATION`; 0 stops none", EnvVars: []string{"SKEIN_HANDOVER_STOP_TIMEOUT"}},
			&cli.BoolFlag{Name: "move-volumes", Usage: "also move persistent volumes; otherwise Pods that use them stop with the host, unless the volumes are mirrored", EnvVars: []string{"SKEIN_HANDOVER_MOVE_VOLUMES"}},
			&cli.BoolFlag{Name: "now", Usage: "hand over the Pods even if the host is not shutting down"},
		},
		Action: func(c *cli.Context) error {
			shuttingDown := hostShuttingDown(c.Context, systemctl)
			if !c.Bool("now") && !shuttingDown {
				return nil // only the service is stopping, so Pods keep running
			}
			h := handover{
				agent: socketClient(c.String("socket")), out: c.App.Writer, closePorts: shuttingDown,
				moveTimeout: c.Duration("timeout"), stopTimeout: c.Duration("stop-timeout"), moveVolumes: c.Bool("move-volumes"),
			}
			return h.run(c.Context)
		},
	}
}

// A handover moves a node's Pods to other nodes, and stops those that stay.
type handover struct {
	agent       *http.Client
	out         io.Writer
	moveTimeout time.Duration
	stopTimeout time.Duration
	moveVolumes bool
	closePorts  bool
}

func (h handover) run(ctx context.Context) error {
	client := skeinv1connect.NewClusterServiceClient(connectClient(h.agent))
	if h.stopTimeout <= 0 {
		return h.move(ctx, client)
	}
	var (
		dependents shutdown.Dependents
		readErr    error
		read       sync.WaitGroup
	)
	read.Go(func() { dependents, readErr = readDependents(ctx, client) }) // both calls are slow without a leader
	moveErr := h.move(ctx, client)
	read.Wait()
	var refused *net.OpError
	if errors.As(readErr, &refused) && refused.Op == "dial" {
		return fmt.Errorf("%w: %w", errNoAgent, refused)
	}
	if readErr != nil {
		_, _ = fmt.Fprintf(h.out, "the Pods may not stop in the order of depends_on: %v\n", readErr)
	}
	return errors.Join(moveErr, stopPods(ctx, h.agent, h.out, shutdown.Request{Timeout: h.stopTimeout, Dependents: dependents, ClosePorts: h.closePorts}))
}

var errNoAgent = errors.New("cannot connect to the local agent")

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
func dialAgent(path string) *connect.Client { return connectClient(socketClient(path)) }

// agentURL is the base URL of requests to the local agent.
const agentURL = "http://agent"

func connectClient(agent *http.Client) *connect.Client {
	return connect.NewClient(connecthttp.NewTransport(agent, agentURL))
}

func socketClient(path string) *http.Client {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		},
	}
	return &http.Client{Transport: transport}
}

// move asks the cluster to move this node's Pods, and waits until they have moved. It retries
// briefly while there is no leader, because this node may just have given up leadership.
func (h handover) move(ctx context.Context, client skeinv1connect.ClusterServiceClient) error {
	if h.moveTimeout <= 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, h.moveTimeout)
	defer cancel()
	for contact := time.Now(); ; {
		responded, err := followHandover(ctx, client, h.out, &skeinv1.DrainRequest{Shutdown: true, Volumes: h.moveVolumes})
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			_, _ = fmt.Fprintln(h.out, "timed out; the remaining Pods stay on this node")
			return nil // a timeout must not fail the shutdown
		}
		var rpcErr *connect.Error
		if errors.As(err, &rpcErr) && slices.Contains(permanentCodes, rpcErr.Code()) {
			return fmt.Errorf("hand over Pods: %w", err)
		}
		var refused *net.OpError
		if errors.As(err, &refused) {
			return fmt.Errorf("%w: %w", errNoAgent, err)
		}
		if responded {
			contact = time.Now()
		} else if time.Since(contact) > leaderTimeout {
			_, _ = fmt.Fprintln(h.out, "no leader responds; the remaining Pods stay on this node")
			return nil
		}
		select {
		case <-ctx.Done():
		case <-time.After(retryInterval):
		}
	}
}

// followHandover prints the progress of a drain. It returns an error unless the drain has ended.
// responded is true if any progress was received.
func followHandover(ctx context.Context, client skeinv1connect.ClusterServiceClient, out io.Writer, req *skeinv1.DrainRequest) (responded bool, err error) {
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
			return responded, err
		}
		responded = true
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
