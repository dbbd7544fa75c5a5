package images

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/runtime/image/registry"
)

func TestLatest(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	tests := map[string]struct {
		password string
		status   int
		after    time.Duration
		want     string // the digest, or a part of the error
	}{
		"success":              {"secret", http.StatusOK, 0, digest},
		"rejected credentials": {"wrong", http.StatusOK, 0, "401"},
		"deleted tag":          {"secret", http.StatusNotFound, 0, "not found"},
		"rate limit":           {"secret", http.StatusTooManyRequests, 8 * time.Hour, "429"},
		"down":                 {"secret", http.StatusServiceUnavailable, time.Minute, "503"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			var requests atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, password, _ := r.BasicAuth(); password != "secret" {
					w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				isFirstHead := requests.Add(1) == 1 && r.Method == http.MethodHead
				confirmsRefusal := tt.status == http.StatusNotFound && r.Method == http.MethodGet
				if !isFirstHead && !confirmsRefusal {
					t.Errorf("unexpected request: %s %s", r.Method, r.URL)
				}

				w.Header().Set("Retry-After", fmt.Sprint(tt.after.Seconds()))
				w.Header().Set("Docker-Content-Digest", digest)
				w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
				w.Header().Set("Content-Length", "100")
				w.WriteHeader(tt.status)
			}))
			defer server.Close()

			client := registry.New(registry.Options{Dial: new(net.Dialer).DialContext, Logger: slog.New(slog.DiscardHandler)})
			images := &Images{open: func(ctx context.Context, ref string, keys ...registry.Keys) (Repository, error) {
				return client.Open(ctx, ref, keys...)
			}}
			host := server.Listener.Addr().String()
			key := fmt.Appendf(nil, `{"auths": {%q: {"username": "ann", "password": %q}}}`, host, tt.password)
			got, err := images.Latest(t.Context(), autoupdate.Query{Reference: host + "/app:1", Keys: [][]byte{key}})
			if !strings.Contains(fmt.Sprint(got, err), tt.want) {
				t.Errorf("Latest() = %q, %v; want %s", got, err, tt.want)
			}

			var after time.Duration
			var retry *autoupdate.RetryError
			if errors.As(err, &retry) {
				after = retry.After
			}
			if after != tt.after {
				t.Errorf("the delay is %s, want %s", after, tt.after)
			}
		})
	}
}
