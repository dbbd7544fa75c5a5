package volume

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func TestFullBarGivesWayToTheNextStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var screen strings.Builder
		s := &cmdutil.Session{ErrTTY: true, Redraw: &screen, Now: time.Now}

		stop := pollProgress(t.Context(), s, "saving", func(context.Context) (string, int64, int64) { return "saving", 1 << 30, 1 << 30 })
		time.Sleep(3 * progressInterval)
		stop()

		if got := screen.String(); strings.Contains(got, "100%") || !strings.Contains(got, "checking the data") {
			t.Errorf("the terminal shows %q", got)
		}
	})
}
