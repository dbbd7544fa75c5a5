package wait

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

var ErrConditionMet = errors.New("condition met")

// reconnectTimeout is how long a watch keeps retrying without a response.
const reconnectTimeout = 30 * time.Second

// Reconnect reruns a stream whenever it breaks, until ctx is done, the server returns a permanent
// error, or there has been no response for reconnectTimeout.
func Reconnect(ctx context.Context, s *cmdutil.Session, run func(ctx context.Context, alive func()) error) error {
	lostAt := time.Time{} // when the stream broke
	for backoff := cmdutil.InitialBackoff; ; backoff = min(2*backoff, cmdutil.MaxBackoff) {
		err := run(ctx, func() {
			lostAt = time.Time{}
			backoff = cmdutil.InitialBackoff
		})
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, io.EOF) {
			err = &client.UnreachableError{Failure: clierr.Failure{Message: "the response ended unexpectedly", Code: clierr.ExitFailed}}
		}
		if !client.IsTransient(err) {
			return err
		}
		if lostAt.IsZero() {
			lostAt = s.Now()
			fmt.Fprintf(s.Stderr, "warning: %s; retrying\n", textutil.Sanitize(clierr.From(err).Message))
		}
		if s.Now().Sub(lostAt) > reconnectTimeout || !client.Sleep(ctx, backoff) {
			return err
		}
	}
}
