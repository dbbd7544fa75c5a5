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

var ErrConditionMet = errors.New("the condition is met")

// patience is how long a watch goes on trying when nobody answers.
const patience = 30 * time.Second

// Reconnect runs a stream again whenever it breaks, until ctx ends, the server
// refuses, or nobody has answered for as long as patience lasts.
func Reconnect(ctx context.Context, s *cmdutil.Session, run func(ctx context.Context, alive func()) error) error {
	lost := time.Time{} // since when nothing came
	for pause := cmdutil.InitialBackoff; ; pause = min(2*pause, cmdutil.MaxBackoff) {
		err := run(ctx, func() { lost, pause = time.Time{}, cmdutil.InitialBackoff })
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, io.EOF) {
			err = &client.UnreachableError{Failure: clierr.Failure{Message: "the answer ended early", Code: clierr.ExitFailed}}
		}
		if !client.IsTransient(err) {
			return err
		}
		if lost.IsZero() {
			lost = s.Now()
			fmt.Fprintf(s.Stderr, "warning: %s; trying again\n", textutil.Sanitize(clierr.From(err).Message))
		}
		if s.Now().Sub(lost) > patience || !client.Sleep(ctx, pause) {
			return err
		}
	}
}
