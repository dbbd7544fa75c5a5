package podapi

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/net/websocket"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// quietStart is how long a followed log may be silent before the response starts. Until then, a
	// failure can still get a status code.
	quietStart = 250 * time.Millisecond
	// sinceMargin widens the period that is requested from a node, which takes it as relative to
	// its own clock. The exact start is applied to the lines that the node returns.
	sinceMargin = time.Minute

	logProtocol       = "binary.k8s.io"
	logProtocolBase64 = "base64.binary.k8s.io"
)

func (s *server) logs(w http.ResponseWriter, r *http.Request, req resource.Request) error {
	opts, err := parseLogOptions(r.URL.Query(), req.Name, s.Cfg.Now())
	if err != nil {
		return err
	}
	pod, err := s.pod(req)
	if err != nil {
		return err
	}
	if opts.container, err = containerOf(pod, r.URL.Query()); err != nil {
		return err
	}
	if pod.Spec.NodeName == "" {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	chunks := make(chan []byte)
	var readErr error // valid once chunks is closed
	go func() {
		defer close(chunks)
		readErr = s.readLog(ctx, pod, opts, chunks)
	}()
	var quiet <-chan time.Time
	if opts.follow {
		quiet = time.After(quietStart)
	}
	var first []byte
	select {
	case chunk, ok := <-chunks:
		if !ok && readErr != nil {
			return readErr
		}
		first = chunk
	case <-quiet:
	}
	copyTo := func(write func([]byte) error) {
		err := write(first)
		for chunk := range chunks {
			if err == nil {
				err = write(chunk)
			}
			if err != nil {
				cancel()
			}
		}
		if readErr != nil && ctx.Err() == nil { // the log must not look complete
			_ = write([]byte("skein: cannot read the rest of the log: " + s.ErrorText(ctx, readErr) + "\n")) // the response ends either way
		}
	}
	if wsstream.IsWebSocketRequest(r) {
		serveLogSocket(w, r, cancel, copyTo)
		return nil
	}
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	copyTo(func(p []byte) error {
		if _, err := w.Write(p); err != nil || !opts.follow {
			return err
		}
		return http.NewResponseController(w).Flush()
	})
	return nil
}

// serveLogSocket sends a log over a WebSocket. It calls cancel when the client disconnects.
func serveLogSocket(w http.ResponseWriter, r *http.Request, cancel func(), copyTo func(write func([]byte) error)) {
	upgraded(w, r, func(w http.ResponseWriter, r *http.Request) {
		serveWebSocket(w, r, []string{"", logProtocol, logProtocolBase64}, func(ws *websocket.Conn, protocol string) {
			go func() {
				defer cancel()
				_, _ = io.Copy(io.Discard, ws) // any end means that the client is gone
			}()
			copyTo(func(p []byte) error {
				if protocol == logProtocolBase64 {
					return websocket.Message.Send(ws, base64.StdEncoding.EncodeToString(p))
				}
				return websocket.Message.Send(ws, p)
			})
		})
	})
}

// errLimitReached stops the reading of a log at limitBytes.
var errLimitReached = errors.New("limit reached")

// readLog sends the text of a container's log to chunks.
func (s *server) readLog(ctx context.Context, pod *corev1.Pod, opts logOptions, chunks chan<- []byte) error {
	req := &skeinv1.PodLogsRequest{
		Container: opts.container, Follow: opts.follow, Previous: opts.previous, TailLines: opts.tail, Batches: true, OneAttempt: true,
	}
	if !opts.since.IsZero() {
		req.SinceMs = max(s.Cfg.Now().Sub(opts.since).Milliseconds(), 0) + sinceMargin.Milliseconds()
	}
	status := statusOf(pod, opts.container)
	if status.State.Waiting != nil && status.LastTerminationState.Terminated != nil {
		// During a backoff, Kubernetes' previous container is the one that ran last.
		req.Previous = false
		req.Follow = false
	}
	format := logFormat{logOptions: opts}
	err := s.RelayLogs(ctx, pod, req, func(msg *skeinv1.LogsResponse) error {
		if text := format.appendText(nil, msg); len(text) > 0 {
			select {
			case chunks <- text:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if format.full() {
			return errLimitReached
		}
		return nil
	})
	switch {
	case err == nil || format.full():
		return nil
	case !errors.As(err, new(backend.NotFound)) && connect.CodeOf(err) != connect.CodeNotFound:
		return err
	case opts.previous:
		return badRequest("previous terminated container %q in pod %q not found", opts.container, pod.Name)
	case status.State.Waiting != nil:
		return badRequest("container %q in pod %q is waiting to start: %s", opts.container, pod.Name, status.State.Waiting.Reason)
	}
	return badRequest("container %q in pod %q is not available", opts.container, pod.Name)
}

func statusOf(pod *corev1.Pod, container string) corev1.ContainerStatus {
	for _, status := range core.AllStatuses(pod) {
		if status.Name == container {
			return status
		}
	}
	return corev1.ContainerStatus{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ContainerCreating"}}}
}
