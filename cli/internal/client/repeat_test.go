package client

import (
	"context"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A script is a server that is in one state for each request. The last state lasts.
type script struct {
	states   []nodeState
	requests int
}

func (s *script) RoundTrip(r *http.Request) (*http.Response, error) {
	state := s.states[min(s.requests, len(s.states)-1)]
	s.requests++
	if state == stopped {
		return nil, syscall.ECONNREFUSED
	}

	httptrace.ContextClientTrace(r.Context()).WroteHeaders()
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/proto"}}, Body: http.NoBody}
	switch state {
	case crashing:
		return nil, syscall.ECONNRESET
	case outdated:
		resp.StatusCode = http.StatusNotFound
		resp.Header.Set("Content-Type", "text/plain")
	case cutOff, uncertain:
		resp.StatusCode = http.StatusServiceUnavailable
		resp.Header.Set("Content-Type", "application/json")
		resp.Header.Set(apiservers.HeaderNoLeader, "true")
		text := "may have been applied"
		if state == cutOff {
			resp.Header.Set("Retry-After", "1")
			text = "nothing was changed"
		}
		resp.Body = io.NopCloser(strings.NewReader(`{"code": "unavailable", "message": "` + text + `"}`))
	}
	return resp, nil
}

// connect returns a cluster whose requests go to the script.
func (s *script) connect() *Cluster {
	c := &Cluster{repeater: &repeater{notify: func(string) {}}}
	to := link{"http://a", observingTransport{s, c.repeater}, func() string { return "https://a:1" }}
	c.ClusterServiceClient = skeinv1connect.NewClusterServiceClient(newClient(to, "token", c.repeater.intercept))
	return c
}

func TestCallsAreRepeatedIfSafe(t *testing.T) {
	t.Parallel()
	type call func(context.Context, *Cluster) error
	apply := func(r *skeinv1.ApplyRequest) call {
		return func(ctx context.Context, c *Cluster) error {
			_, err := c.Apply(ctx, r)
			return err
		}
	}
	get := func(ctx context.Context, c *Cluster) error {
		_, err := c.Get(ctx, &skeinv1.GetRequest{})
		return err
	}
	remove := func(ctx context.Context, c *Cluster) error {
		_, err := c.Delete(ctx, &skeinv1.DeleteRequest{})
		return err
	}
	removeAgain := func(ctx context.Context, c *Cluster) error { return remove(Idempotent(ctx), c) }
	update := apply(&skeinv1.ApplyRequest{})
	create := apply(&skeinv1.ApplyRequest{CreateOnly: true})
	generate := apply(&skeinv1.ApplyRequest{Manifest: []byte("generateName: job-")})

	for name, tt := range map[string]struct {
		begun    bool // an earlier call of the command has succeeded
		call     call
		failures []nodeState
		repeated bool
	}{
		"apply":                      {false, update, []nodeState{crashing, stopped, cutOff, uncertain}, true},
		"apply to a wrong address":   {false, update, []nodeState{stopped}, false},
		"apply as a later step":      {true, update, []nodeState{stopped}, true},
		"apply of a generated name":  {true, generate, []nodeState{uncertain}, false},
		"create that had no effect":  {true, create, []nodeState{cutOff, stopped}, true},
		"create that may have acted": {true, create, []nodeState{cutOff, crashing}, false},
		"create without a leader":    {false, create, []nodeState{cutOff}, false},
		"delete":                     {true, remove, []nodeState{uncertain}, false},
		"idempotent delete":          {true, removeAgain, []nodeState{uncertain}, true},
		"first read":                 {false, get, []nodeState{cutOff}, false},
		"read of an unknown service": {true, get, []nodeState{outdated}, false},
		"later read":                 {true, get, []nodeState{crashing, cutOff}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &script{states: []nodeState{healthy}}
			c := s.connect()
			if tt.begun {
				get(t.Context(), c)
			}
			*s = script{states: append(tt.failures, healthy)}

			err := tt.call(t.Context(), c)
			want := len(tt.failures)
			if tt.repeated {
				want++
			}
			if (err == nil) != tt.repeated || s.requests != want {
				t.Errorf("%s: got %v after %d requests, want %d requests and success: %t", name, err, s.requests, want, tt.repeated)
			}
		})
	}
}

func TestUnknownServiceIsNoOutage(t *testing.T) {
	t.Parallel()
	c := (&script{states: []nodeState{outdated}}).connect()

	_, err := c.Apply(t.Context(), &skeinv1.ApplyRequest{})
	if !IsUnimplemented(err) || IsTransient(err) {
		t.Errorf("got %v, want an unimplemented call that is not worth a retry", err)
	}
	if got := clierr.From(err); got.Code != clierr.ExitFailed || !strings.Contains(got.Hint, "skein version") {
		t.Errorf("got %+v, want exit code 1 and a hint to compare the versions", got)
	}
}

func TestRepetitionEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := (&script{states: []nodeState{cutOff, uncertain, cutOff}}).connect()
		start := time.Now()

		_, err := c.Apply(t.Context(), &skeinv1.ApplyRequest{})
		if took := time.Since(start); took > repeatTimeout || took < repeatTimeout-maxBackoff {
			t.Errorf("gave up after %v, want about %v", took, repeatTimeout)
		}
		if err == nil || !strings.Contains(err.Error(), "may have been applied") {
			t.Errorf("got %v, want the error of the attempt that may have had an effect", err)
		}
	})
}

func TestLongTransferIsRepeated(t *testing.T) {
	t.Parallel()
	for final, want := range map[bool]int{false: 4, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			c := (&script{}).connect()
			c.repeater.sawLeader.Store(true)
			lost := Unreachable("https://a:1", syscall.ECONNRESET)
			attempts := 0

			err := c.Repeat(t.Context(), func(context.Context) error {
				attempts++
				time.Sleep(time.Hour)
				if final {
					return Final(lost)
				}
				return lost
			})
			if !IsTransient(err) || attempts != want {
				t.Errorf("final = %t: got %v after %d attempts, want %d attempts", final, err, attempts, want)
			}
		})
	}
}
